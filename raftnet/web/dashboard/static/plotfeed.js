// Loads the data of charts for a time range, and draws the buttons that choose the range.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {isCurrent} from "./figures.js";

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
  #term;

  constructor(route, redraw) {
    this.#route = route;
    this.#redraw = redraw;
    this.#feed = feed(this.#url(), redraw);
  }

  // Returns the latest response, or null before the first. If the moment shows that the response is
  // outdated, it has no current point, and its totals lack the time since then.
  dataAt(moment) {
    const {data} = this.#feed;
    if (!data || isCurrent(moment, data.time)) return data;
    return {...data, current: null, totals: {...data.totals, is_complete: false}};
  }

  look({time, term}) {
    this.#reloadTime ??= time;
    this.#term ??= term;
    if (term === this.#term && Math.abs(time - this.#reloadTime) < RELOAD_S) return;
    this.#term = term;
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
