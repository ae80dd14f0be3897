// The figures at the top of a queue's view.

import {h} from "./dom.js";
import {figure, rate} from "./text.js";

const FIGURES = [
  ["ready", "ready"],
  ["leased", "leased"],
  ["delayed", "delayed"],
  ["behind", "behind"],
  ["groups", "groups"],
  ["waiting", "waiting consumers"],
  ["in", "in/s"],
  ["out", "out/s"],
  ["dead_letters", "dead letters"],
];

const GROUPED = ["behind", "groups"];

export function figures(data, hasGroups) {
  return h(
    "dl",
    {class: "figures"},
    FIGURES.filter(([key]) => hasGroups || !GROUPED.includes(key)).map(([key, title]) =>
      h(
        "div",
        {key},
        h("dt", {}, title),
        h("dd", {}, figure(data[key], key === "in" || key === "out" ? rate(data[key]) : undefined)),
      ),
    ),
  );
}
