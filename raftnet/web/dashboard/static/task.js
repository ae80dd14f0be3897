// The view of one task: its jobs in one queue, grouped by state.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {FINISHED, Run} from "./finder.js";
import {errorAlert, missing} from "./parts.js";
import {historyNotes, jobList} from "./search.js";
import {clock, count, encode, name, number, readable, moment as time, visible} from "./text.js";

const EACH = 10; // jobs in each state at first
const MORE = 50; // further jobs in each state, for each click
const GROUPS = [
  {title: "Running", states: ["running"]},
  {title: "Failed", states: ["retrying", "dead"]},
  {title: "Waiting", states: ["waiting", "ready", "scheduled", "behind"]},
  {title: "Finished", states: [FINISHED, "done", "failed", "cancelled", "skipped"]},
];
// Celery acknowledges a task when it starts or ends, and its retry is a new message.
const CELERY_GROUPS = [
  {title: "Prefetched or running", states: ["running"]},
  {title: "Rejected or requeued", states: ["retrying", "dead"]},
  {title: "Waiting", states: ["waiting", "ready", "scheduled", "behind"]},
];
const CELERY_NOTE =
  "These are the messages that Celery has not acknowledged yet. " +
  "The tracebacks of failed tasks are in the logs of its workers, and in its results.";

// The figures of the workers are the only place with the reason of a Celery task's failure.
function failures({failing, reasons}) {
  if (!failing && !reasons.length) return null;
  const item = ({text, last}) =>
    h(
      "li",
      {},
      h("p", {class: "error", dir: "auto"}, visible(text)),
      h("p", {class: "about"}, `last at about ${time(last)}`),
    );
  return h(
    "section",
    {key: "failures", class: "matches task-failures"},
    h("h2", {}, "Recent failures"),
    failing &&
      h(
        "p",
        {},
        h("b", {class: "error"}, "This task is failing: "),
        `${number(failing.failed)} of its last ${count(failing.attempts, "attempt")} have failed.`,
      ),
    h("ol", {}, reasons.map(item)),
  );
}

export function open([path, encodedTask], redraw) {
  const queue = {path, name: readable(path)};
  const task = readable(encodedTask);
  const details = feed(`page/queues/${path}/task?name=${encode(task)}`, redraw);
  let run = null;

  // A search may read the whole queue, so only the user repeats it.
  function load() {
    if (run) run.isStopped = true;
    run = new Run({task, limit: EACH}, redraw);
    run.start(async () => [queue]);
    redraw();
  }

  function showMore(states) {
    run.limit = MORE;
    run.more(states);
  }

  function group({title, states}) {
    const jobs = [...run.jobs.values()].filter(job => states.includes(job.state));
    const hasMore = run.hasMore(states);
    const isEmpty = !jobs.length && run.isDone && !run.error;
    const label = `Show more ${title.toLowerCase()} jobs`;
    return h(
      "section",
      {key: title, class: `matches group-${title.toLowerCase()}`},
      h("h2", {}, title),
      jobList(jobs),
      isEmpty && h("p", {class: "about"}, "None."),
      isEmpty && states.includes(FINISHED) && historyNotes(run),
      hasMore && h("button", {onclick: () => showMore(states)}, label),
    );
  }

  load();
  return {
    title: visible(task),
    back: "#/tasks",
    look: moment => details.look(moment),
    end() {
      details.end();
      run.isStopped = true;
    },
    draw: () => [
      h(
        "div",
        {class: "tools task-title"},
        h("a", {href: "#/tasks", class: "back"}, "Tasks"),
        h("h1", {}, name(visible(task))),
      ),
      details.data && !details.error && [missing(details.data), failures(details.data)],
      h(
        "p",
        {key: "scope", class: "task-scope"},
        "The jobs of this task in the queue ",
        h("a", {href: `#/queues/${path}`}, name(visible(queue.name))),
        `, as of ${clock(run.startedAt)}. `,
        h("button", {onclick: load}, "Refresh"),
        !run.isDone && h("span", {class: "about"}, " Looking …"),
      ),
      errorAlert(run.error || details.error),
      details.data?.celery
        ? [h("p", {class: "about"}, CELERY_NOTE), CELERY_GROUPS.map(group)]
        : GROUPS.map(group),
    ],
  };
}
