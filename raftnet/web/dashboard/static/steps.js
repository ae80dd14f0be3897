// The timeline of a workflow's steps, in the view of its job.

import {h} from "./dom.js";
import {address, table} from "./parts.js";
import {count, name, precise, moment as time, visible} from "./text.js";

const FAILURES = ["failed", "timed out"]; // states of steps
const CALM = ["pending", "cancelled"]; // states of children
const HEADS = ["Step", "State", "Started", "Took", "Timeline"].map(title => ({title}));

export const jobLink = ({queue, id, task}) =>
  h("a", {href: address(queue, `jobs/${id}`)}, `#${id} `, name(task ?? `in ${queue.name}`));

const child = each =>
  h(
    "li",
    {},
    each.id && [jobLink(each), " "],
    h("span", {class: CALM.includes(each.state) ? null : "error"}, each.state),
    each.reason && [": ", h("bdi", {}, visible(each.reason))],
  );

// A step that has not ended lasts until `end`, which is null if it is not known.
function timeline(steps, end, showMore) {
  const took = ({started, seconds}) => seconds ?? (started && end && Math.max(0, end - started));
  const timed = steps.filter(each => each.started);
  const first = timed.reduce((min, each) => Math.min(min, each.started), Infinity);
  const whole = timed.reduce(
    (max, each) => Math.max(max, each.started + took(each) - first),
    0.001,
  );
  const bar = each =>
    h(
      "svg",
      {viewBox: "0 0 101 1", preserveAspectRatio: "none", "aria-hidden": "true"},
      h("rect", {
        x: (100 * (each.started - first)) / whole,
        width: 1 + (100 * took(each)) / whole,
        height: 1,
      }),
    );
  const rows = steps.map(each => ({
    class: each.state === "done" ? null : "open",
    cells: [
      [
        [`${each.kind} `, h("b", {}, name(visible(each.name)))],
        each.text && h("p", {class: "about", dir: "auto"}, visible(each.text)),
        each.children.length > 0 && h("ul", {class: "children"}, each.children.map(child)),
        each.unlisted > 0 &&
          h("button", {onclick: () => showMore("children")}, "Show more children"),
      ],
      h("span", {class: FAILURES.includes(each.state) ? "error" : null}, each.state),
      each.started && time(each.started),
      precise(took(each)),
      each.started && bar(each),
    ],
  }));
  return table("timeline", HEADS, rows);
}

function earlierSteps({omitted, record}, showMore) {
  const steps = count(omitted, "earlier step");
  if (record) return h("p", {class: "about"}, `Not recorded: ${steps}.`);
  const button = h("button", {onclick: () => showMore("steps")}, "Show earlier steps");
  return h("p", {class: "about"}, `Not shown: ${steps}. `, button);
}

function endOf({record, state, message, now}) {
  if (record) return record.ended;
  if (state === "dead") return message.last?.time ?? null;
  return message ? now : null;
}

// `showMore(kind)` asks for more "steps" or "children".
export const stepsSection = (job, showMore) => [
  h("h2", {}, "Steps"),
  job.omitted > 0 && earlierSteps(job, showMore),
  timeline(job.steps, endOf(job), showMore),
];
