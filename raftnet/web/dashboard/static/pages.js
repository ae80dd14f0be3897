// The position in a list that is shown one page at a time, and the buttons that change it.

import {h} from "./dom.js";

// A cursor is a text or a number that only the server interprets, and is escaped only here.
export const withCursor = (url, cursor) =>
  cursor ? `${url}&after=${encodeURIComponent(cursor)}` : url;

// A disabled button would lose the focus, so this one is only marked as disabled.
export function pageButton(label, isDisabled, turnPage) {
  const onclick = isDisabled ? null : turnPage;
  return h("button", {key: label, "aria-disabled": String(isDisabled), onclick}, label);
}

export class Pages {
  #cursors = []; // the start of each page after the first, up to the current page

  // The server's cursor for the current page. The first page has none.
  get cursor() {
    return this.#cursors.at(-1);
  }

  // The number of pages before the current one.
  get index() {
    return this.#cursors.length;
  }

  get isFirst() {
    return this.index === 0;
  }

  next(cursor) {
    this.#cursors.push(cursor);
  }

  previous() {
    this.#cursors.pop();
  }

  reset() {
    this.#cursors = [];
  }
}
