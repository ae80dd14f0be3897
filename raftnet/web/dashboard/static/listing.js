// Loads one page of a tab's messages. A search continues over as many requests as it needs.

import {get, isLed, question} from "./ask.js";
import {Pages, withCursor} from "./pages.js";

const PAGE_SIZE = 25;
// A search is repeated after REST times its duration, and at most once in REST_MS.
const REST = 20;
const REST_MS = 5000;

// Returns the page with the messages and the cursor of a further response added.
function extend(page, response) {
  const messages = [...page.messages, ...response.messages];
  const elsewhere = page.elsewhere ?? response.elsewhere;
  const extended = {...page, ...response, messages, elsewhere};
  if (extended.isFirst && messages.length >= extended.total) extended.after = null;
  return extended;
}

const isComplete = page => page.after === null || page.messages.length >= PAGE_SIZE;

// Decides when a page is reloaded: after the cluster's log has changed, but not too often.
class ReloadSchedule {
  #logIndex = null;
  #hasChanged = false;
  #isDue = false;
  #restUntil = 0;

  get isDue() {
    return this.#isDue && performance.now() >= this.#restUntil;
  }

  // The leader may apply an entry after another node, so one more load follows the last change.
  observe(logIndex) {
    const hasChanged = logIndex !== this.#logIndex;
    if (hasChanged || this.#hasChanged) this.#isDue = true;
    this.#hasChanged = hasChanged;
    this.#logIndex = logIndex;
  }

  started() {
    this.#isDue = false;
  }

  finished(began, wasSearch) {
    const took = performance.now() - began;
    this.#restUntil = began + (wasSearch ? Math.max(REST_MS, REST * took) : 2 * took);
  }

  failed(error) {
    this.#isDue = !error.isFinal;
  }
}

export class Listing {
  page = null; // the latest result
  isNew = true; // until there is a result for the current URL and page
  progress = null; // the share that has been searched, while the user waits for a search
  error = "";
  #url;
  #isSearch = false;
  #pages = new Pages(); // a cursor has the server's `after`, and the number of messages `before`
  #isUserWaiting = false; // false during a reload in the background
  #isEnded = false;
  #schedule = new ReloadSchedule();
  #loader;
  #redraw;

  constructor(redraw) {
    this.#redraw = redraw;
    this.#loader = question(isOld => this.#tryLoad(isOld), redraw);
  }

  get isSearching() {
    return this.progress !== null;
  }

  ask(url, isSearch) {
    if (url === this.#url) return;
    this.#url = url;
    this.#isSearch = isSearch;
    this.restart();
  }

  // Loads the first page, and shows the progress.
  restart() {
    this.#pages.reset();
    this.#loadNewPage();
  }

  nextPage({after, before, messages}) {
    this.#pages.next({after, before: before + messages.length});
    this.#loadNewPage();
  }

  previousPage() {
    this.#pages.previous();
    this.#loadNewPage();
  }

  // Loads the current page again in the background.
  reload() {
    this.#loader.load();
  }

  look(moment) {
    this.#schedule.observe(moment.index);
    if (!this.#url || !this.#schedule.isDue || !isLed(moment) || this.#loader.busy) return;
    this.#schedule.started();
    this.reload();
  }

  end() {
    this.#isEnded = true;
    this.#loader.end();
  }

  #loadNewPage() {
    this.isNew = true;
    this.progress = null;
    this.error = "";
    this.#isUserWaiting = true;
    this.#loader.load();
    this.#redraw();
  }

  async #tryLoad(isOld) {
    try {
      await this.#load(isOld);
    } catch (error) {
      if (isOld()) return;
      this.error = error.message;
      this.progress = null;
      this.#schedule.failed(error);
    }
  }

  async #load(isOld) {
    const start = this.#pages.cursor ?? {after: "", before: 0};
    let page = {...start, messages: [], began: performance.now(), isFirst: this.#pages.isFirst};
    let share = 0;
    for (let requests = 1; ; requests++) {
      const limit = PAGE_SIZE - page.messages.length;
      const response = await get(withCursor(`${this.#url}&limit=${limit}`, page.after));
      if (isOld() || this.#isEnded) return;
      page = extend(page, response);
      if (isComplete(page)) return this.#finish(page, requests);
      share += response.share;
      this.#showProgress(page, share);
    }
  }

  #showProgress(partialPage, share) {
    if (this.#isUserWaiting) {
      this.page = partialPage;
      this.isNew = false;
      this.progress = share;
    }
    this.#redraw();
  }

  #finish(page, requests) {
    this.#schedule.finished(page.began, this.#isSearch || requests > 1);
    const hasBecomeEmpty = !page.messages.length && !page.isFirst && !this.#isUserWaiting;
    if (hasBecomeEmpty) {
      this.previousPage();
      return;
    }
    this.page = {...page, searched: requests > 1 && Date.now() / 1000};
    this.isNew = false;
    this.progress = null;
    this.error = "";
    this.#isUserWaiting = false;
  }
}
