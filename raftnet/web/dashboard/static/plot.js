// Line charts over time, drawn as SVG. The caption names each line and shows its current value.
//
// A `period` is {start, step, current}: the time of the first point, the seconds between two points,
// and the index of the point that shows the present, or null.
// A `chart` is {title, summary, format, lines}. `summary` says what a point shows of its step, such
// as the "average", and `format` turns a value into text. A line is
// {name, values}, with null for an unknown value. The first line is drawn strongest.

import {draw, h} from "./dom.js";
import {clock, duration, moment, number, rate} from "./text.js";

const WIDTH = 600;
const HEIGHT = 120;
const SPARK_POINTS_MIN = 6; // fewer look like a speck
const MARKER_KEYS = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageDown: -10,
  PageUp: 10,
  Home: -1000,
  End: 1000,
};

// All charts mark the same point, counted back from the latest one. The style sheet shows the
// marker while a chart has the pointer or the focus.
let markerOffset = 0;

const isKnown = value => value !== null && value !== undefined;
const clamp = (index, last) => Math.max(0, Math.min(last, Math.round(index)));
const lastIndex = chart => chart.lines[0].values.length - 1;

// Returns the SVG path of a line, with a gap for each unknown value. A value between two gaps is
// drawn `loneWidth` wide.
function linePath(values, maximum, width, height, loneWidth = width / 150) {
  const step = width / Math.max(1, values.length - 1);
  const segments = values.map((value, at) => {
    if (!isKnown(value)) return "";
    const rise = 1 + (value / maximum) * (height - 2);
    const position = `${(at * step).toFixed(1)} ${(height - rise).toFixed(1)}`;
    if (isKnown(values[at - 1])) return `L${position}`;
    if (isKnown(values[at + 1])) return `M${position}`;
    return `M${position}m${-loneWidth / 2} 0h${loneWidth}`;
  });
  return segments.join("");
}

// Returns the index of the point that is nearest to the pointer.
function pointedIndex(event, last) {
  const box = event.currentTarget.getBoundingClientRect();
  return clamp(((event.clientX - box.left) / box.width) * last, last);
}

// A small chart for a row of a table. `describe` returns the text for the value under the pointer.
export function spark(values, {start, step}, describe) {
  const maximum = Math.max(...values);
  if (!(maximum > 0) || values.filter(isKnown).length < SPARK_POINTS_MIN) return null;
  const onpointermove = event => {
    const at = pointedIndex(event, values.length - 1);
    event.currentTarget.dataset.readout = `${clock(start + at * step)} ${describe(values[at])}`;
  };
  return h(
    "span",
    {class: "spark", "aria-hidden": "true", onpointermove},
    h(
      "svg",
      {viewBox: "0 0 120 24", preserveAspectRatio: "none"},
      h("path", {d: linePath(values, maximum, 120, 24)}),
    ),
  );
}

// --- The parts of one chart

const legendEntry = (text, lineIndex) =>
  h(
    "span",
    {class: `key line-${lineIndex}`},
    h("svg", {viewBox: "0 0 24 8", "aria-hidden": "true"}, h("path", {d: "M0 4L24 4"})),
    text,
  );

function caption({step, current}, {title, summary, format, lines}) {
  const entries = lines.map(({name, values}) => `${name} ${format(values[current])}`);
  const about = h("span", {class: "summary"}, `${duration(step)} ${summary}`);
  return h("figcaption", {}, h("b", {}, title), entries.map(legendEntry), about);
}

function markerDot(values, maximum, marked) {
  const onlyMarked = values.map((value, at) => (at === marked ? value : null));
  const position = linePath(onlyMarked, maximum, WIDTH, HEIGHT, 0);
  return position !== "" && h("path", {class: "marker dot", d: position});
}

function drawing(chart, maximum, marked) {
  const paths = chart.lines.map(({values}, at) =>
    h("path", {class: `line-${at}`, d: linePath(values, maximum, WIDTH, HEIGHT)}),
  );
  return h(
    "svg",
    {viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true"},
    h("path", {class: "marker", d: `M${(WIDTH * marked) / lastIndex(chart)} 0v${HEIGHT}`}),
    paths.reverse(), // puts the first line on top
    chart.lines.map(({values}) => markerDot(values, maximum, marked)),
  );
}

// Omits the seconds if the points are at least a minute apart.
function timeOfPoint({start, step}, index) {
  const time = moment(start + step * index);
  return step < 60 ? time : time.slice(0, -3);
}

const day = seconds =>
  new Date(seconds * 1000).toLocaleDateString("en-GB", {day: "numeric", month: "short"});

// Names the days if the axis is longer than half a day, or includes a midnight.
function timeAxis({start, step}, last, isEmpty) {
  const end = start + step * last;
  const hasDays = end - start > 12 * 3600 || day(start) !== day(end);
  const label = time => h("span", {}, hasDays && `${day(time)}, `, clock(time).slice(0, 5));
  const note = isEmpty && h("span", {}, "No data for this period.");
  return h("div", {class: "times"}, label(start), note, label(end));
}

function plot(period, chart, handlers) {
  const {title, format, lines} = chart;
  const known = lines.flatMap(line => line.values).filter(isKnown);
  const maximum = Math.max(1, ...known);
  const last = lastIndex(chart);
  const marked = last - markerOffset;
  const markedTime = timeOfPoint(period, marked);
  const markedValues = lines.map(({name, values}) => `${name} ${format(values[marked])}`);
  return h(
    "figure",
    {class: "plot"},
    caption(period, chart),
    h(
      "div",
      {
        class: "area",
        tabindex: 0,
        role: "slider",
        "aria-label": `${title} over time, maximum ${format(maximum)}`,
        "aria-valuemax": last,
        "aria-valuenow": marked,
        "aria-valuetext": [markedTime, ...markedValues].join(", "),
        ...handlers,
      },
      h("span", {class: "most"}, format(maximum)),
      drawing(chart, maximum, marked),
      h(
        "div",
        {class: `marker readout ${marked > last / 2 ? "before" : ""}`},
        h("b", {}, markedTime),
        markedValues.map(legendEntry),
      ),
    ),
    timeAxis(period, last, known.length === 0),
  );
}

// --- Groups of charts

// Returns the event handlers that move the marker. They call `onMove` with the event.
function markerHandlers(last, onMove) {
  function mark(event, index) {
    markerOffset = last - clamp(index, last);
    // The content security policy forbids style attributes.
    document.body.style.setProperty("--marked", `${100 - (100 * markerOffset) / last}%`);
    onMove(event);
  }

  function onkeydown(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key === "Escape") event.currentTarget.blur();
    else if (event.key in MARKER_KEYS) mark(event, last - markerOffset + MARKER_KEYS[event.key]);
    else return;
    event.preventDefault();
    event.stopPropagation();
  }

  const onpointer = event => mark(event, pointedIndex(event, last));
  return {onpointerdown: onpointer, onpointermove: onpointer, onkeydown};
}

// Draws one or more charts of the same period side by side.
export function plots(period, charts) {
  const figures = () => charts.map(chart => plot(period, chart, handlers));
  const redraw = event => draw(event.currentTarget.closest(".plots"), figures());
  const handlers = markerHandlers(lastIndex(charts[0]), redraw);
  return h("div", {class: "plots"}, figures());
}

// The backlog and the throughput of one queue, or of all queues.
export function pastPlots(data, {hasFailures = true, inName = "in"}) {
  const backlog = [
    {name: "ready", values: data.ready},
    {name: "running", values: data.leased},
  ];
  const rates = [
    {name: inName, values: data.in},
    {name: "acknowledged", values: data.out},
  ];
  if (hasFailures) rates.push({name: "failed", values: data.failed});
  return plots(data, [
    {title: "Messages", summary: "peak", format: number, lines: backlog},
    {title: "Per second", summary: "average", format: rate, lines: rates},
  ]);
}
