// The user's choice among a queue's messages: a tab, a search, and a reason or group.
//
// The choice is the last part of the address, such as dead?reason=type%3AKeyError&find=ada&own=1.

import {h} from "./dom.js";
import {TABS} from "./tabbar.js";
import {encode, readable} from "./text.js";

const TYPING_MS = 200; // the search starts after this pause

const knownTab = name => (Object.hasOwn(TABS, name ?? "") ? name : "ready");

const lastChoices = new Map(); // by the path of a queue

// Returns the choice with which the user has left a queue's view.
export const lastChoice = path => lastChoices.get(path) ?? "";

// The values stay escaped, because the name of a group may be any bytes.
function parseChoice(choice = "") {
  const [, tab, query] = choice.match(/^([^?]*)\??(.*)$/);
  const pairs = query.split("&").map(pair => pair.match(/^([^=]*)=?(.*)$/).slice(1));
  return {...Object.fromEntries(pairs), tab};
}

// The keys of categories are those of the server.
function categoryOf(tab, {group, reason}) {
  if (tab === "groups" && group) {
    return {key: group.replace(/[^\w.~%-]/g, encode), label: readable(group)};
  }
  if (!reason || (tab !== "dead" && tab !== "ready")) return null;
  const key = readable(reason);
  return {key, label: key.slice(key.indexOf(":") + 1), merged: !key.startsWith("text:")};
}

// Other modules read the public fields, and change them only through the methods.
export class MessageFilter {
  tab;
  find = ""; // the text of the search
  category = null; // the chosen reason of dead letters, or the chosen group in the Groups tab
  isOwnOnly = false; // hides the dead letters of other queues
  #wantsDelayed; // the address has "delayed", which stands for three tabs
  #path;
  #queuePath = null; // as the server writes it
  #address; // the one that the filter has read or written last
  #holdsDeadLetters = false;
  #typed = "";
  #typingTimer;
  #redraw;

  constructor(path, choice, redraw) {
    this.#path = path;
    this.#redraw = redraw;
    this.#read(choice);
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
    return this.#typed.trim().toWellFormed() !== this.find;
  }

  // The query string that selects the tab, without the search and the category.
  get tabQuery() {
    return `tab=${this.tab}${this.isOwnOnly ? `&origin=${this.#queuePath}` : ""}`;
  }

  // The query string of the whole filter.
  get query() {
    return [this.tabQuery, ...this.#conditions()].join("&");
  }

  // The address of a tab. The search continues there.
  addressOf(tab) {
    return `#/queues/${this.#path}/${tab}${this.find && `?find=${encode(this.find)}`}`;
  }

  // Adapts the filter to the queue's latest details, before each drawing.
  update(queue) {
    if (this.#wantsDelayed) {
      this.tab = ["retrying", "waiting"].find(tab => queue.tabs[tab]) ?? "scheduled";
      this.#wantsDelayed = false;
      this.#write();
    }
    this.#queuePath = queue.path;
    // An emptied dead-letter queue is still shown as one.
    this.#holdsDeadLetters = queue.holds_dead || (this.#holdsDeadLetters && !queue.ready);
  }

  // Follows the address, which has changed.
  show(choice) {
    this.#read(choice);
    this.#redraw();
  }

  chooseCategory(category) {
    this.category = category;
    this.#write();
    this.#redraw();
  }

  // Called during a drawing, so it needs no further one.
  chooseDefaultGroup(group) {
    if (!this.needsGroup || !group) return;
    this.category = group;
    this.#write();
  }

  setOwnOnly(isOwnOnly) {
    this.isOwnOnly = isOwnOnly;
    this.#write();
    this.#redraw();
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
    if (!this.isNarrowed) return "Selected: the whole tab.";
    const all = this.isOwnOnly ? "all from this queue" : "all";
    return `Selected: ${all}${conditions.length ? ` with ${conditions.join(" and ")}` : ""}.`;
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

  // Returns the parameters of the category and the search, for the address and for requests.
  #conditions() {
    const key = this.category?.key;
    const category = key && (this.tab === "groups" ? `group=${key}` : `reason=${encode(key)}`);
    return [category, this.find && `find=${encode(this.find)}`].filter(Boolean);
  }

  #read(choice) {
    const {tab, find = "", own, ...category} = parseChoice(choice);
    clearTimeout(this.#typingTimer);
    this.tab = knownTab(tab);
    this.#wantsDelayed = tab === "delayed";
    this.find = readable(find).trim();
    this.#typed = this.find;
    this.category = categoryOf(this.tab, category);
    this.isOwnOnly = this.tab === "dead" && own === "1";
    this.#address = location.hash;
    lastChoices.set(this.#path, choice ?? "");
  }

  // Back leaves the tab, instead of undoing each letter of a search.
  #write() {
    if (location.hash !== this.#address) return; // the user has left meanwhile
    const query = [...this.#conditions(), ...(this.isOwnOnly ? ["own=1"] : [])].join("&");
    const choice = this.tab + (query && `?${query}`);
    history.replaceState(null, "", `#/queues/${this.#path}/${choice}`);
    this.#address = location.hash;
    lastChoices.set(this.#path, choice);
  }

  #type(text) {
    this.#typed = text;
    clearTimeout(this.#typingTimer);
    this.#typingTimer = setTimeout(() => {
      this.find = text.trim().toWellFormed();
      this.#write();
      this.#redraw();
    }, TYPING_MS);
    this.#redraw();
  }
}
