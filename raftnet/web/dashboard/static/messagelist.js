// The list in a queue's tab: the search field, the bulk actions, the rows and the pager.

import {actionButton, actionsFor} from "./actions.js";
import {BulkAction, progressLine} from "./bulkaction.js";
import {h} from "./dom.js";
import {PENDING} from "./firstrow.js";
import {Listing} from "./listing.js";
import {messagePager} from "./messagepager.js";
import {MessageRows} from "./messagerows.js";
import {errorAlert, loading} from "./parts.js";
import {TABS} from "./tabbar.js";
import {number} from "./text.js";

const NOUNS = {dead: "dead letter", behind: "held-back message", groups: "message"};

function bulkLabel(action, total, isNarrowed) {
  const now = action.route === "promote" && " now";
  if (total) return [`${action.verb} all ${number(total)}`, now];
  if (isNarrowed) return [`${action.verb} all matches`, now];
  return [`${action.verb} all`, now];
}

export class MessageList {
  #path;
  #filter;
  #redraw;
  #onAction;
  #listing;
  #rows;
  #bulkAction = null; // while one is running

  // `onAction` is called after an action on messages.
  constructor(path, filter, redraw, onAction) {
    this.#path = path;
    this.#filter = filter;
    this.#redraw = redraw;
    this.#onAction = onAction;
    this.#listing = new Listing(redraw);
    this.#rows = new MessageRows(this.#listing, redraw, onAction);
  }

  get shownMessages() {
    return this.#rows.page?.messages ?? [];
  }

  // The first row of the filter's result, for a FirstRow.
  firstAddress() {
    const {isNew, isSearching, error} = this.#listing;
    if (this.#filter.isTyping) return PENDING;
    if (error || this.#filter.needsGroup) return null;
    if (isNew || this.#rows.isOutdated) return PENDING;
    const [first] = this.shownMessages;
    return first ? `#/queues/${this.#path}/jobs/${first.id}` : isSearching && PENDING;
  }

  // Starts to load the messages that the filter selects, if it has changed.
  ask() {
    const {query, find} = this.#filter;
    this.#listing.ask(`page/queues/${this.#path}/messages?${query}`, Boolean(find));
  }

  look(moment) {
    this.#listing.look(moment);
  }

  // A bulk action that was confirmed continues while the user is in another view.
  end() {
    this.#listing.end();
    if (this.#bulkAction && !this.#bulkAction.isConfirmed) this.#bulkAction.stop();
  }

  // `context` is {queue, now, canAct}. `summary` has the counts of the tab's categories, and
  // `tabLink` draws a link to another tab.
  draw(context, summary, tabLink) {
    this.#rows.update(this.#filter.kind);
    const total = this.#countSelected(context.queue, summary);
    return h(
      "div",
      {key: "list", class: "list"},
      h(
        "div",
        {class: "tools"},
        this.#filter.drawSearchField(),
        h("p", {class: "actions"}, this.#drawBulkButtons(context, total)),
      ),
      this.#drawBulkProgress(),
      errorAlert(this.#listing.error),
      this.#drawOtherTabNote(tabLink),
      this.#drawSearchProgress(),
      this.#drawResults(context, total),
    );
  }

  // Returns the number of messages that the filter selects, or null if it is not known.
  #countSelected(queue, summary) {
    const {tab, find, category, isNarrowed} = this.#filter;
    const {page, isNew, isSearching} = this.#listing;
    if (!isNarrowed) return queue.tabs[tab];
    if (isNew || isSearching) return null;
    if (page.isFirst && page.after === null) return page.messages.length;
    if (find || !summary?.complete) return null;
    if (!category) return summary.count;
    return summary.groups.find(each => each.key === category.key)?.count ?? null;
  }

  // --- Bulk actions

  #drawBulkButtons({queue, canAct}, total) {
    const {page, isNew, error} = this.#listing;
    const {kind, isTyping, isNarrowed} = this.#filter;
    const isReady = total !== 0 && !isNew && !error && !isTyping;
    return actionsFor(kind, page?.messages ?? []).map(action =>
      actionButton(action, bulkLabel(action, total, isNarrowed), {
        disabled: !isReady || !canAct,
        "aria-disabled": this.#bulkAction && "true", // a disabled button would lose the focus
        onclick: () => this.#actOnAll(action, queue),
      }),
    );
  }

  #drawBulkProgress() {
    const running = this.#bulkAction;
    if (!running) return null;
    const stopButton = h("button", {onclick: () => running.stop()}, "Stop");
    return progressLine(running.text, running.share, stopButton);
  }

  async #actOnAll(action, queue) {
    if (this.#bulkAction) return;
    const {tab, kind} = this.#filter;
    const noun = NOUNS[kind] ?? `${tab} message`;
    const wasConfirmed = await this.#runBulkAction(action, queue, noun);
    if (!wasConfirmed) return;
    this.#listing.restart();
    this.#onAction();
  }

  // Returns whether the user has confirmed the action. The filter stays even if it selects nothing
  // afterwards, because a wider one would invite a wrong click.
  async #runBulkAction(action, queue, noun) {
    const filter = this.#filter;
    const url = `page/queues/${this.#path}/ids?${filter.query}`;
    const selection = {url, queueName: queue.name, noun, description: filter.describe()};
    const running = new BulkAction(action, selection, this.#redraw);
    this.#bulkAction = running;
    this.#redraw();
    await running.run();
    this.#bulkAction = null;
    this.#redraw();
    return running.isConfirmed;
  }

  // --- Results

  // A search for an id may find the message in another tab.
  #drawOtherTabNote(tabLink) {
    const tab = !this.#listing.isNew && this.#listing.page.elsewhere;
    if (!tab) return null;
    return h("p", {class: "elsewhere"}, `Message ${this.#filter.find} is in `, tabLink(tab), ".");
  }

  #drawSearchProgress() {
    const {isSearching, progress} = this.#listing;
    if (!isSearching || this.#bulkAction) return null;
    const percent = Math.min(99, Math.round(100 * progress));
    return progressLine(`Searching: about ${percent} % done`, progress);
  }

  #drawResults(context, total) {
    if (!this.#rows.page) return !this.#listing.error && loading();
    return [
      this.#rows.draw(context, this.#filter.find),
      this.#isEmpty() && h("p", {class: "empty"}, this.#emptyText()),
      messagePager(this.#listing, this.#rows, total),
    ];
  }

  #isEmpty() {
    return !this.shownMessages.length && !this.#rows.isOutdated && !this.#listing.isSearching;
  }

  #emptyText() {
    if (!this.#rows.page.isFirst) return "No more messages.";
    if (this.#filter.isNarrowed) return "No messages match.";
    return TABS[this.#filter.kind].empty;
  }
}
