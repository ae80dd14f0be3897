// The Queues view: the charts of all queues together, and the table of queues.

import {h} from "./dom.js";
import {pastPlots} from "./plot.js";
import {PlotFeed} from "./plotfeed.js";
import {QueueTable} from "./queuetable.js";
import {encode} from "./text.js";

function openNamedQueue(event) {
  event.preventDefault();
  const name = event.target.elements.queue.value.trim();
  if (name) location.hash = `#/queues/${encode(name)}`;
}

const openForm = () =>
  h(
    "form",
    {class: "send", onsubmit: openNamedQueue},
    h(
      "label",
      {},
      h("span", {}, "Open a new or existing queue"),
      h("input", {name: "queue", required: true, dir: "auto", autocomplete: "off"}),
    ),
    h("button", {}, "Open"),
  );

export function open(_, redraw) {
  const table = new QueueTable({pageSize: 100}, redraw);
  const past = new PlotFeed("page/plot", redraw);
  return {
    title: "Queues",
    keys: table.keys,
    look(moment) {
      table.look(moment);
      past.look(moment);
    },
    end() {
      table.end();
      past.end();
    },
    draw(moment) {
      const data = past.dataAt(moment);
      return [
        h("div", {class: "tools"}, h("h1", {}, "Queues"), past.drawRanges()),
        data && pastPlots(data, {inName: "enqueued"}),
        table.draw(moment),
        openForm(),
      ];
    },
  };
}
