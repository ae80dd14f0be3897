// The search for keys by name. Each request scans a part of the keys, and the next one continues
// there. Results are not refreshed, because a scan of many keys takes long.

import {get, question} from "./ask.js";
import {h} from "./dom.js";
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

export function keySearch(folder, redraw) {
  let find = "";
  let scan = null; // the state of the current search; its `after` is null at the end
  const isDue = () => scan && scan.after !== null && !scan.error && scan.keys.length < scan.wanted;

  const asked = question(async () => {
    if (!isDue()) return;
    const own = scan;
    try {
      const query = `in=${folder}&find=${encode(find)}&after=${own.after}`;
      const {keys, scanned, more} = await get(`page/keys/search?${query}`);
      own.keys.push(...keys);
      own.scanned += scanned;
      own.after = more;
    } catch (error) {
      own.error = error.message;
    }
    if (isDue()) asked.load();
  }, redraw);

  function proceed() {
    if (scan) Object.assign(scan, {error: "", wanted: scan.keys.length + PAGE});
    asked.load();
    redraw();
  }

  function start(text) {
    find = text;
    scan = text ? {keys: [], scanned: 0, after: ""} : null;
    proceed();
  }

  return {
    end: asked.end,
    // Applies a change that was made in the editor.
    update: (path, text) => {
      if (!scan) return;
      scan.keys = withChange(scan.keys, path, text);
    },
    field: () =>
      h(
        "div",
        {class: "tools"},
        h("input", {
          type: "search",
          id: "search",
          placeholder: folder ? "Search this folder ( / )" : "Search all keys ( / )",
          value: find,
          dir: "auto",
          "aria-label": "Search keys by name",
          oninput: event => start(event.target.value),
          onkeydown: event => event.key === "Enter" && document.querySelector(".found a")?.click(),
        }),
      ),
    results: row =>
      scan && [
        h(
          "p",
          {key: "progress", class: "about progress"},
          h("span", {role: "status", "aria-busy": String(isDue())}, progressText(scan, isDue())),
          " ",
          !isDue() && h("button", {class: "plain", onclick: () => start(find)}, "Search again"),
        ),
        h("ul", {key: "found", class: "tree found"}, scan.keys.map(row)),
        scan.error && h("p", {class: "error", role: "alert"}, scan.error),
        scan.after !== null &&
          !isDue() &&
          h("p", {class: "pager"}, h("button", {onclick: proceed}, "Continue searching")),
      ],
  };
}
