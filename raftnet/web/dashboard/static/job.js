// The view of one job: its state, result or record, its parent, and the timeline of its workflow.

import {actionButton, actionsFor, actOnOne, STOP} from "./actions.js";
import {feed} from "./ask.js";
import {h} from "./dom.js";
import {eventForms} from "./event.js";
import {expand, row} from "./message.js";
import {lastChoice} from "./messagefilter.js";
import {address, errorAlert, loading, missing} from "./parts.js";
import {recordFacts} from "./record.js";
import {jobLink, stepsSection} from "./steps.js";
import {name, readable, visible} from "./text.js";

const REST = 10; // the pause after a request, as a multiple of its duration
const REST_MAX_MS = 10000;
const MORE = {steps: 500, children: 100}; // for each click

function labelledValue(title, text) {
  if (!text) return null;
  return h("p", {}, `${title}: `, h("code", {class: "text", dir: "auto"}, visible(text)));
}

function result(job) {
  if (job.state === "done") return labelledValue("Result", job.result);
  if (job.record?.reason) return null; // the record shows it
  return labelledValue("Reason", job.result);
}

class JobView {
  #path;
  #id;
  #redraw;
  #feed;
  #drawEventForms;
  #expanded = {}; // the expanded parts of the job's message
  #more = {steps: 0, children: 0}; // beyond those that the server lists by itself
  #loadedAt = performance.now(); // the start of the latest request
  #restUntil = 0;

  constructor(path, id, redraw) {
    this.title = `Job ${id}`;
    this.back = `#/queues/${path}/${lastChoice(path)}`;
    this.#path = path;
    this.#id = id;
    this.#redraw = redraw;
    this.#feed = feed(this.#url(), () => this.#onResponse());
    this.#drawEventForms = eventForms(path, id, redraw, () => this.#reload());
  }

  look() {
    // A finished job does not change, but a failed one may have been redriven.
    const record = this.#feed.data?.record;
    if (record && record.outcome !== "failed") return;
    if (!this.#feed.isBusy() && performance.now() >= this.#restUntil) this.#reload();
  }

  end() {
    this.#feed.end();
  }

  draw(_, canAct) {
    const {data: job, error} = this.#feed;
    const href = address(job?.queue ?? {path: this.#path}, lastChoice(this.#path));
    const queueLink = h("a", {href, class: "back"}, name(readable(this.#path)));
    return [
      h("div", {class: "tools"}, queueLink, h("h1", {}, this.title)),
      error ? errorAlert(error) : !job && loading(),
      job && this.#drawJob(job, canAct),
    ];
  }

  #url() {
    const id = encodeURIComponent(this.#id ?? "");
    return `page/queues/${this.#path}/jobs/${id}?${new URLSearchParams(this.#more)}`;
  }

  #showMore(kind) {
    this.#more[kind] += MORE[kind];
    this.#loadedAt = performance.now();
    this.#feed.ask(this.#url());
  }

  #reload() {
    this.#loadedAt = performance.now();
    this.#feed.again();
  }

  #onResponse() {
    const took = performance.now() - this.#loadedAt;
    this.#restUntil = this.#loadedAt + Math.min(REST * took, REST_MAX_MS);
    this.#redraw();
  }

  #drawJob(job, canAct) {
    return h(
      "div",
      {class: "job list"},
      h("p", {class: "status text"}, `This job ${visible(job.status)}.`),
      job.parent && h("p", {class: "parent"}, "Parent: ", jobLink(job.parent)),
      labelledValue("Celery task id", job.message?.task_id),
      labelledValue("Progress", job.progress),
      job.message ? this.#drawMessage(job, canAct) : result(job),
      job.record && recordFacts(job.record),
      missing(job),
      this.#drawEventForms(job, canAct),
      job.steps.length > 0 && stepsSection(job, kind => this.#showMore(kind)),
    );
  }

  #drawMessage(job, canAct) {
    const isWorkflow = job.steps.length > 0 && job.state !== "dead";
    const message = {...job.message, waits: isWorkflow && job.state === "waiting" && "waiting"};
    const buttons = actionsFor(job.state, [message])
      // Unlike Cancel, Stop also ends the children.
      .map(action => (isWorkflow && action.isFinal ? STOP : action))
      .map(action => this.#drawButton(action, job, canAct));
    const options = {
      kind: job.state,
      path: this.#path,
      now: job.now,
      opened: this.#expanded,
      toggle: part => expand(this.#expanded, part, job.stored_in, this.#id).then(this.#redraw),
      buttons,
    };
    return h("ol", {class: "rows"}, row(message, options));
  }

  #drawButton(action, job, canAct) {
    const onclick = async () => {
      const {path, shard} = job.stored_in;
      await actOnOne(action, path, this.#id, {...job.message, shard});
      this.#reload();
    };
    return actionButton(action, action.label, {disabled: !canAct, onclick});
  }
}

export const open = ([path, , id], redraw) => new JobView(path, id, redraw);
