// The line below the rows of messages: the buttons for paging, and why the rows may be old.

import {h} from "./dom.js";
import {pageButton} from "./pages.js";
import {clock, number} from "./text.js";

function scrollToTabs() {
  const tabs = document.querySelector(".tabs");
  if (tabs.getBoundingClientRect().top < 0) tabs.scrollIntoView();
}

function pageButtons(listing, page, isBusy) {
  const button = (label, isAtEnd, turnPage) =>
    pageButton(label, isAtEnd || isBusy, () => {
      if (listing.isNew) return; // a second click before the redraw
      turnPage();
      scrollToTabs();
    });

  const isLast = page.after === null;
  if (page.isFirst && isLast) return null;
  return [
    button("Previous", page.isFirst, () => listing.previousPage()),
    // The next page continues after the rows on the screen, even if those are old.
    button("Next", isLast, () => listing.nextPage(page)),
  ];
}

function position({before, messages}, total) {
  if (!messages.length) return null;
  const last = before + messages.length;
  const range = `${number(before + 1)} to ${number(last)}`;
  return h("span", {}, range, total >= last && ` of ${number(total)}`);
}

const note = (text, label, onclick) =>
  h("span", {key: label, class: "about"}, text, h("button", {class: "plain", onclick}, label));

function updateNote(listing, rows) {
  if (rows.isPaused) {
    return note("Updates are paused while you use the list. ", "Update now", () => rows.resume());
  }
  const {searched} = rows.page;
  if (!searched) return null;
  return note(`Searched at ${clock(searched)}. `, "Search again", () => listing.restart());
}

// `total` is the number of messages that the filter selects, or null if it is not known.
export function messagePager(listing, rows, total) {
  const isBusy = rows.isOutdated || listing.isSearching;
  return h(
    "div",
    {class: "pager"},
    pageButtons(listing, rows.page, isBusy),
    position(rows.page, total),
    !isBusy && updateNote(listing, rows),
  );
}
