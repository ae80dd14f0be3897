// Lines over time, drawn as SVG. Each line is named beside its newest figure, not by a colour.

import {draw, h} from "./dom.js";
import {clock, moment, number, rate} from "./text.js";

const WIDTH = 600,
  HEIGHT = 120;
const SPARK_MIN = 6; // points; fewer look like a speck

// Points of a line; where nothing is known there is a gap.
function path(values, most, width, height) {
  const step = width / Math.max(1, values.length - 1);
  let pen = "M";
  return values
    .map((value, at) => {
      if (value === null) {
        pen = "M";
        return "";
      }
      const up = 1 + (value / most) * (height - 2);
      const point = `${pen}${(at * step).toFixed(1)} ${(height - up).toFixed(1)}`;
      pen = "L";
      return point;
    })
    .join("");
}

const within = (value, most) => Math.max(0, Math.min(most, Math.round(value)));

// The index of the point that is nearest to the pointer.
function nearest(event, last) {
  const box = event.currentTarget.getBoundingClientRect();
  return within(((event.clientX - box.left) / box.width) * last, last);
}

// In a row of a table: how much was ready in the last 15 minutes.
export function spark(values, {start, step}) {
  const most = Math.max(...values);
  if (!(most > 0) || values.filter(value => value !== null).length < SPARK_MIN) return null;
  const onpointermove = event => {
    const at = nearest(event, values.length - 1);
    event.currentTarget.dataset.readout = `${clock(start + at * step)} ready ${number(values[at])}`;
  };
  return h(
    "span",
    {class: "spark", "aria-hidden": "true", onpointermove},
    h(
      "svg",
      {viewBox: "0 0 120 24", preserveAspectRatio: "none"},
      h("path", {d: path(values, most, 120, 24)}),
    ),
  );
}

const lastOf = values => values.findLast(value => value !== null);

// The marked point of all plots, counted back from the newest. It outlives a redraw, and the style
// sheet shows it while a plot has the pointer or the focus.
let back = 0;

// `lines`: [[name, values], ...], the first one drawn strongest. `controls` move the marker.
function plot(title, {start, step}, lines, text, controls) {
  const known = lines.flatMap(([, values]) => values).filter(value => value !== null);
  const most = Math.max(1, ...known);
  const last = lines[0][1].length - 1,
    marked = last - back;
  const time = moment(start + step * marked).slice(0, step < 60 ? undefined : -3);
  const readout = lines.map(([name, values]) => `${name} ${text(values[marked])}`);
  const key = (words, at) =>
    h(
      "span",
      {class: `key line-${at}`},
      h("svg", {viewBox: "0 0 24 8", "aria-hidden": "true"}, h("path", {d: "M0 4L24 4"})),
      words,
    );
  const dot = ([, values]) => {
    const alone = values.map((value, at) => (at === marked ? value : null));
    const place = path(alone, most, WIDTH, HEIGHT);
    return place !== "" && h("path", {class: "marker dot", d: `${place}h0`});
  };
  return h(
    "figure",
    {class: "plot"},
    h(
      "figcaption",
      {},
      h("b", {}, title),
      lines.map(([name, values], at) => key(`${name} ${text(lastOf(values))}`, at)),
    ),
    h(
      "div",
      {
        class: "area",
        tabindex: 0,
        role: "slider",
        "aria-label": `${title} over time, maximum ${text(most)}`,
        "aria-valuemax": last,
        "aria-valuenow": marked,
        "aria-valuetext": [time, ...readout].join(", "),
        ...controls,
      },
      h("span", {class: "most"}, text(most)),
      h(
        "svg",
        {viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true"},
        h("path", {class: "marker", d: `M${(WIDTH * marked) / last} 0v${HEIGHT}`}),
        lines
          .map(([, values], at) =>
            h("path", {class: `line-${at}`, d: path(values, most, WIDTH, HEIGHT)}),
          )
          .reverse(),
        lines.map(dot),
      ),
      h(
        "div",
        {class: `marker readout ${marked > last / 2 ? "before" : ""}`},
        h("b", {}, time),
        readout.map(key),
      ),
    ),
    h(
      "div",
      {class: "times"},
      h("span", {}, clock(start).slice(0, 5)),
      known.length === 0 && h("span", {}, "No data for this period yet."),
      h("span", {}, clock(start + step * last).slice(0, 5)),
    ),
  );
}

const SPANS = [
  ["15 minutes", 900],
  ["3 hours", 10800],
  ["24 hours", 86400],
];

// The choice of a time, above plots.
export const spans = (chosen, choose) =>
  h(
    "div",
    {class: "choice", role: "group", "aria-label": "Time range"},
    SPANS.map(([name, span]) =>
      h(
        "button",
        {
          "aria-pressed": String(span === chosen),
          onclick: () => choose(span),
        },
        name,
      ),
    ),
  );

const MOVES = {ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -1e3, End: 1e3};

// What a queue held, or all of them, and what went through.
export function pastPlots(data, hasFailures = true) {
  const last = data.ready.length - 1;
  const mark = (event, at) => {
    back = last - within(at, last);
    // The page's security policy forbids style attributes.
    document.body.style.setProperty("--marked", `${100 - (100 * back) / last}%`);
    draw(event.currentTarget.closest(".plots"), plots());
  };
  const point = event => mark(event, nearest(event, last));
  const controls = {
    onpointerdown: point,
    onpointermove: point,
    onkeydown: event => {
      if (event.altKey || event.ctrlKey || event.metaKey) return;
      if (event.key === "Escape") event.currentTarget.blur();
      else if (event.key in MOVES) mark(event, last - back + MOVES[event.key]);
      else return;
      event.preventDefault();
      event.stopPropagation();
    },
  };
  const lines = names => Object.entries(names).map(([field, name]) => [name, data[field]]);
  const rates = {in: "in", out: "acknowledged", ...(hasFailures && {failed: "failed"})};
  const plots = () => [
    plot("Messages", data, lines({ready: "ready", leased: "running"}), number, controls),
    plot("Per second", data, lines(rates), rate, controls),
  ];
  return h("div", {class: "plots"}, plots());
}
