// The search for keys by name. Each request scans a part of the keys, and the next one continues
// there. Results are not refreshed, because a scan of many keys takes long.

import {get, question} from "./ask.js";
import {h} from "./dom.js";
import {count, encode, number} from "./text.js";

const PAGE = 100; // the search pauses after this many further results

export function keySearch(folder, redraw) {
  let find = "",
    scan = null; // `after` is null at the end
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

  function progress({keys, scanned, after}) {
    const among = count(scanned, "key");
    if (isDue()) return `Searching … ${number(keys.length)} found in ${among} so far.`;
    const part = after === null ? "" : "the first ";
    return `${count(keys.length, "match", "matches")} in ${part}${among}. Values are not searched.`;
  }

  return {
    end: asked.end,
    // Applies a change that was made in the editor.
    update: (path, text) => {
      if (!scan) return;
      scan.keys = scan.keys.flatMap(each =>
        each.path !== path ? each : text === null ? [] : {...each, text: text.slice(0, 60)},
      );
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
          h("span", {role: "status", "aria-busy": String(isDue())}, progress(scan)),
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
