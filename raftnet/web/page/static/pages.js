// The position in a list that the server returns one page at a time.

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
