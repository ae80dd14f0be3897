// The notices at the bottom of the page, which report the results of actions.

import {draw, h} from "./dom.js";

const NOTICE_MS = 10000;

let notices = [];

function drawNotices() {
  draw(
    document.getElementById("notices"),
    notices.map(notice =>
      h(
        "p",
        {key: notice.key, class: notice.isBad ? "notice bad" : "notice"},
        h("span", {}, notice.text),
        h("button", {class: "plain", onclick: () => drop(notice)}, "Close"),
      ),
    ),
  );
}

function drop(notice) {
  notices = notices.filter(each => each !== notice);
  drawNotices();
}

function show(text, isBad) {
  const notice = {key: Math.random(), text, isBad};
  notices = [...notices.slice(-2), notice];
  drawNotices();
  return notice;
}

// A notice of a problem stays until the user closes it.
export function say(text, isBad = false) {
  const notice = show(text, isBad);
  if (!isBad) setTimeout(drop, NOTICE_MS, notice);
}

// Shows a notice until the returned function is called.
export function sayMeanwhile(text) {
  const notice = show(text, false);
  return () => drop(notice);
}
