// The search for keys by name. Each request scans a part of the keys, and the next one continues
// there. Results are not refreshed, because a scan of many keys takes long.

import {get, question} from "./ask.js";
import {h} from "./dom.js";
import {pageButton, withCursor} from "./pages.js";
import {errorAlert} from "./parts.js";
import {count, encode, number} from "./text.js";

const PAGE = 100; // the search pauses after this many further results
const PREVIEW = 60; // characters of a value

// Returns the keys with the new text of one of them, or without that key if `text` is null.
function withChange(keys, path, text) {
  if (text === null) return keys.filter(key => key.path !== path);
  return keys.map(key => (key.path === path ? {...key, text: text.slice(0, PREVIEW)} : key));
}

function progressText({keys, scanned, after}, isRunning) {
  const among = count(scanned, "key");
  if (isRunning) return `Searching … ${number(keys.length)} found in ${among} so far.`;
  const part = after === null ? "" : "the first ";
  return `${count(keys.length, "match", "matches")} in ${part}${among}. Values are not searched.`;
}

export class KeySearch {
  #folder;
  #redraw;
  #scan = null; // the state of the current search; its `after` is null at the end
  #scanner;

  // `folder` is escaped.
  constructor(folder, redraw) {
    this.#folder = folder;
    this.#redraw = redraw;
    this.#scanner = question(() => this.#scanNextPart(), redraw);
  }

  end() {
    this.#scan = null;
    this.#scanner.end();
  }

  // Applies a change that was made in the editor.
  update(path, text) {
    if (this.#scan) this.#scan.keys = withChange(this.#scan.keys, path, text);
  }

  drawField() {
    const field = h("input", {
      type: "search",
      id: "search",
      placeholder: this.#folder ? "Search this folder ( / )" : "Search all keys ( / )",
      value: this.#scan?.find ?? "",
      dir: "auto",
      "aria-label": "Search keys by name",
      oninput: event => this.#start(event.target.value),
      onkeydown: event => event.key === "Enter" && this.#enter(event),
    });
    return h("div", {class: "tools"}, field);
  }

  // Returns null if there is no search. `row` draws one key.
  drawResults(row) {
    const scan = this.#scan;
    if (!scan) return null;
    const isRunning = this.#isRunning;
    const again = h(
      "button",
      {class: "plain", onclick: () => this.#start(scan.find)},
      "Search again",
    );
    const proceed = pageButton("Continue searching", isRunning, () => this.#proceed());
    return [
      h(
        "p",
        {key: "progress", class: "about progress"},
        h("span", {role: "status", "aria-busy": String(isRunning)}, progressText(scan, isRunning)),
        " ",
        !isRunning && again,
      ),
      h("ul", {key: "found", class: "tree found"}, scan.keys.map(row)),
      errorAlert(scan.error),
      scan.after !== null && h("p", {key: "pager", class: "pager"}, proceed),
    ];
  }

  get #isRunning() {
    const scan = this.#scan;
    return scan !== null && scan.after !== null && !scan.error && scan.keys.length < scan.wanted;
  }

  #start(find) {
    this.#scan = find ? {find, keys: [], scanned: 0, after: ""} : null;
    this.#proceed();
  }

  #proceed() {
    if (this.#scan) Object.assign(this.#scan, {error: "", wanted: this.#scan.keys.length + PAGE});
    this.#scanner.load();
    this.#redraw();
  }

  async #scanNextPart() {
    if (!this.#isRunning) return;
    const scan = this.#scan;
    try {
      const url = `page/keys/search?in=${this.#folder}&find=${encode(scan.find)}`;
      const {keys, scanned, more} = await get(withCursor(url, scan.after));
      scan.keys.push(...keys);
      scan.scanned += scanned;
      scan.after = more;
    } catch (error) {
      scan.error = error.message;
    }
    this.#openFirstIfWanted();
    if (this.#isRunning) this.#scanner.load();
  }

  #enter(event) {
    event.preventDefault(); // or it would press a button of the question about a draft
    if (this.#scan) this.#scan.opensFirst = true;
    this.#openFirstIfWanted();
  }

  // Enter may come before the current search has found a key.
  #openFirstIfWanted() {
    if (!this.#scan?.opensFirst) return;
    const [first] = this.#scan.keys;
    if (!first && this.#isRunning) return;
    this.#scan.opensFirst = false;
    if (first) location.hash = `#/keys/${this.#folder}/${first.path}`;
  }
}
