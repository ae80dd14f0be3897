// The section of a queue's view that shows its messages. It connects these parts:
//
// MessageFilter  the chosen tab, search and category, which the other parts read
// TabBar         the links to the tabs
// Categories     the reasons of dead letters, or the largest groups
// MessageList    the selected messages, and the actions on them
// search         the matches of the search in the other tabs

import {Categories} from "./categories.js";
import {h} from "./dom.js";
import {FirstRow} from "./firstrow.js";
import {MessageFilter} from "./messagefilter.js";
import {MessageList} from "./messagelist.js";
import {keepRowsUnderPointer} from "./messagerows.js";
import {search} from "./search.js";
import {TABS, TabBar} from "./tabbar.js";
import {count} from "./text.js";

const unlistedNote = ({unlisted, path}) =>
  h(
    "p",
    {class: "bound"},
    `The dead-letter queue also has ${count(unlisted, "leased or delayed message")}. `,
    h("a", {href: `#/queues/${path}/running`}, "Open it"),
  );

export class MessageTabs {
  #filter;
  #bar;
  #categories;
  #list;
  #otherMatches;
  #firstRow;
  #queueName;

  // `choice` is the last part of the address. `reloadQueue` is called after an action on messages.
  constructor(path, choice, redraw, reloadQueue) {
    const onAction = () => {
      reloadQueue();
      this.#categories.reload();
      redraw();
    };
    this.#filter = new MessageFilter(path, choice, redraw);
    this.#bar = new TabBar(this.#filter);
    this.#categories = new Categories(path, this.#filter, redraw);
    this.#list = new MessageList(path, this.#filter, redraw, onAction);
    this.#otherMatches = search(redraw, async () => [{path, name: this.#queueName}]);
    this.#firstRow = new FirstRow(redraw);
  }

  show(choice) {
    this.#filter.show(choice);
  }

  look(moment) {
    this.#list.look(moment);
    this.#categories.look(moment);
  }

  end() {
    this.#list.end();
    this.#otherMatches.end();
    this.#categories.end();
  }

  draw(queue, now, canAct) {
    this.#queueName = queue.name;
    this.#filter.update(queue);
    // Another tab must not take the place of this one, with its own buttons.
    const isMissing = this.#filter.tab === "dead" && !queue.dead;
    if (!isMissing) this.#ask();
    keepRowsUnderPointer();
    return h(
      "section",
      {key: "messages", class: "by-state", ...this.#firstRow.listeners},
      h("h2", {class: "unseen"}, "Messages"),
      this.#bar.draw(queue, this.#list.shownMessages),
      isMissing
        ? h("p", {class: "empty"}, "This queue has no dead-letter queue.")
        : this.#drawTab({queue, now, canAct}),
    );
  }

  #drawTab(context) {
    const list = this.#drawList(context); // this takes the latest page
    this.#firstRow.follow(this.#list.firstAddress(), this.#otherMatches.firstAddress());
    return [
      this.#drawExplanation(context.queue),
      h("div", {class: "panel"}, this.#categories.draw(context.queue), list),
      this.#otherMatches.draw("Matches in other states", "There are none."),
    ];
  }

  // Each part sends a request only if the filter has changed.
  #ask() {
    const filter = this.#filter;
    this.#categories.ask();
    filter.chooseDefaultGroup(this.#categories.summary?.groups[0]);
    if (!filter.needsGroup) this.#list.ask();
    this.#otherMatches.ask(filter.tab === "groups" ? "" : filter.find, filter.tab);
  }

  #drawExplanation(queue) {
    const {tab, kind} = this.#filter;
    if (tab !== "dead") return h("p", {class: "about storage"}, TABS[kind].about);
    return [
      this.#categories.drawStorageNote(queue),
      queue.dead.unlisted > 0 && unlistedNote(queue.dead),
    ];
  }

  #drawList(context) {
    const {summary, error} = this.#categories;
    if (this.#filter.needsGroup) {
      return h("p", {class: "empty"}, error || (summary ? TABS.groups.empty : "Counting …"));
    }
    const tabLink = tab => this.#bar.link(tab, {}, TABS[tab].title);
    return this.#list.draw(context, summary, tabLink);
  }
}
