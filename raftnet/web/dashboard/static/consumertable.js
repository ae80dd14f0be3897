// The table of the Workers view: each consumer's state, its queues, and the messages that it holds.

import {h} from "./dom.js";
import {count, duration, name, number, pausedMark, rate} from "./text.js";

const LONG_S = 3600;
const OLD_S = 15; // a row that was read before this time says so
const UNNAMED = {
  named: ["Unnamed consumers", "Leases without a consumer name"],
  http: ["HTTP clients", "Requests without consumer=NAME"],
  dequeue: ["Plain dequeues", "A dequeue has no consumer name"],
};
const STATES = {busy: "Busy", idle: "Idle", absent: "Not seen", silent: "Silent", exited: "Exited"};

const running = queue => `#/queues/${queue.path}/running`;
const isLong = (message, now) => now - message.since > LONG_S;

function message(each, now, hasQueues) {
  const long = isLong(each, now);
  // A call starts with the name of its task, which the row already shows.
  const text = each.call?.slice(each.task.length) ?? each.text ?? each.task_id;
  // Celery has acknowledged this task at its start, so there is no message to link to.
  const isGone = each.task_id && !each.call;
  const href = each.task ? `#/queues/${each.queue.path}/jobs/${each.id}` : running(each.queue);
  return h(
    "li",
    {key: `${each.queue.path}/${each.id}`},
    h(
      "span",
      {class: long ? "time long" : "time"},
      now - each.since < 1 ? "< 1 s" : duration(now - each.since),
      long && ", long-running",
    ),
    h(
      isGone ? "span" : "a",
      isGone ? {} : {href},
      hasQueues && [name(each.queue.name), " "],
      `#${each.id}`,
    ),
    each.task && h("b", {}, name(each.task)),
    h("span", {class: "body", dir: "auto"}, text === "" ? "(empty)" : text),
    h("span", {class: "about"}, `attempt ${each.attempt}`),
  );
}

// The link to the rest of a row's queues or messages: the consumer's own view, or a queue's tab.
function more({key, queues, queue_count: queueCount}, all, shown) {
  if (all <= shown.length) return null;
  const href = queueCount > 1 ? `#/workers/${key}` : running(queues[0]);
  return h("p", {class: "more"}, h("a", {href}, `and ${number(all - shown.length)} more`));
}

// Says what a consumer does, or when it was last heard from. Held messages speak for themselves.
function status({state, held, seen, reported, read, waits, kind}, now) {
  const ago = time => `${duration(Math.max(1, now - time))} ago`;
  if (state === "silent")
    return `Last reported ${ago(reported)}. It was killed, hangs, or cannot write to the cluster.`;
  if (state === "exited") return `Exited ${ago(reported)}`;
  if (state === "absent")
    return seen ? `Last seen ${ago(seen)}` : `Last contact unknown. It had a lease ${ago(read)}.`;
  if ((held || waits) && now - read > OLD_S) return `As of ${ago(read)}`;
  if (held) return null;
  const text = state === "busy" ? "Between short jobs" : "Waiting for a message";
  return kind === "named" ? text : `${text} (${count(waits, "request")})`;
}

function activity(consumer, now) {
  const {messages, held, queue_count: queues} = consumer;
  const text = status(consumer, now);
  const items = messages.map(each => message(each, now, queues > 1));
  return [
    text && h("p", {class: "empty"}, text),
    held > 0 && h("ol", {class: "held"}, items),
    more(consumer, held, messages),
  ];
}

const queueLink = queue =>
  h(
    "li",
    {key: queue.path},
    h("a", {href: running(queue)}, name(queue.name)),
    pausedMark(queue),
    queue.rate > 0 &&
      h("span", {class: "about", title: "Deliveries to all consumers"}, ` ${rate(queue.rate)}/s`),
  );

// A busy consumer keeps the most lines that it has had, so that short jobs move no other row.
function padding({key, state, messages}, lines) {
  const used = Math.max(1, messages.length);
  if (state === "busy") lines.set(key, Math.max(used, lines.get(key) ?? 0));
  else lines.delete(key);
  return Array.from({length: (lines.get(key) ?? used) - used}, () => h("div", {class: "spare"}));
}

function row(each, now, lines) {
  const [title, hint] = each.kind === "named" && each.name ? [] : UNNAMED[each.kind];
  return h(
    "tr",
    {key: each.key},
    h(
      "th",
      {scope: "row"},
      h("bdi", {}, title ?? each.name),
      hint && h("p", {class: "about"}, hint),
    ),
    h("td", {class: each.state}, STATES[each.state]),
    h("td", {}, h("ul", {}, each.queues.map(queueLink)), more(each, each.queue_count, each.queues)),
    h("td", {}, activity(each, now), padding(each, lines)),
  );
}

const TITLES = ["Consumer", "State", "Queues", "Messages, longest running first"];

// `lines` is a Map that lasts between the draws. With `isByQueue`, a row has only one queue.
export const consumerTable = (consumers, now, lines, isByQueue) =>
  h(
    "table",
    {class: "consumers"},
    h(
      "thead",
      {},
      h(
        "tr",
        {},
        TITLES.map(title => h("th", {scope: "col"}, title)),
      ),
    ),
    h(
      "tbody",
      {},
      consumers.map(each =>
        row(isByQueue ? {...each, key: each.queues[0].path} : each, now, lines),
      ),
    ),
  );
