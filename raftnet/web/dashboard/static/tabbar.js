// The tabs of a queue, one for each state of a message, and the bar that switches between them.

import {h} from "./dom.js";
import {figure} from "./text.js";

// `empty` is the text of a tab without messages. A tab with `isOptional` is hidden until it is used.
export const TABS = {
  ready: {title: "Ready", about: "In the order of delivery.", empty: "No messages are ready."},
  scheduled: {
    title: "Scheduled",
    about: "Enqueued with a delay, the next due first.",
    empty: "No messages are scheduled.",
  },
  retrying: {
    title: "Retrying",
    about: "Waiting for the next attempt, the next due first.",
    empty: "No messages are waiting for a retry.",
  },
  waiting: {
    title: "Waiting",
    about: "Waiting uses no attempt. Next due first.",
    empty: "No jobs are waiting.",
    isOptional: true,
  },
  running: {
    title: "Running",
    about: "Leased by a consumer, the longest running first.",
    empty: "No messages are running.",
  },
  behind: {
    title: "Behind",
    about: "Waiting for earlier messages of the same group.",
    empty: "No messages are behind.",
    isOptional: true,
  },
  dead: {
    title: "Dead",
    about: "Dead letters, in the order of delivery.",
    empty: "No dead letters. Messages that fail too often appear here.",
  },
  groups: {
    title: "Groups",
    about: "The messages of one group, in all states.",
    empty: "No message has a group.",
    isOptional: true,
  },
};

function tabCount(tab, queue) {
  if (tab === "groups") return queue.groups > 0 && figure(queue.groups);
  return figure(queue.tabs[tab]);
}

export class TabBar {
  #filter;
  #usedTabs = new Set(); // a tab stays once it is shown, so that the others do not jump

  constructor(filter) {
    this.#filter = filter;
  }

  // `messages` are those on the screen.
  draw(queue, messages) {
    this.#usedTabs.add(this.#filter.tab);
    if (queue.tabs.waiting > 0) this.#usedTabs.add("waiting");
    if (queue.behind > 0) this.#usedTabs.add("behind");
    if (queue.groups > 0 || messages.some(message => message.group)) this.#usedTabs.add("groups");
    const links = Object.keys(TABS)
      .filter(tab => this.#isShown(tab, queue))
      .map(tab => this.#drawTab(tab, queue));
    return h("nav", {class: "tabs", "aria-label": "Messages by state"}, links);
  }

  // The link changes the address without opening the view again, so the focus and the search stay.
  link(tab, props, ...content) {
    const onclick = event => {
      if (event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      if (tab === this.#filter.tab) return;
      history.pushState(null, "", this.#filter.addressOf(tab));
      this.#filter.show(location.hash.split("/").at(-1));
    };
    return h("a", {...props, href: this.#filter.addressOf(tab), onclick}, content);
  }

  #isShown(tab, queue) {
    if (tab === "dead") return queue.dead !== null || this.#filter.tab === "dead";
    return !TABS[tab].isOptional || this.#usedTabs.has(tab);
  }

  #drawTab(tab, queue) {
    const props = {
      key: tab,
      class: `tab-${tab}`,
      "aria-current": tab === this.#filter.tab && "page",
    };
    return this.link(tab, props, `${TABS[tab].title} `, tabCount(tab, queue));
  }
}
