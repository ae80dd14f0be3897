// Loads the data of charts for a time range, and draws the buttons that choose the range.

import {feed} from "./ask.js";
import {h} from "./dom.js";

const RELOAD_S = 3; // the points of a chart are at least 10 s apart
const RANGES = [
  {title: "15 minutes", seconds: 900},
  {title: "3 hours", seconds: 10800},
  {title: "24 hours", seconds: 86400},
];

export class PlotFeed {
  #route;
  #redraw;
  #range = RANGES[0];
  #feed;
  #reloadTime; // by the web process's clock

  constructor(route, redraw) {
    this.#route = route;
    this.#redraw = redraw;
    this.#feed = feed(this.#url(), redraw);
  }

  // The latest response, or null before the first.
  get data() {
    return this.#feed.data;
  }

  look({time}) {
    this.#reloadTime ??= time;
    if (Math.abs(time - this.#reloadTime) < RELOAD_S) return;
    this.#reloadTime = time;
    this.#feed.again();
  }

  end() {
    this.#feed.end();
  }

  drawRanges() {
    const button = range =>
      h(
        "button",
        {"aria-pressed": String(range === this.#range), onclick: () => this.#choose(range)},
        range.title,
      );
    const props = {class: "choice", role: "group", "aria-label": "Time range"};
    return h("div", props, RANGES.map(button));
  }

  #url() {
    return `${this.#route}?span=${this.#range.seconds}`;
  }

  #choose(range) {
    this.#range = range;
    this.#feed.ask(this.#url());
    this.#redraw();
  }
}
