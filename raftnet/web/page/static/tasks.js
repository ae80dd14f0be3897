// The Tasks view: each task's figures, the running jobs, and a search, for all shards.

import {actOnOne, STOP} from "./actions.js";
import {command, feed, get} from "./ask.js";
import {h} from "./dom.js";
import {address, missing, table, taskAddress} from "./parts.js";
import {search} from "./search.js";
import {
  count,
  duration,
  encode,
  figure,
  isUnnameable,
  name,
  number,
  precise,
  visible,
} from "./text.js";

const SHOWN = 200;
const SHARED_ROWS = ["(unknown)", "(function)"]; // no message has such a task
const failures = value => (value ? h("b", {class: "error"}, number(value)) : figure(value));
const COLUMNS = [
  ["task", "Task"],
  ["queue", "Queue"],
  ["per_minute", "Per minute", figure],
  ["running", "Running", figure],
  ["done", "Done", figure],
  ["failed", "Failed", failures],
  ["median_s", "Median", precise],
  ["p95_s", "95th percentile", precise],
];
const STATES = {stopping: "stopping", lost: "its message was removed, or its lease has expired"};
const RUNNING_HEADS = ["Job", "Arguments", "Queue", "Pool", "Time", "Progress", "Action"];

function taskLink({queue, task}) {
  const label = name(visible(task));
  if (!task || SHARED_ROWS.includes(task) || isUnnameable(task)) return label;
  return h("a", {href: taskAddress(queue, task)}, label);
}

// A retry of Celery is a new message, so the queue has no retrying jobs.
const queueTab = ({failing, queue}) => (failing && !queue.celery ? "retrying" : "ready");

const taskRow = each => ({
  key: `${each.queue.path}/${each.task}`,
  cells: [
    [
      taskLink(each),
      each.failing && [" ", h("span", {class: "paused failing"}, "failing")],
      each.reason && h("p", {class: "about error", dir: "auto"}, visible(each.reason)),
      each.retry > 0 && h("p", {class: "about"}, `${count(each.retry, "attempt")} raised Retry`),
    ],
    h("a", {href: address(each.queue, queueTab(each))}, name(each.queue.name)),
    ...COLUMNS.slice(2).map(([field, , show]) => show(each[field])),
  ],
});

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

const jobRow = (each, canAct) => ({
  key: `${each.queue.path}/${each.id}/${each.attempt}`,
  cells: [
    [jobLink(each), each.state !== "running" && h("p", {class: "about bound"}, STATES[each.state])],
    [
      each.arguments && h("code", {dir: "ltr"}, each.arguments),
      each.celery && h("p", {class: "about"}, "Celery task id: ", name(visible(each.task_id))),
    ],
    name(each.queue.name),
    [name(each.pool), each.celery && h("p", {class: "about"}, name(visible(each.celery)))],
    [duration(Math.max(1, each.seconds)), each.attempt > 1 && `, attempt ${each.attempt}`],
    each.progress && h("code", {dir: "auto"}, visible(each.progress)),
    !each.celery && stopButton(each, canAct),
  ],
});

const showRunning = () => document.querySelector(".running-jobs")?.scrollIntoView();

export function open(_, redraw) {
  let find = "",
    order = "task",
    running = [];
  const list = feed("page/tasks?find=", redraw);
  const jobs = search(redraw, async () => {
    const [served, {queues}] = await Promise.all([get("page/tasks?find="), get("page/queues")]);
    const others = queues.filter(({path}) => !served.queues.some(each => each.path === path));
    return [...served.queues, ...others];
  });
  const sort = field => {
    order = field;
    redraw();
  };
  const compare = (a, b) =>
    order === "task"
      ? b.failing - a.failing || a.task.localeCompare(b.task)
      : order === "queue"
        ? a.queue.name.localeCompare(b.queue.name)
        : b[order] - a[order];
  const heads = () =>
    COLUMNS.map(([field, title, isNumber]) => ({
      title,
      isNumber,
      sorted: field === order && (isNumber ? "descending" : "ascending"),
      onclick: () => sort(field),
    }));
  const more = some =>
    some > 0 && h("p", {class: "more"}, `and ${number(some)} more: use the search`);

  function content(data, moment, canAct) {
    // A Stop button must not move under the pointer.
    if (!document.querySelector(".running-jobs tbody:hover")) running = data.running;
    if (!data.queues.length && data.missing.length) return null;
    if (!data.queues.length)
      return h(
        "div",
        {class: "empty"},
        h("p", {}, "No pool has reported an app in the last hour. To start one, run:"),
        command(`${moment.program} work jobs:app`),
      );
    return [
      data.tasks.length > 0 && [
        table("tasks", heads(), [...data.tasks].sort(compare).slice(0, SHOWN).map(taskRow)),
        more(data.tasks.length - SHOWN),
        h(
          "p",
          {class: "about footnote"},
          "The numbers count attempts, summed over the pools of the last hour since each started.",
        ),
      ],
      (running.length > 0 || !find) && h("h2", {}, "Running jobs"),
      running.length > 0
        ? table(
            "running-jobs",
            RUNNING_HEADS.map(title => ({title})),
            running.map(each => jobRow(each, canAct)),
          )
        : !find && h("p", {class: "empty"}, "No pool reports a running job."),
      more(data.more),
    ];
  }

  const summary = ({pools, busy, slots}) =>
    h(
      "dl",
      {class: "figures"},
      Object.entries({
        pool: pools,
        "running job": busy,
        "free slot": Math.max(0, slots - busy),
      }).map(([noun, value]) =>
        h("div", {}, h("dt", {}, noun, value !== 1 && "s"), h("dd", {}, figure(value))),
      ),
    );

  return {
    title: "Tasks",
    look: () => list.isBusy() || list.again(), // the moment tells nothing about other shards
    end: () => [list, jobs].forEach(part => part.end()),
    draw: (moment, canAct) => [
      h("h1", {}, "Tasks"),
      list.data && summary(list.data),
      h(
        "div",
        {class: "tools job-search"},
        h("input", {
          type: "search",
          id: "search",
          placeholder: "Task, job id, argument or reason ( / )",
          dir: "auto",
          "aria-label": "Search by task, job id, argument or reason",
          oninput: event => {
            find = event.target.value.trim();
            list.ask(`page/tasks?find=${encode(find)}`);
            jobs.ask(find);
          },
        }),
        list.data?.running.length > 0 &&
          h("button", {class: "plain", onclick: showRunning}, "Go to the running jobs"),
      ),
      list.error
        ? h("p", {class: "error", role: "alert"}, list.error)
        : !list.data && h("p", {class: "empty"}, "Loading …"),
      list.data && [missing(list.data), content(list.data, moment, canAct)],
      jobs.draw("Matching jobs", "No job matches in the queues of pools, or in the 100 longest."),
    ],
  };
}
