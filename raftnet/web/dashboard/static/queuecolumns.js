// The columns of the table of queues that follow the queue's name.

import {h} from "./dom.js";
import {consumers, oldest, seeTasks} from "./figures.js";
import {spark} from "./plot.js";
import {figure, number, rate} from "./text.js";

// A number of messages, as a link to the tab that lists them.
function tabLink(queue, tab, messages) {
  if (!messages) return figure(messages);
  return h("a", {href: `#/queues/${queue.path}/${tab}`}, figure(messages));
}

function totalAndRate(total, perSecond) {
  if (!total) return figure(total);
  return [number(total), h("small", {}, `${rate(perSecond)}/s`)];
}

// field       the queue's field, the server's sort order, and the class of the cells
// title       the heading
// hint        the tooltip of the heading
// show        returns the content of a cell, given the queue and the whole response
// hasValue    returns whether a cell has a value; by default, whether the field is not zero
// isNeeded    returns whether a response needs the column; by default, it is always shown
// isUnsorted  the server cannot sort by this column
// isChart     the cell has no label on a phone
export const COLUMNS = [
  {
    field: "ready",
    title: "Ready",
    hint: "Messages that can be delivered now",
    show: queue => tabLink(queue, "ready", queue.ready),
  },
  {
    field: "oldest_ready_ms",
    title: "Oldest",
    hint: "Age of the oldest ready message",
    show: oldest,
  },
  {
    field: "leased",
    title: "Running",
    hint: "Leased: delivered but not yet acknowledged",
    show: queue => tabLink(queue, "running", queue.leased),
  },
  {
    field: "delayed",
    title: "Delayed",
    hint: "Scheduled, retrying or waiting",
    show: queue => tabLink(queue, "delayed", queue.delayed),
  },
  {
    field: "behind",
    title: "Behind",
    hint: "Waiting for earlier messages of the same group",
    show: queue => tabLink(queue, "behind", queue.behind),
    isNeeded: data => data.behind > 0,
  },
  {
    field: "waiting",
    title: "Consumers",
    hint: "Sorts by the number of requests that wait for a message",
    show: consumers,
    hasValue: queue => queue.pool,
  },
  {
    field: "in",
    title: "In/s",
    hint: "Arriving messages per second, including dead letters and redrives",
    show: queue => figure(queue.in, rate(queue.in)),
    isUnsorted: true,
  },
  {
    field: "acknowledged",
    title: "Acknowledged",
    hint: "Messages acknowledged or dequeued: total and rate",
    show: queue => totalAndRate(queue.acknowledged, queue.out),
  },
  {
    field: "returned",
    title: "Failed",
    hint: "Failed attempts: total and rate",
    show: queue => (queue.celery ? seeTasks() : totalAndRate(queue.returned, queue.failing)),
    hasValue: queue => queue.celery || queue.returned,
  },
  {
    field: "dead_letters",
    title: "Dead",
    hint: "Messages in this queue's dead-letter queue",
    show: queue => tabLink(queue, "dead", queue.dead_letters),
  },
  {
    field: "line",
    title: "Backlog",
    hint: "Ready messages in the last 15 minutes",
    show: (queue, data) => spark(queue.line, data.lines, ready => `ready ${number(ready)}`),
    isUnsorted: true,
    isChart: true,
  },
  {
    field: "out_line",
    title: "Throughput",
    hint: "Messages acknowledged or dequeued per second in the last 15 minutes",
    show: (queue, data) => spark(queue.out_line, data.lines, out => `${rate(out)}/s`),
    isUnsorted: true,
    isChart: true,
  },
];

export function cell(column, queue, data) {
  const {field, title} = column;
  const content = column.show(queue, data);
  if (column.isChart) return h("td", {class: field}, content);
  const hasValue = column.hasValue ? column.hasValue(queue) : queue[field];
  const props = {class: `${field} ${hasValue ? "" : "none"}`, "data-label": title.toLowerCase()};
  return h("td", props, content);
}
