// The view of one job: its state, result or record, its parent, and the timeline of its workflow.

import {actionsFor, actOnOne, isCeleryTask, STOP} from "./actions.js";
import {feed} from "./ask.js";
import {h} from "./dom.js";
import {eventForms} from "./event.js";
import {expand, row} from "./message.js";
import {address, missing, table} from "./parts.js";
import {recordFacts} from "./record.js";
import {count, name, precise, readable, moment as time, visible} from "./text.js";

const REST = 10; // the pause after a request, as a multiple of its duration
const FAILURES = ["failed", "timed out"]; // states of steps
const HEADS = ["Step", "State", "Started", "Took", "Timeline"].map(title => ({title}));

const link = ({queue, id, task}) =>
  h("a", {href: address(queue, `jobs/${id}`)}, `#${id} `, name(task ?? `in ${queue.name}`));

const child = each =>
  h(
    "li",
    {},
    each.id && [link(each), " "],
    h("span", {class: each.state === "pending" ? null : "error"}, each.state),
    each.reason && [": ", h("bdi", {}, visible(each.reason))],
  );

// A step that has not ended lasts until `now`.
function timeline(steps, now) {
  const took = ({started, seconds}) => seconds ?? (started && Math.max(0, now - started));
  const timed = steps.filter(each => each.started);
  const first = Math.min(...timed.map(each => each.started));
  const whole = Math.max(0.001, ...timed.map(each => each.started + took(each) - first));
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
      ],
      h("span", {class: FAILURES.includes(each.state) ? "error" : null}, each.state),
      each.started && time(each.started),
      precise(took(each)),
      each.started && bar(each),
    ],
  }));
  return table("timeline", HEADS, rows);
}

export function open([path, , id], redraw) {
  const opened = {};
  let began = performance.now(),
    restUntil = 0;
  const data = feed(`page/queues/${path}/jobs/${encodeURIComponent(id ?? "")}`, () => {
    restUntil = began + Math.min(REST * (performance.now() - began), 10000);
    redraw();
  });
  const load = () => {
    began = performance.now();
    data.again();
  };
  const events = eventForms(path, id, redraw, load);

  function message(job, canAct) {
    const isWorkflow = job.steps.length > 0 && job.state !== "dead";
    const shown = {...job.message, waits: isWorkflow && job.state === "waiting" && "waiting"};
    // Unlike Cancel, Stop also ends the children.
    const actions = actionsFor(job.state, shown.waits || job.held, isCeleryTask(shown)).map(
      action => (isWorkflow && action.isFinal ? STOP : action),
    );
    const button = action =>
      h(
        "button",
        {
          key: action.label,
          class: action.isFinal ? "danger" : null,
          disabled: !canAct,
          onclick: () => actOnOne(action, job.stored_in.path, id).then(load),
        },
        action.label,
      );
    const toggle = part => expand(opened, part, job.stored_in, id).then(redraw);
    const options = {kind: job.state, path, now: job.now, opened, toggle};
    return h("ol", {class: "rows"}, row(shown, {...options, buttons: actions.map(button)}));
  }

  const value = (title, text) =>
    text ? h("p", {}, `${title}: `, h("code", {class: "text", dir: "auto"}, visible(text))) : null;

  function result(job) {
    if (job.state === "done") return value("Result", job.result);
    if (job.record?.reason) return null; // the record shows it
    return value("Reason", job.result);
  }

  const content = (job, canAct) =>
    h(
      "div",
      {class: "job list"},
      h("p", {class: "status text"}, `This job ${visible(job.status)}.`),
      job.parent && h("p", {class: "parent"}, "Parent: ", link(job.parent)),
      value("Celery task id", job.message?.task_id),
      value("Progress", job.progress),
      job.message ? message(job, canAct) : result(job),
      job.record && recordFacts(job.record),
      missing(job),
      events(job, canAct),
      job.steps.length > 0 && [
        h("h2", {}, "Steps"),
        job.omitted > 0 &&
          h("p", {class: "about"}, `Not shown: ${count(job.omitted, "earlier step")}.`),
        timeline(job.steps, job.record?.ended ?? job.now),
      ],
    );

  return {
    title: `Job ${id}`,
    back: `#/queues/${path}`,
    look() {
      // A finished job does not change, but a failed one may have been redriven.
      const record = data.data?.record;
      if (record && record.outcome !== "failed") return;
      if (!data.isBusy() && performance.now() >= restUntil) load();
    },
    end: data.end,
    draw: (_, canAct) => [
      h(
        "div",
        {class: "tools"},
        h(
          "a",
          {href: address(data.data?.queue ?? {path}, ""), class: "back"},
          name(readable(path)),
        ),
        h("h1", {}, `Job ${id}`),
      ),
      data.error
        ? h("p", {class: "error", role: "alert"}, data.error)
        : !data.data && h("p", {class: "empty"}, "Loading …"),
      data.data && content(data.data, canAct),
    ],
  };
}
