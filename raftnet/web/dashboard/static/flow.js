// The top of the Overview: how many messages are in each state, and how much work flows.

import {h} from "./dom.js";
import {plots} from "./plot.js";
import {PlotFeed} from "./plotfeed.js";
import {figure, number, rate, moment as timeText} from "./text.js";

const STATES = [
  {field: "ready", title: "ready"},
  {field: "leased", title: "running"},
  {field: "delayed", title: "delayed"},
  {field: "behind", title: "behind in a group", isRare: true},
  {field: "dead", title: "dead"},
];
const LINES = [
  {field: "in", name: "enqueued"},
  {field: "out", name: "finished"},
  {field: "failed", name: "failed"},
];

// `totals` is null while no leader reports them.
function stateTotals(totals) {
  const total = ({field, title}) =>
    h(
      "div",
      {key: field, class: `total-${field}`},
      h("dt", {}, title),
      h("dd", {}, figure(totals?.[field])),
    );
  const shown = STATES.filter(({field, isRare}) => !isRare || totals?.[field] > 0);
  return h("dl", {class: "figures"}, shown.map(total));
}

function chart(data) {
  const lines = LINES.map(({field, name}) => ({name, values: data[field]}));
  return plots(data, [{title: "Per second", summary: "average", format: rate, lines}]);
}

function periodTotals(data, hasCelery) {
  const isUnknown = data.ready.every(value => value === null);
  if (isUnknown) return null;
  const {since, is_complete: isComplete} = data.totals;
  const period = since ? `Since ${timeText(Math.ceil(since))}` : "In this period";
  const sums = LINES.map(({field, name}) => `${number(data.totals[field])} ${name}`);
  const celery = [
    " Celery's failed tasks count as finished here: see ",
    h("a", {href: "#/tasks"}, "Tasks"),
    ".",
  ];
  return h(
    "p",
    {class: "about period"},
    h("b", {}, `${period}: ${sums.join(", ")}.`),
    !isComplete && [" ", h("strong", {}, "Incomplete: some traffic was not measured.")],
    " Dead letters and redrives are not enqueues. Finished means acknowledged or dequeued.",
    hasCelery && celery,
  );
}

export class Flow {
  #past;

  constructor(redraw) {
    this.#past = new PlotFeed("page/plot", redraw);
  }

  look(moment) {
    this.#past.look(moment);
  }

  end() {
    this.#past.end();
  }

  draw(moment) {
    const {totals, shard, has_celery: hasCelery} = moment;
    const data = this.#past.dataAt(moment);
    const title = shard ? `Messages in shard ${shard} only` : "Messages in all queues";
    return h(
      "section",
      {class: "flow", "aria-label": title},
      h("div", {class: "tools"}, h("h2", {}, title), this.#past.drawRanges()),
      stateTotals(totals),
      h("div", {class: "past"}, data && [chart(data), periodTotals(data, hasCelery)]),
    );
  }
}
