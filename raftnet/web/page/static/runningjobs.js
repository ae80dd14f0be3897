// The table of running jobs in the Tasks view.

import {actOnOne, STOP} from "./actions.js";
import {h} from "./dom.js";
import {address, moreInSearch, table} from "./parts.js";
import {duration, name, visible} from "./text.js";

const STATES = {stopping: "stopping", lost: "its message was removed, or its lease has expired"};
const TITLES = ["Job", "Arguments", "Queue", "Pool", "Time", "Progress", "Action"];
const HEADS = TITLES.map(title => ({title}));

function jobLink(job) {
  const label = [`#${job.id} `, name(visible(job.task))];
  // Unless a task has acks_late, Celery acknowledges its message at the start.
  if (job.celery && job.arguments === null) return label;
  return h("a", {href: address(job.queue, `jobs/${job.id}`)}, label);
}

const stopButton = (job, canAct) =>
  h(
    "button",
    {
      class: "danger",
      disabled: !canAct || job.state === "stopping",
      "aria-label": `Stop: job ${job.id}`,
      onclick: () => actOnOne(STOP, job.queue.path, job.id),
    },
    "Stop",
  );

const jobRow = (job, canAct) => ({
  key: `${job.queue.path}/${job.id}/${job.attempt}`,
  cells: [
    [jobLink(job), job.state !== "running" && h("p", {class: "about bound"}, STATES[job.state])],
    [
      job.arguments && h("code", {dir: "ltr"}, job.arguments),
      job.celery && h("p", {class: "about"}, "Celery task id: ", name(visible(job.task_id))),
    ],
    name(job.queue.name),
    [name(job.pool), job.celery && h("p", {class: "about"}, name(visible(job.celery)))],
    [duration(Math.max(1, job.seconds)), job.attempt > 1 && `, attempt ${job.attempt}`],
    job.progress && h("code", {dir: "auto"}, visible(job.progress)),
    !job.celery && stopButton(job, canAct),
  ],
});

export const scrollToRunningJobs = () => document.querySelector(".running-jobs")?.scrollIntoView();

export function runningJobs() {
  let shown = [];

  function content(isSearch, canAct) {
    const heading = h("h2", {}, "Running jobs");
    const rows = shown.map(job => jobRow(job, canAct));
    if (rows.length) return [heading, table("running-jobs", HEADS, rows)];
    return !isSearch && [heading, h("p", {class: "empty"}, "No pool reports a running job.")];
  }

  return {
    draw({running, more}, isSearch, canAct) {
      // A Stop button must not move under the pointer.
      if (!document.querySelector(".running-jobs tbody:hover")) shown = running;
      return [content(isSearch, canAct), moreInSearch(more)];
    },
  };
}
