// The form for a queue's settings. Fields follow the cluster until they are edited, and only the
// edited ones are saved.

import {act, problemOf} from "./ask.js";
import {draw, h} from "./dom.js";

const UNLIMITED = "unlimited";
// Option, label, hint, and either the word for 0 or the choices.
const GROUPS = {
  Retries: [
    ["delivery-limit", "Delivery limit", "Attempts before dead-lettering", UNLIMITED],
    ["backoff", "Backoff", "First retry delay, which then doubles"],
    ["backoff-max", "Maximum backoff", "Longest delay of a retry, such as 10m"],
    ["dead-letter", "Dead-letter queue", "Empty: the default, which gets no expired messages"],
  ],
  Delivery: [
    ["rate", "Rate limit", "For all consumers together, such as 100/m", UNLIMITED],
    ["max-leased", "Maximum in flight", "Leased by all consumers together", UNLIMITED],
    ["group-limit", "Group limit", "Messages of one group in flight", UNLIMITED],
    ["dedup-window", "Deduplication window", "How long ids are kept, such as 5m, or off", "off"],
  ],
  Size: [
    ["max-messages", "Maximum length", "Includes leased and delayed messages", UNLIMITED],
    ["max-bytes", "Maximum size", "Total size of the messages, such as 64M", UNLIMITED],
    [
      "overflow",
      "When the queue is full",
      "Applies at the maximum length or size",
      {refuse: "Refuse new messages", "dead-letter": "Dead-letter the oldest"},
    ],
  ],
  Expiry: [
    ["ttl", "Time to live", "Default for new messages, such as 1h", UNLIMITED],
    [
      "expired",
      "When a message expires",
      "Dead-lettering needs a name in the field Dead-letter queue",
      {"dead-letter": "Dead-letter it", drop: "Drop it"},
    ],
  ],
};
const FIELDS = Object.values(GROUPS).flat();
const COUNTS = ["delivery-limit", "max-leased", "group-limit", "max-messages"];

const defaultDead = ({name}) => (name.endsWith(".dead") ? "none" : `${name}.dead (default)`);

function shown(found, [option, , , zero]) {
  const value = found.settings[option];
  if (option === "dead-letter") return value === defaultDead(found) ? "" : value;
  return typeof zero === "string" && /^0s?$/.test(value) ? zero : value;
}

// Returns a member of the JSON object. Counts are written as digits, because a number of
// JavaScript would round large ones.
function member([option, , , zero], typed) {
  let text = option === "dead-letter" ? typed : typed.trim();
  if (typeof zero === "string" && ["", zero].includes(text.toLowerCase())) text = "0";
  const isCount = COUNTS.includes(option) && /^\d+$/.test(text);
  return `"${option}": ${isCount ? BigInt(text) : JSON.stringify(text)}`;
}

let state = {}; // of the queue that was shown last

export function settings(found, canAct, again) {
  if (state.path !== found.path) state = {path: found.path, typed: new Map(), error: ""};
  const own = Object.assign(state, {found, canAct});
  const {typed} = own;
  const redraw = () => own === state && draw(own.node, form());

  function edit(field, text) {
    if (text === shown(own.found, field)) typed.delete(field);
    else typed.set(field, text);
    if (!typed.size) own.error = "";
    redraw();
  }

  function discard() {
    typed.clear();
    own.error = "";
    redraw();
  }

  async function save(event) {
    event.preventDefault();
    const sent = [...typed];
    const answer = await act("PUT", `queues/${own.path}`, {
      body: `{${sent.map(each => member(...each))}}`,
      done: () => "The settings were saved.",
      refused: () => true,
    });
    if (!answer) return;
    own.error = answer.ok ? "" : `Not saved: ${await problemOf(answer)}`;
    if (answer.ok) {
      await again();
      for (const [field, text] of sent) if (typed.get(field) === text) typed.delete(field);
    }
    redraw();
  }

  function current(option) {
    const field = FIELDS.find(([name]) => name === option);
    return typed.get(field) ?? shown(own.found, field);
  }

  // Expired messages move only to a dead-letter queue that is named, never to the default one.
  function hintOf([option, , hint]) {
    if (option !== "expired") return hint;
    if (current("expired") === "drop" || current("dead-letter")) return hint;
    const queue = own.found.name.endsWith(".dead") ? "a name" : `${own.found.name}.dead`;
    return [h("b", {}, "Dropped"), ` until you enter ${queue} in the field Dead-letter queue`];
  }

  function control(field) {
    const [option, label, , choices] = field;
    const id = `setting-${option}`;
    const props = {
      id,
      value: current(option),
      disabled: !own.canAct,
      "aria-describedby": `${id}-hint`,
      oninput: event => edit(field, event.target.value),
    };
    return h(
      "div",
      {key: option},
      h("label", {for: id}, label, typed.has(field) && h("b", {}, "edited")),
      typeof choices === "object"
        ? h(
            "select",
            props,
            Object.entries(choices).map(([value, text]) => h("option", {value}, text)),
          )
        : h("input", {
            ...props,
            placeholder: option === "dead-letter" ? defaultDead(own.found) : choices,
            autocomplete: "off",
            autocapitalize: "off",
            spellcheck: "false",
          }),
      h("p", {id: `${id}-hint`, class: "about"}, hintOf(field)),
    );
  }

  const form = () => [
    Object.entries(GROUPS).map(([title, fields]) =>
      h(
        "fieldset",
        {},
        h("legend", {}, title),
        fields.filter(([option]) => option in own.found.settings).map(control),
      ),
    ),
    own.error && h("p", {key: "error", class: "error", role: "alert"}, own.error),
    h(
      "p",
      {class: "buttons"},
      h("button", {class: "main", disabled: !own.canAct || !typed.size}, "Save settings"),
      h("button", {type: "button", disabled: !typed.size, onclick: discard}, "Discard changes"),
    ),
  ];

  return h(
    "details",
    {key: "settings"},
    h("summary", {}, "Settings"),
    h(
      "form",
      {
        class: "settings",
        onsubmit: save,
        made: node => {
          own.node = node;
        },
      },
      form(),
    ),
  );
}
