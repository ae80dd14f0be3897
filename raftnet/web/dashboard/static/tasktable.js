// The table of tasks and their figures in the Tasks view. The server sorts and pages it.

import {h} from "./dom.js";
import {PENDING} from "./firstrow.js";
import {PagedFeed} from "./pagedfeed.js";
import {address, pagePosition, table, taskAddress} from "./parts.js";
import {count, figure, isUnnameable, name, number, precise, visible} from "./text.js";

const SHARED_ROWS = ["(unknown)", "(function)"]; // no message has such a task

const hasView = ({task}) => task && !SHARED_ROWS.includes(task) && !isUnnameable(task);

function taskLink({queue, task}) {
  const label = name(visible(task));
  if (!hasView({task})) return label;
  return h("a", {href: taskAddress(queue, task)}, label);
}

// A retry of Celery is a new message, so the queue has no retrying jobs.
const queueTab = ({failing, queue}) => (failing && !queue.celery ? "retrying" : "ready");

const taskCell = task => [
  taskLink(task),
  task.failing && [" ", h("span", {class: "paused failing"}, "failing")],
  task.reason && h("p", {class: "about error", dir: "auto"}, visible(task.reason)),
  task.retry > 0 && h("p", {class: "about"}, `${count(task.retry, "attempt")} raised Retry`),
];

const failures = value => (value ? h("b", {class: "error"}, number(value)) : figure(value));

const numberColumn = (title, field, format) => ({
  title,
  field,
  isNumber: true,
  show: task => format(task[field]),
});

const COLUMNS = [
  {title: "Task", field: "task", show: taskCell},
  {
    title: "Queue",
    field: "queue",
    show: task => h("a", {href: address(task.queue, queueTab(task))}, name(task.queue.name)),
  },
  numberColumn("Per minute", "per_minute", figure),
  numberColumn("Running", "running", figure),
  numberColumn("Done", "done", figure),
  numberColumn("Failed", "failed", failures),
  numberColumn("Median", "median_s", precise),
  numberColumn("95th percentile", "p95_s", precise),
];

const row = task => ({
  key: `${task.queue.path}/${task.task}`,
  cells: COLUMNS.map(column => column.show(task)),
});

export function taskTable(redraw) {
  const query = {find: "", order: "task"};
  const url = () => `page/tasks?${new URLSearchParams(query)}`;
  const list = new PagedFeed(url(), redraw, data => !data.tasks.length);

  function changeQuery(changes) {
    Object.assign(query, changes);
    list.ask(url());
  }

  function head({title, field, isNumber}) {
    const direction = isNumber ? "descending" : "ascending";
    const onclick = () => changeQuery({order: field});
    return {title, isNumber, sorted: field === list.data.order && direction, onclick};
  }

  return {
    list,
    search: find => changeQuery({find}),
    // The first task of the search, for a FirstRow.
    firstAddress() {
      if (list.error) return null;
      if (!list.isCurrent) return PENDING;
      const first = list.data.tasks.find(hasView);
      return first && taskAddress(first.queue, first.task);
    },
    draw() {
      const {tasks} = list.data;
      if (!tasks.length) return null;
      return h(
        "div",
        {key: "tasks", class: "task-list"},
        table("tasks", COLUMNS.map(head), tasks.map(row)),
        list.drawPager(pagePosition(list.data, tasks)),
        h(
          "p",
          {class: "about footnote"},
          "The numbers count attempts, summed over the pools of the last hour since each started.",
        ),
      );
    },
  };
}
