// The record of a finished job, in the job's view.

import {h} from "./dom.js";
import {count, name, precise, moment as time, visible} from "./text.js";

export function recordFacts(record) {
  const text = value => value && h("code", {class: "text", dir: "auto"}, visible(value));
  const outcome = h("span", {class: record.outcome === "failed" ? "error" : null}, record.outcome);
  const facts = [
    [record.task ? "Call" : "Message", text(record.call)],
    ["Outcome", [outcome, `, after ${count(record.attempts, "attempt")}`]],
    ["Reason", text(record.reason)],
    ["Group", text(record.group)],
    ["Enqueued", record.sent && time(record.sent)],
    ["Ended", time(record.ended)],
    ["Last run took", precise(record.duration_s)],
    ["Pool", name(visible(record.pool))],
  ];
  const rows = facts
    .filter(([, value]) => value)
    .map(([title, value]) => [h("dt", {}, title), h("dd", {}, value)]);
  return h("dl", {key: "record", class: "record"}, rows);
}
