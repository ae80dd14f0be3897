// A list that the server returns one page at a time. A response's field `more` is the cursor of the
// next page, or null on the last page. A request passes that cursor as `after`.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {Pages, pageButton, withCursor} from "./pages.js";

export class PagedFeed {
  #url;
  #isEmpty;
  #redraw;
  #pages = new Pages();
  #feed;
  #onCurrent = null;

  // `url` has a query string. `isEmpty(data)` says that a page has lost all of its rows, so that
  // the previous page is shown instead.
  constructor(url, redraw, isEmpty = () => false) {
    this.#url = url;
    this.#isEmpty = isEmpty;
    this.#redraw = redraw;
    this.#feed = feed(url, () => this.#loaded());
  }

  // If another page or search has failed to load, the previous rows would pass for its rows.
  get data() {
    return this.error && !this.#feed.isCurrent() ? null : this.#feed.data;
  }

  get error() {
    return this.#feed.error;
  }

  // Whether the data belongs to the URL and the page, which may have just changed.
  get isCurrent() {
    return this.#feed.isCurrent();
  }

  // The number of pages before the current one.
  get index() {
    return this.#pages.index;
  }

  // Changes the URL, such as for a search or an order, and returns to the first page.
  ask(url) {
    this.#url = url;
    this.#pages.reset();
    this.#load();
  }

  look(moment) {
    this.#feed.look(moment);
  }

  // Reloads the page, unless a request is running. It is for data that a moment does not cover.
  poll() {
    if (!this.#feed.isBusy()) this.reload();
  }

  reload() {
    return this.#feed.again();
  }

  end() {
    this.#feed.end();
  }

  // Calls `use(data)` once the data belongs to the URL, which may have just changed.
  whenCurrent(use) {
    if (this.#feed.isCurrent()) use(this.data);
    else this.#onCurrent = use;
  }

  // Draws nothing if there is only one page. `position` is shown between the buttons.
  drawPager(position, [previous, next] = ["Previous", "Next"]) {
    const cursor = this.data.more;
    if (this.#pages.isFirst && !cursor) return null;
    // A second click may come before the redraw, when the data still has the same cursor.
    const turnToNext = () => {
      if (!this.#feed.isCurrent()) return;
      this.#pages.next(this.data.more);
      this.#load();
    };
    return h(
      "p",
      {class: "pager"},
      pageButton(previous, this.#pages.isFirst, () => this.#turnToPrevious()),
      position && h("span", {}, position),
      pageButton(next, !cursor || !this.#feed.isCurrent(), turnToNext),
    );
  }

  #turnToPrevious() {
    this.#pages.previous();
    this.#load();
  }

  #load() {
    this.#onCurrent = null;
    this.#feed.ask(withCursor(this.#url, this.#pages.cursor));
    this.#redraw();
  }

  #loaded() {
    if (this.#feed.isCurrent()) {
      this.#onCurrent?.(this.data);
      this.#onCurrent = null;
      if (!this.#pages.isFirst && this.#isEmpty(this.data)) this.#turnToPrevious();
    }
    this.#redraw();
  }
}
