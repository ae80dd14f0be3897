// The user's choice among a queue's messages: a tab, a search, and a reason or group.

import {h} from "./dom.js";
import {TABS} from "./tabbar.js";

const TYPING_MS = 200; // the search starts after this pause

const knownTab = name => (Object.hasOwn(TABS, name ?? "") ? name : "ready");

// Other modules read the public fields, and change them only through the methods.
export class MessageFilter {
  tab;
  find = ""; // the text of the search
  category = null; // the chosen reason of dead letters, or the chosen group in the Groups tab
  isOwnOnly = false; // hides the dead letters of other queues
  #wantsDelayed; // the address has "delayed", which stands for three tabs
  #queuePath = null;
  #holdsDeadLetters = false;
  #typed = "";
  #typingTimer;
  #redraw;

  constructor(wantedTab, redraw) {
    this.tab = knownTab(wantedTab);
    this.#wantsDelayed = wantedTab === "delayed";
    this.#redraw = redraw;
  }

  // The tab whose texts and actions apply. The ready messages of a dead-letter queue are shown like
  // a Dead tab.
  get kind() {
    return this.tab === "ready" && this.#holdsDeadLetters ? "dead" : this.tab;
  }

  // Whether the filter selects only a part of the tab.
  get isNarrowed() {
    return Boolean(this.find || this.category || this.isOwnOnly);
  }

  // The Groups tab lists no messages until a group is chosen.
  get needsGroup() {
    return this.tab === "groups" && this.category === null;
  }

  get isTyping() {
    return this.#typed.trim() !== this.find;
  }

  // The query string that selects the tab, without the search and the category.
  get tabQuery() {
    return `tab=${this.tab}${this.isOwnOnly ? `&origin=${this.#queuePath}` : ""}`;
  }

  // The query string of the whole filter.
  get query() {
    const parameters = new URLSearchParams({find: this.find});
    // The server has already escaped the key of a group.
    if (this.tab === "groups") return `${this.tabQuery}&group=${this.category?.key}&${parameters}`;
    parameters.set("reason", this.category?.key ?? "");
    return `${this.tabQuery}&${parameters}`;
  }

  // Adapts the filter to the queue's latest details, before each drawing.
  update(queue) {
    if (this.#wantsDelayed) {
      this.tab = ["retrying", "waiting"].find(tab => queue.tabs[tab]) ?? "scheduled";
      this.#wantsDelayed = false;
    }
    if (this.tab === "dead" && !queue.dead) this.tab = "ready";
    this.#queuePath = queue.path;
    // An emptied dead-letter queue is still shown as one.
    this.#holdsDeadLetters = queue.holds_dead || (this.#holdsDeadLetters && !queue.ready);
  }

  showTab(name) {
    this.tab = knownTab(name);
    this.category = null;
    this.isOwnOnly = false;
    this.#redraw();
  }

  chooseCategory(category) {
    this.category = category;
    this.#redraw();
  }

  // Called during a drawing, so it needs no further one.
  chooseDefaultGroup(group) {
    if (this.needsGroup && group) this.category = group;
  }

  setOwnOnly(isOwnOnly) {
    this.isOwnOnly = isOwnOnly;
    this.chooseCategory(null);
  }

  // Returns a sentence that tells the user which messages a bulk action affects.
  describe() {
    const conditions = [];
    if (this.category) {
      const noun = this.tab === "groups" ? "group" : "reason";
      const variants = this.category.merged ? " in any variant" : "";
      conditions.push(`the ${noun} "${this.category.label}"${variants}`);
    }
    if (this.find) conditions.push(`a match for "${this.find}"`);
    if (conditions.length) return `Selected: all with ${conditions.join(" and ")}.`;
    return `Selected: ${this.isOwnOnly ? "all from this queue" : "the whole tab"}.`;
  }

  drawSearchField() {
    return h("input", {
      id: "search",
      type: "search",
      placeholder: "Search by body, reason or id",
      "aria-label": "Search by body, reason or id",
      autocomplete: "off",
      value: this.#typed,
      oninput: event => this.#type(event.target.value),
    });
  }

  #type(text) {
    this.#typed = text;
    clearTimeout(this.#typingTimer);
    this.#typingTimer = setTimeout(() => {
      this.find = text.trim();
      this.#redraw();
    }, TYPING_MS);
    this.#redraw();
  }
}
