// The Workers view: a page of the consumers. At #/workers/KEY, it lists one consumer's queues.

import {isLed, outdated} from "./ask.js";
import {command} from "./command.js";
import {consumerTable} from "./consumertable.js";
import {h} from "./dom.js";
import {PagedFeed} from "./pagedfeed.js";
import {errorAlert, loading, missing, pagePosition} from "./parts.js";
import {count, figure} from "./text.js";

const limits = ({is_reading: isReading, unlisted_waits: waits}) =>
  [
    isReading && "Still reading the queues: more consumers may follow.",
    waits > 0 && `Left out: ${count(waits, "waiting request")}, beyond the first 1,000 of a queue.`,
  ].map(text => text && h("p", {class: "left-out"}, text));

// A plus sign marks a figure that may be too low. Without current data, all are unknown.
function summary(data, isCurrent) {
  const entry = (label, value, isPartial) =>
    h(
      "div",
      {},
      h("dt", {}, label),
      h("dd", {}, isCurrent ? [figure(value), isPartial && "+"] : figure(null)),
    );
  return h(
    "dl",
    {class: "figures"},
    entry("busy", data.busy, data.is_reading),
    entry("idle", data.idle, data.is_reading || data.unlisted_waits > 0),
    data.silent > 0 && entry("silent", data.silent),
    entry("messages held", data.held, data.is_reading),
  );
}

function loadingState({data, error}, moment) {
  if (!data) return errorAlert(error) || loading();
  return outdated(moment, data.time) || errorAlert(error);
}

const footnote = ({shard}) =>
  h(
    "p",
    {class: "about footnote"},
    shard ? `These are the consumers of shard ${shard} only. ` : null,
    "A worker pool or a Celery worker is one consumer, named host:pid. ",
    "Times count from the delivery, also for prefetched messages.",
  );

const noConsumersYet = program =>
  h(
    "div",
    {class: "empty"},
    h("p", {}, "No consumer holds a message or waits for one. To start a worker pool, run:"),
    command(`${program} work tasks:run -q jobs`),
  );

export function open([consumer = ""], redraw) {
  let find = "";
  const lines = new Map(); // by row
  const url = () => `page/workers?${new URLSearchParams({find, consumer})}`;
  const list = new PagedFeed(url(), redraw, data => !data.consumers.length);
  const isCurrent = moment => isLed(moment) && !list.error;
  const search = event => {
    find = event.target.value;
    list.ask(url());
  };

  function content(data, moment) {
    const now = isCurrent(moment) ? Math.max(moment.time, data.time) : data.time;
    if (data.consumers.length)
      return [
        consumerTable(data.consumers, now, lines, Boolean(consumer)),
        list.drawPager(pagePosition(data, data.consumers)),
        footnote(moment),
      ];
    if (find || consumer) return h("p", {class: "empty"}, "No matching consumers.");
    return noConsumersYet(moment.program);
  }

  return {
    title: "Workers",
    back: consumer ? "#/workers" : undefined,
    // A pool becomes silent without a log entry, so each moment reloads the list.
    look(moment) {
      if (isLed(moment)) list.poll();
    },
    end: () => list.end(),
    draw: moment => [
      h("h1", {}, consumer ? "Queues of one consumer" : "Workers"),
      list.data && summary(list.data, isCurrent(moment)),
      h(
        "section",
        {"aria-label": "Consumers"},
        h(
          "div",
          {class: "tools"},
          consumer && h("a", {href: "#/workers", class: "back"}, "Workers"),
          h("input", {
            type: "search",
            id: "search",
            placeholder: "Consumer or queue ( / )",
            dir: "auto",
            "aria-label": "Search by consumer or queue",
            oninput: search,
          }),
        ),
        loadingState(list, moment),
        list.data && [missing(list.data), limits(list.data), content(list.data, moment)],
      ),
    ],
  };
}
