// Lines over time, drawn as SVG. Each line is named beside its newest figure, not by a colour.

import {h} from "./dom.js";
import {clock, number, rate} from "./text.js";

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

// In a row of a table: how much was ready in the last 15 minutes.
export function spark(values) {
  const most = Math.max(...values);
  if (!(most > 0) || values.filter(value => value !== null).length < SPARK_MIN) return null;
  return h(
    "svg",
    {class: "spark", viewBox: "0 0 120 24", preserveAspectRatio: "none", "aria-hidden": "true"},
    h("path", {d: path(values, most, 120, 24)}),
  );
}

const lastOf = values => values.findLast(value => value !== null);

// `lines`: [[name, values], ...], the first one drawn strongest.
function plot(title, {start, step}, lines, isRate) {
  const known = lines.flatMap(([, values]) => values).filter(value => value !== null);
  const text = isRate ? rate : number;
  const most = Math.max(1, ...known);
  const end = start + step * (lines[0][1].length - 1);
  const label = lines.map(([name, values]) => `${name} ${text(lastOf(values))}`).join(", ");
  return h(
    "figure",
    {class: "plot"},
    h(
      "figcaption",
      {},
      h("b", {}, title),
      lines.map(([name, values], at) =>
        h(
          "span",
          {class: `line-${at}`},
          h("svg", {viewBox: "0 0 24 8", "aria-hidden": "true"}, h("path", {d: "M0 4L24 4"})),
          `${name} ${text(lastOf(values))}`,
        ),
      ),
    ),
    h(
      "div",
      {class: "area"},
      h("span", {class: "most"}, text(most)),
      h(
        "svg",
        {
          viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
          preserveAspectRatio: "none",
          role: "img",
          "aria-label": `${title}: ${label}; maximum ${text(most)}`,
        },
        lines
          .map(([, values], at) =>
            h("path", {class: `line-${at}`, d: path(values, most, WIDTH, HEIGHT)}),
          )
          .reverse(),
      ),
    ),
    h(
      "div",
      {class: "times"},
      h("span", {}, clock(start).slice(0, 5)),
      known.length === 0 && h("span", {}, "No data for this period yet."),
      h("span", {}, clock(end).slice(0, 5)),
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

// What a queue held, or all of them, and what went through.
export const pastPlots = data =>
  h(
    "div",
    {class: "plots"},
    plot("Messages", data, [
      ["ready", data.ready],
      ["leased", data.leased],
    ]),
    plot(
      "Messages per second",
      data,
      [
        ["in", data.in],
        ["out", data.out],
      ],
      true,
    ),
  );
