// The table of queues. The server searches and sorts the queues, and returns one page at a time.

import {outdated} from "./ask.js";
import {command} from "./command.js";
import {h} from "./dom.js";
import {aboutTotals, isCurrent, withoutRates} from "./figures.js";
import {PagedFeed} from "./pagedfeed.js";
import {errorAlert, loading} from "./parts.js";
import {COLUMNS, cell} from "./queuecolumns.js";
import {count, name, number, pausedMark} from "./text.js";

function row(queue, columns, data) {
  const link = h("a", {href: `#/queues/${queue.path}`}, name(queue.name), pausedMark(queue));
  const cells = columns.map(column => cell(column, queue, data));
  return h("tr", {key: queue.path}, h("th", {scope: "row"}, link), cells);
}

// Keeps the order of the rows on the screen while the pointer or the focus is in the table.
function inSteadyOrder(queues, table) {
  const body = table?.querySelector("tbody");
  const isInUse = body && (body.matches(":hover") || body.contains(document.activeElement));
  if (!isInUse) return queues;
  const positions = new Map([...body.children].map((each, at) => [each.drawn.props.key, at]));
  const position = queue => positions.get(queue.path) ?? positions.size;
  return [...queues].sort((a, b) => position(a) - position(b));
}

function shownAt(moment, data, error) {
  if (!error && isCurrent(moment, data.time)) return data;
  return {...data, queues: data.queues.map(withoutRates)};
}

function noQueuesYet() {
  const url = new URL("queues/jobs", location.href.split("#")[0]);
  return h(
    "div",
    {class: "empty"},
    h("p", {}, "There are no queues yet. To enqueue a first message, run:"),
    command(`curl -d hello ${url}`),
  );
}

export class QueueTable {
  keys = {
    ArrowDown: event => this.#moveFocus(event, 1),
    ArrowUp: event => this.#moveFocus(event, -1),
  };
  #pageSize;
  #heading;
  #query = {find: "", order: "ready", onlyBacklog: false};
  #feed;
  #shownColumns = new Set(); // a column stays once it is shown, so that the others do not jump
  #element = null;

  constructor({pageSize, heading = ""}, redraw) {
    this.#pageSize = pageSize;
    this.#heading = heading;
    this.#feed = new PagedFeed(this.#url(), redraw, data => !data.queues.length);
  }

  look(moment) {
    this.#feed.look(moment);
  }

  end() {
    this.#feed.end();
  }

  draw(moment) {
    const {data, error} = this.#feed;
    return h(
      "section",
      {"aria-label": "Queues"},
      this.#drawTools(data),
      errorAlert(error),
      data && !error && outdated(moment, data.time),
      data ? this.#drawContent(shownAt(moment, data, error)) : !error && loading(),
    );
  }

  // --- Requests

  #url() {
    const {find, order, onlyBacklog} = this.#query;
    const parameters = new URLSearchParams({find, order, limit: this.#pageSize});
    if (onlyBacklog) parameters.set("backlog", "");
    return `page/queues?${parameters}`;
  }

  #changeQuery(changes) {
    Object.assign(this.#query, changes);
    this.#feed.ask(this.#url());
  }

  // --- The keyboard

  // Moves the focus between the search field and the names of the queues.
  #moveFocus(event, step) {
    const links = [...(this.#element?.querySelectorAll("tbody th a") ?? [])];
    const at = links.indexOf(document.activeElement);
    if (at < 0 && event.target.id !== "search") return;
    event.preventDefault();
    const next = links[at + step] ?? document.getElementById("search");
    next.focus();
  }

  #openFirstQueue() {
    this.#feed.whenCurrent(({queues: [first]}) => {
      if (first) location.hash = `#/queues/${first.path}`;
    });
  }

  // --- Drawing

  #drawTools(data) {
    const search = h("input", {
      type: "search",
      id: "search",
      placeholder: "Search ( / )",
      value: this.#query.find,
      dir: "auto",
      "aria-label": "Search queues",
      oninput: event => this.#changeQuery({find: event.target.value}),
      onkeydown: event => event.key === "Enter" && this.#openFirstQueue(),
    });
    const onlyBacklog = h("input", {
      type: "checkbox",
      checked: this.#query.onlyBacklog,
      onchange: event => this.#changeQuery({onlyBacklog: event.target.checked}),
    });
    return h(
      "div",
      {class: "tools"},
      this.#heading && h("h2", {}, this.#heading),
      search,
      h("label", {}, onlyBacklog, "Only with ready messages"),
      data && h("span", {class: "total"}, count(data.count, "queue")),
    );
  }

  #drawContent(data) {
    if (data.queues.length) {
      const hasCelery = data.queues.some(queue => queue.celery);
      return [this.#drawTable(data), this.#drawPager(data), aboutTotals(data, hasCelery)];
    }
    if (!this.#query.find && !this.#query.onlyBacklog) return noQueuesYet();
    const showAll = () => this.#changeQuery({find: "", onlyBacklog: false});
    const button = h("button", {onclick: showAll}, "Show all");
    return h("p", {class: "empty"}, "No matching queues. ", button);
  }

  #columnsFor(data) {
    for (const column of COLUMNS) {
      if (!column.isNeeded || column.isNeeded(data)) this.#shownColumns.add(column);
    }
    return COLUMNS.filter(column => this.#shownColumns.has(column));
  }

  #drawTable(data) {
    const columns = this.#columnsFor(data);
    const heads = columns.map(column => this.#drawHead(column));
    const rows = inSteadyOrder(data.queues, this.#element).map(queue => row(queue, columns, data));
    const made = element => {
      this.#element = element;
    };
    return h(
      "table",
      {class: "queues", made},
      h("thead", {}, h("tr", {}, this.#drawNameHead(), heads)),
      h("tbody", {}, rows),
    );
  }

  #drawNameHead() {
    return h(
      "th",
      {scope: "col", "aria-sort": this.#query.order === "name" ? "ascending" : null},
      h("button", {onclick: () => this.#changeQuery({order: "name"})}, "Queue"),
    );
  }

  #drawHead({field, title, hint, isUnsorted}) {
    if (isUnsorted) return h("th", {class: field, scope: "col", title: hint}, title);
    return h(
      "th",
      {scope: "col", class: field, "aria-sort": this.#query.order === field ? "descending" : null},
      h("button", {title: hint, onclick: () => this.#changeQuery({order: field})}, title),
    );
  }

  #drawPager({queues}) {
    const before = this.#feed.index * this.#pageSize;
    return this.#feed.drawPager(`${number(before + 1)} to ${number(before + queues.length)}`);
  }
}
