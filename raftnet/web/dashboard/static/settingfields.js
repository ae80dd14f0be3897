// The fields of a queue's settings, and the conversion between their texts and the API's values.

// option   the name of the setting
// label    the field's label; `hint` is the text below the field
// zero     the word that stands for the value 0
// isCount  the value is sent as a number
// choices  the labels of a list's values
export const FIELD_GROUPS = {
  Retries: [
    {
      option: "delivery-limit",
      label: "Delivery limit",
      hint: "Attempts before dead-lettering",
      zero: "unlimited",
      isCount: true,
    },
    {option: "backoff", label: "Backoff", hint: "First retry delay, which then doubles"},
    {
      option: "backoff-max",
      label: "Maximum backoff",
      hint: "Longest delay of a retry, such as 10m",
    },
    {
      option: "dead-letter",
      label: "Dead-letter queue",
      hint: "Empty: the default",
    },
  ],
  Delivery: [
    {
      option: "rate",
      label: "Rate limit",
      hint: "For all consumers together, such as 100/m",
      zero: "unlimited",
    },
    {
      option: "max-leased",
      label: "Maximum in flight",
      hint: "Leased by all consumers together",
      zero: "unlimited",
      isCount: true,
    },
    {
      option: "group-limit",
      label: "Group limit",
      hint: "Messages of one group in flight",
      zero: "unlimited",
      isCount: true,
    },
    {
      option: "dedup-window",
      label: "Deduplication window",
      hint: "How long ids are kept, such as 5m, or off",
      zero: "off",
    },
  ],
  Size: [
    {
      option: "max-messages",
      label: "Maximum length",
      hint: "Includes leased and delayed messages",
      zero: "unlimited",
      isCount: true,
    },
    {
      option: "max-bytes",
      label: "Maximum size",
      hint: "Total size of the messages, such as 64M",
      zero: "unlimited",
    },
    {
      option: "overflow",
      label: "When the queue is full",
      hint: "Applies at the maximum length or size",
      choices: {refuse: "Refuse new messages", "dead-letter": "Dead-letter the oldest"},
    },
  ],
  Expiry: [
    {
      option: "ttl",
      label: "Time to live",
      hint: "Default for new messages, such as 1h",
      zero: "unlimited",
    },
    {
      option: "expired",
      label: "When a message expires",
      hint: "Automatic keeps it if work on it has begun, or if you name a dead-letter queue",
      choices: {auto: "Automatic", "dead-letter": "Dead-letter it", drop: "Drop it"},
    },
  ],
};

const defaultDeadLetterQueue = ({name, dead}) =>
  !dead || name.endsWith(".dead") ? "none" : `${name}.dead (default)`;

export const placeholder = ({option, zero}, queue) =>
  option === "dead-letter" ? defaultDeadLetterQueue(queue) : zero;

// Spaces around a typed name are dropped, so a name that has some is written as a JSON string.
const needsQuotes = name => /^[\s"]|\s$|[\r\n]/.test(name);

function unquoted(text) {
  try {
    return text.startsWith('"') ? JSON.parse(text) : text;
  } catch {
    return text;
  }
}

function deadLetterText(name, queue) {
  if (name === defaultDeadLetterQueue(queue)) return "";
  return needsQuotes(name) ? JSON.stringify(name) : name;
}

// Returns the text of the field for the value that the cluster has.
export function storedText({option, zero}, queue) {
  const value = queue.settings[option];
  if (option === "dead-letter") return deadLetterText(value, queue);
  return zero && /^0s?$/.test(value) ? zero : value;
}

// Returns a member of the request's JSON object. Counts are written as digits, because a number of
// JavaScript would round large ones.
export function jsonMember({option, zero, isCount}, typed) {
  let text = typed.trim();
  if (option === "dead-letter") text = unquoted(text);
  if (zero && ["", zero].includes(text.toLowerCase())) text = "0";
  const isNumber = isCount && /^\d+$/.test(text);
  return `"${option}": ${isNumber ? BigInt(text) : JSON.stringify(text)}`;
}
