// One message in a tab: its body, state and history.

import {get} from "./ask.js";
import {h} from "./dom.js";
import {say} from "./notices.js";
import {idMatch} from "./parts.js";
import {count, duration, name, size, moment as time, visible} from "./text.js";

const span = seconds => duration(Math.max(1, seconds));

// The most important fact about the message in its state.
function state({due, taken, sent, last, waits}, kind, now) {
  if (waits) return visible(waits);
  if (taken) return `running for ${span(now - taken)}`;
  const prefix = kind === "waiting" ? "waiting, " : "";
  if (due) return prefix + (due > now ? `due in ${span(due - now)}` : "due now");
  if (kind === "dead" && last) return `failed ${span(now - last.time)} ago`;
  return sent && `enqueued ${span(now - sent)} ago`;
}

function facts(message, path) {
  const {attempts, taken, due, sent, expires, priority, group, origin, last} = message;
  const consumer = message.consumer || last?.consumer;
  return [
    attempts > 0 && (taken ? `attempt ${attempts}` : count(attempts, "attempt")),
    consumer && [taken ? "consumer " : "last consumer ", name(consumer)],
    due && !message.waits && `${taken ? "lease expires" : "due"} ${time(due)}`,
    sent && `enqueued ${time(sent)}`,
    expires && `expires ${time(expires)}`,
    priority > 0 && `priority ${priority}`,
    group && ["group ", name(group)],
    origin &&
      origin.path !== path && [
        "from ",
        h("a", {href: `#/queues/${origin.path}`}, name(origin.name)),
      ],
  ]
    .filter(Boolean)
    .map((fact, at) => [at > 0 && " · ", fact]);
}

const step = (event, at, all) =>
  h(
    "li",
    {},
    event.attempt > (at ? (all[at - 1].attempt ?? 0) : Infinity) + 1 &&
      h("p", {class: "about"}, "The attempts in between were not kept."),
    h(
      "p",
      {class: "about"},
      time(event.time),
      event.attempt && ` · attempt ${event.attempt}`,
      event.consumer !== "" && [" · consumer ", name(event.consumer)],
      event.held !== null && ` · held for ${duration(event.held)}`,
    ),
    h("p", {class: "text", dir: "auto"}, event.reason),
  );

// Frames are not wrapped, so that their markers stay below the code.
const lines = text =>
  visible(text.trimEnd())
    .split(/(?<=\n)/)
    .map(line => h("span", {class: line.startsWith("  ") ? "frame" : null}, line));

const traceback = example =>
  h(
    "div",
    {key: "traceback", class: "traceback"},
    example
      ? [
          h(
            "p",
            {class: "about"},
            "Example traceback for ",
            h("bdi", {}, visible(example.failure)),
            ". It may be from another message that failed in the same place.",
          ),
          h("pre", {class: "text body", dir: "ltr", tabindex: 0}, lines(example.text)),
        ]
      : h(
          "p",
          {class: "about"},
          "No traceback was found for this failure. Worker pools store one for 14 days, " +
            "unless that is turned off.",
        ),
  );

function body(message, opened) {
  if ("text" in opened) {
    return h("p", {class: "text body whole", dir: "auto", tabindex: 0}, opened.text);
  }
  if (message.size === 0) return h("p", {class: "empty"}, "(empty)");
  const preview = message.call ?? [message.text, message.cut && "…"];
  return h("p", {class: "text body", dir: "auto"}, preview);
}

// Adds a part of a message to `opened`, or removes it.
export async function expand(opened, part, {path}, id) {
  const route = `${part === "traceback" ? "" : "page/"}queues/${path}/messages/${id}`;
  try {
    if (part in opened) delete opened[part];
    else opened[part] = (await get(route))[part];
  } catch (error) {
    say(error.message, true);
  }
}

// `opened` has the parts that the user has expanded with `toggle`: "text", "history", "traceback".
// `find` is the text of the search that has found the message.
export function row(message, options) {
  const {kind, path, now, opened, toggle, buttons, isGone, find} = options;
  const {id, last, cut, task} = message;
  const hasRaised = last?.raised || opened.history?.some(event => event.raised);
  const label = h("b", {}, `#${id}`, task && [" ", name(task)]);
  const title = h("a", {href: `#/queues/${path}/jobs/${id}`}, label);
  const reason = kind === "dead" ? "reason final" : "reason";
  const expander = (part, label) =>
    h(
      "button",
      {
        key: part,
        class: `plain ${part}-button`,
        "aria-expanded": String(part in opened),
        onclick: () => toggle(part),
      },
      label,
    );
  return h(
    "li",
    {key: id, id: `message-${id}`, class: isGone ? "row gone" : "row", tabindex: -1},
    h(
      "div",
      {},
      h(
        "p",
        {class: "id"},
        [title, " ", h("span", {}, state(message, kind, now))],
        String(id) === find && idMatch(),
      ),
      last &&
        kind !== "waiting" && // an earlier failure is only in its history
        h("p", {class: last.failed ? reason : "about", dir: "auto"}, last.reason),
      body(message, opened),
      h(
        "p",
        {class: "about facts-line"},
        h("span", {}, facts(message, path)),
        last && expander("history", "History"),
        (hasRaised || "traceback" in opened) && expander("traceback", "Traceback"),
        cut && expander("text", "text" in opened ? "Show less" : `Show all ${size(message.size)}`),
      ),
      opened.history && h("ol", {class: "history"}, opened.history.map(step)),
      "traceback" in opened && traceback(opened.traceback),
    ),
    h("p", {class: "actions"}, buttons),
  );
}
