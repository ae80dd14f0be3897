// The table of running jobs in the Tasks view.

import {actOnOne, STOP} from "./actions.js";
import {h} from "./dom.js";
import {PagedFeed} from "./pagedfeed.js";
import {address, errorAlert, pagePosition, table} from "./parts.js";
import {count, duration, encode, name, number, visible} from "./text.js";

const STATES = {
  stopping: "stopping",
  lost: "its message was removed, or its lease has expired",
};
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
      disabled: !canAct || job.state === "stopping" || job.state === "ended",
      "aria-label": `Stop: job ${job.id}`,
      onclick: () => actOnOne(STOP, job.queue.path, job.id),
    },
    "Stop",
  );

const timeOf = job => (job.state === "ended" ? "ended" : duration(Math.max(1, job.seconds)));
const keyOf = job => `${job.queue.path}/${job.id}/${job.attempt}/${job.pool}`;

const jobRow = (job, canAct) => ({
  key: keyOf(job),
  cells: [
    [jobLink(job), STATES[job.state] && h("p", {class: "about bound"}, STATES[job.state])],
    [
      job.arguments && h("code", {dir: "ltr"}, job.arguments),
      job.celery && h("p", {class: "about"}, "Celery task id: ", name(visible(job.task_id))),
    ],
    name(job.queue.name),
    [name(job.pool), job.celery && h("p", {class: "about"}, name(visible(job.celery)))],
    [timeOf(job), job.attempt > 1 && `, attempt ${job.attempt}`],
    job.progress && h("code", {dir: "auto"}, visible(job.progress)),
    STOP.works(job) && stopButton(job, canAct),
  ],
});

export const scrollToRunningJobs = () => document.querySelector(".running-jobs")?.scrollIntoView();

// Returns the rows on the screen with their newest data, also those of jobs that have ended.
function inPlace(shown, running) {
  const newest = new Map(running.map(job => [keyOf(job), job]));
  return shown.map(job => newest.get(keyOf(job)) ?? {...job, state: "ended"});
}

const unlistedNote = ({unlisted, listed_max: max}) =>
  unlisted > 0 &&
  h(
    "p",
    {class: "about footnote"},
    `Not listed: ${count(unlisted, "job")}. A pool reports its oldest ${number(max)} of a queue.`,
  );

export function runningJobs(redraw) {
  let find = "";
  let shown = [];
  let shownPage = null; // the search and the page number that `shown` belongs to
  const url = () => `page/running?find=${encode(find)}`;
  const list = new PagedFeed(url(), redraw, data => !data.running.length);

  // A Stop button must not move under the pointer.
  function updateShown() {
    const page = list.isCurrent ? `${list.index}/${find}` : null;
    const isPointedAt = document.querySelector(".running-jobs tbody:hover");
    const {running} = list.data;
    shown = isPointedAt && page && page === shownPage ? inPlace(shown, running) : running;
    shownPage = page;
  }

  function content(canAct) {
    const rows = shown.map(job => jobRow(job, canAct));
    if (!rows.length) return h("p", {class: "empty"}, "No pool reports a running job.");
    return [
      table("running-jobs", HEADS, rows),
      list.drawPager(pagePosition(list.data, list.data.running)),
      unlistedNote(list.data),
    ];
  }

  return {
    list,
    search(text) {
      find = text;
      list.ask(url());
    },
    draw(canAct) {
      if (list.error || !list.data) return errorAlert(list.error);
      updateShown();
      if (find && !shown.length) return null;
      const props = {key: "running", class: "running-list"};
      return h("section", props, h("h2", {}, "Running jobs"), content(canAct));
    },
  };
}
