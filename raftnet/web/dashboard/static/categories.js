// The categories of a tab, as filters with counts: the reasons of dead letters, or the groups, the
// largest first. The server calls both kinds `groups`.

import {h} from "./dom.js";
import {PagedFeed} from "./pagedfeed.js";
import {clock, name, number, visible} from "./text.js";

const ORIGINS_MAX = 3; // other queues that the note about a shared dead-letter queue names

const about = text => h("p", {class: "about"}, text);
const lookUp = (categories, {key}) => categories.find(category => category.key === key);

const countingNotes = (summary, counted) => [
  summary.others > 0 &&
    !summary.more &&
    about(`${number(summary.others)} more have other reasons.`),
  !summary.complete && about(`Only the first ${number(summary.scanned)} ${counted} were counted.`),
  summary.stale && about(`Counted at ${clock(summary.time)}.`),
];

function sharingNote(origins) {
  const named = origins
    .slice(0, ORIGINS_MAX)
    .map((origin, at) => [at > 0 && ", ", `${number(origin.count)} from `, name(origin.name)]);
  return [", which is shared. It also has ", named, origins.length > ORIGINS_MAX && " and others"];
}

export class Categories {
  #path;
  #filter;
  #redraw;
  #url = null;
  #feed = null; // null in a tab without categories
  #shown = []; // in their order on the screen

  constructor(path, filter, redraw) {
    this.#path = path;
    this.#filter = filter;
    this.#redraw = redraw;
  }

  // The server's counts, if the tab has categories and they have been loaded.
  get summary() {
    return this.#feed?.data;
  }

  get error() {
    return this.#feed?.error;
  }

  // Starts to load the categories of the filter's tab, if that has changed.
  ask() {
    const url = this.#urlFor();
    if (url === this.#url) return;
    this.#url = url;
    this.#feed?.end();
    this.#feed = url && new PagedFeed(url, this.#redraw, ({groups}) => !groups.length);
  }

  reload() {
    this.#feed?.reload();
  }

  look(moment) {
    this.#feed?.look(moment);
  }

  end() {
    this.#feed?.end();
  }

  draw(queue) {
    const {tab, category} = this.#filter;
    const hasMessages = queue.tabs[tab] > 0;
    if (!this.#feed || !(hasMessages || category)) return null;
    const {summary} = this;
    this.#shown = summary ? this.#inSteadyOrder(summary.groups) : [];
    return h(
      "div",
      {key: "reasons", class: "reasons", role: "group", "aria-labelledby": "reasons-title"},
      h("h3", {id: "reasons-title"}, tab === "groups" ? "Largest groups" : "Reasons"),
      summary ? this.#drawList(summary) : about(this.error || "Counting …"),
    );
  }

  // Says where the dead letters are stored, and whether other queues use that queue too.
  drawStorageNote({path, dead}) {
    const origins = this.summary?.origins ?? [];
    const others = origins.filter(origin => origin.path !== path);
    const ownCount = origins.find(origin => origin.path === path)?.count ?? 0;
    const hasForeignMessages = this.summary?.scanned > ownCount;
    const checkbox = h("input", {
      type: "checkbox",
      checked: this.#filter.isOwnOnly,
      onchange: event => this.#filter.setOwnOnly(event.target.checked),
    });
    return h(
      "p",
      {key: "storage", class: "about storage"},
      h(
        "span",
        {},
        "Dead letters are stored in the queue ",
        h("a", {href: `#/queues/${dead.path}/ready`}, name(dead.name)),
        others.length > 0 && sharingNote(others),
        ".",
      ),
      (hasForeignMessages || this.#filter.isOwnOnly) &&
        h("label", {}, checkbox, "Only from this queue"),
    );
  }

  #urlFor() {
    const {tab, kind, category, tabQuery} = this.#filter;
    if (tab === "groups") return `page/queues/${this.#path}/groups?`;
    if (kind === "dead" || category) return `page/queues/${this.#path}/reasons?${tabQuery}`;
    return null;
  }

  // Returns the categories that come first, even if the server no longer lists them: all those on
  // the screen while the pointer or the keyboard focus is among them, and otherwise a chosen one
  // that has disappeared, or is on another page.
  #pinned(latest) {
    if (document.querySelector(".reasons ul:hover, .reasons ul :focus-visible")) return this.#shown;
    const chosen = this.#filter.category;
    return chosen && !lookUp(latest, chosen) ? [chosen] : [];
  }

  #inSteadyOrder(latest) {
    const pinned = this.#pinned(latest);
    const updated = pinned.map(category => lookUp(latest, category) ?? {...category, count: null});
    return [...updated, ...latest.filter(category => !lookUp(pinned, category))];
  }

  #drawList(summary) {
    const areReasons = this.#filter.tab !== "groups";
    const all = areReasons && this.#drawButton(null, "All reasons", summary.count);
    const buttons = this.#shown.map(each => this.#drawButton(each, each.label, each.count));
    const noun = areReasons ? "reasons" : "groups";
    return [
      h("ul", {key: this.#feed.index}, all, buttons),
      this.#feed.drawPager(null, [`Previous ${noun}`, `Next ${noun}`]),
      countingNotes(summary, areReasons ? "dead letters" : "messages"),
    ];
  }

  #drawButton(category, label, messages) {
    const isChosen = category?.key === this.#filter.category?.key;
    const variants = category?.merged && h("i", {}, " (several variants)");
    return h(
      "li",
      {key: category?.key ?? "", class: category && messages !== null ? "counted" : null},
      h(
        "button",
        {"aria-pressed": String(isChosen), onclick: () => this.#filter.chooseCategory(category)},
        h("span", {dir: "auto", title: label}, visible(label), variants),
        h("b", {}, number(messages)),
      ),
    );
  }
}
