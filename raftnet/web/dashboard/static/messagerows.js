// The rows of messages on the screen, with their expanded parts and the actions on one message.
// The rows may be older than the latest page, because they do not change while they are in use.

import {actionButton, actionsFor, actOnOne} from "./actions.js";
import {h} from "./dom.js";
import {expand, row} from "./message.js";

const TOUCH_MS = 10000; // a finger does not hover, so rows stay for this long after a touch

// Call this before a drawing. If something above the rows appears or grows, the window scrolls so
// that the rows stay under the pointer.
export function keepRowsUnderPointer() {
  const rows = document.querySelector(".rows:hover");
  if (!rows) return;
  const topBefore = rows.getBoundingClientRect().top;
  queueMicrotask(() => {
    if (rows.isConnected) scrollBy(0, rows.getBoundingClientRect().top - topBefore);
  });
}

export class MessageRows {
  page = null; // the page on the screen
  isOutdated = false; // the rows are inert, and the next page replaces them in any case
  #kind; // the kind of tab that the page belongs to
  #isPartial = false; // the page is from a search that was still running
  #expanded = new Map(); // by id: the expanded parts of a message
  #outcomes = new Map(); // by id: the `text` and the `time` of an action's result
  #touchedAt = -Infinity;
  #listing;
  #redraw;
  #onAction;

  // `onAction` is called after an action on a message.
  constructor(listing, redraw, onAction) {
    this.#listing = listing;
    this.#redraw = redraw;
    this.#onAction = onAction;
  }

  // Whether the latest page has other messages than the screen.
  get isPaused() {
    const ids = page => page.messages.map(message => message.id).join();
    return ids(this.page) !== ids(this.#listing.page);
  }

  resume() {
    this.isOutdated = true;
    this.#redraw();
  }

  // Takes the listing's latest page, unless the user points at the rows or reads one.
  update(kind) {
    const {page: latest, isNew, isSearching} = this.#listing;
    if (isNew) this.isOutdated = true;
    if (isNew || latest === this.page) return;
    const hasRows = !this.isOutdated && this.page?.messages.length > 0;
    if (hasRows && !isSearching && !this.#isPartial && this.#isInUse(latest)) return;
    if (!hasRows) this.#expanded.clear();
    for (const [id, outcome] of this.#outcomes) {
      if (outcome.time < latest.began) this.#outcomes.delete(id);
    }
    this.page = latest;
    this.isOutdated = false;
    this.#kind = kind;
    this.#isPartial = isSearching;
  }

  // `find` is the text of the search.
  draw({queue, now, canAct}, find) {
    const onpointerdown = event => {
      if (event.pointerType === "touch") this.#touchedAt = performance.now();
    };
    const rows = this.page.messages.map(message => {
      const goneText = this.#goneText(message);
      return row(message, {
        kind: this.#kind,
        path: queue.path,
        now,
        opened: this.#expanded.get(message.id) ?? {},
        toggle: part => this.#toggle(message.id, part),
        buttons: goneText || this.#drawButtons(message, canAct),
        isGone: Boolean(goneText),
        find,
      });
    });
    return h("ol", {class: "rows", inert: this.isOutdated, onpointerdown}, rows);
  }

  #isInUse(latest) {
    if (this.#expanded.size) return true;
    if (!latest.messages.length) return false;
    const wasTouched = performance.now() - this.#touchedAt < TOUCH_MS;
    return wasTouched || document.querySelector(".rows:hover, .rows :focus-visible") !== null;
  }

  // Returns the text that replaces the buttons of a message that has left the page, or "".
  #goneText({id}) {
    const outcome = this.#outcomes.get(id)?.text;
    if (outcome) return outcome;
    const isListed = this.#listing.page.messages.some(message => message.id === id);
    return this.isOutdated || isListed ? "" : "No longer on this page";
  }

  #drawButtons(message, canAct) {
    return actionsFor(this.#kind, [message]).map(action =>
      actionButton(action, action.label, {
        disabled: !canAct,
        "aria-label": `${action.label}: message ${message.id}`,
        onclick: () => this.#act(action, message),
      }),
    );
  }

  async #act(action, message) {
    const {id} = message;
    if (this.#outcomes.has(id)) return;
    this.#outcomes.set(id, {text: "", time: Infinity}); // ignores a second click meanwhile
    const text = await actOnOne(action, this.page.queue.path, id, message);
    if (text) {
      this.#outcomes.set(id, {text, time: performance.now()});
      this.#expanded.delete(id);
      // The row loses its buttons, so it takes the focus itself.
      const element = document.getElementById(`message-${id}`);
      if (element?.contains(document.activeElement)) element.focus({preventScroll: true});
    } else {
      this.#outcomes.delete(id);
    }
    if (!this.page.searched) this.#listing.reload();
    this.#onAction();
  }

  async #toggle(id, part) {
    const parts = this.#expanded.get(id) ?? {};
    await expand(parts, part, this.page.queue, id);
    if (Object.keys(parts).length) this.#expanded.set(id, parts);
    else this.#expanded.delete(id);
    this.#redraw();
  }
}
