// The table of tasks and their figures in the Tasks view. The browser sorts it.

import {h} from "./dom.js";
import {address, moreInSearch, table, taskAddress} from "./parts.js";
import {count, figure, isUnnameable, name, number, precise, visible} from "./text.js";

const ROWS_MAX = 200;
const SHARED_ROWS = ["(unknown)", "(function)"]; // no message has such a task

function taskLink({queue, task}) {
  const label = name(visible(task));
  if (!task || SHARED_ROWS.includes(task) || isUnnameable(task)) return label;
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
  isNumber: true,
  show: task => format(task[field]),
  compare: (a, b) => b[field] - a[field],
});

const COLUMNS = [
  {
    title: "Task",
    show: taskCell,
    compare: (a, b) => b.failing - a.failing || a.task.localeCompare(b.task),
  },
  {
    title: "Queue",
    show: task => h("a", {href: address(task.queue, queueTab(task))}, name(task.queue.name)),
    compare: (a, b) => a.queue.name.localeCompare(b.queue.name),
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
  let sortedBy = COLUMNS[0];

  function head(column) {
    const {title, isNumber} = column;
    const direction = isNumber ? "descending" : "ascending";
    const onclick = () => {
      sortedBy = column;
      redraw();
    };
    return {title, isNumber, sorted: column === sortedBy && direction, onclick};
  }

  return {
    draw(tasks) {
      if (!tasks.length) return null;
      const shown = [...tasks].sort(sortedBy.compare).slice(0, ROWS_MAX);
      return [
        table("tasks", COLUMNS.map(head), shown.map(row)),
        moreInSearch(tasks.length - ROWS_MAX),
        h(
          "p",
          {class: "about footnote"},
          "The numbers count attempts, summed over the pools of the last hour since each started.",
        ),
      ];
    },
  };
}
