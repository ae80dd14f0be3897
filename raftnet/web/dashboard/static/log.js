// The Log view: the entries of the Raft log, the latest first, and where the nodes' logs differ.

import {h} from "./dom.js";
import {termFill} from "./nodes.js";
import {PagedFeed} from "./pagedfeed.js";
import {errorAlert, loading} from "./parts.js";
import {number} from "./text.js";

const PAGE_SIZE = 100;

const commands = lines => lines.map(line => h("code", {dir: "auto"}, line));

// The entry that some other nodes have at the same index.
const otherEntry = ({nodes, term, lines}) =>
  h(
    "div",
    {key: nodes.join(), class: "other"},
    h("p", {}, `Different on ${nodes.join(", ")} (term ${term}):`),
    commands(lines),
  );

const row = ({index, term, lines, absent, others}) =>
  h(
    "tr",
    {key: index, class: others.length ? "differs" : ""},
    h("th", {scope: "row", class: "number"}, number(index)),
    h("td", {}, h("span", {class: `term ${termFill(term)}`}, term)),
    h(
      "td",
      {},
      commands(lines),
      absent.length > 0 && h("p", {class: "about"}, `Not yet on ${absent.join(", ")}`),
      others.map(otherEntry),
    ),
  );

function table(entries) {
  const heads = [
    h("th", {scope: "col", class: "number"}, "Entry"),
    h("th", {scope: "col"}, "Term"),
    h("th", {scope: "col"}, "Commands"),
  ];
  const head = h("thead", {}, h("tr", {}, heads));
  return h("table", {class: "log"}, head, h("tbody", {}, entries.map(row)));
}

class LogView {
  title = "Log";
  #query = {find: "", node: ""};
  #feed;

  constructor(redraw) {
    this.#feed = new PagedFeed(this.#url(), redraw);
  }

  // Only the first page gets new entries. The log is also read while there is no leader.
  look({index}) {
    if (this.#feed.index === 0 || this.#feed.error) this.#feed.look({index});
  }

  end() {
    this.#feed.end();
  }

  draw(moment) {
    const {data, error} = this.#feed;
    const isOfChosenNode = data?.node === this.#query.node;
    return [
      this.#drawTools(moment.nodes),
      errorAlert(error),
      isOfChosenNode ? this.#drawContent(data) : !error && loading(),
    ];
  }

  // --- Requests

  #url() {
    return `page/log?${new URLSearchParams({limit: PAGE_SIZE, ...this.#query})}`;
  }

  #changeQuery(changes) {
    Object.assign(this.#query, changes);
    this.#feed.ask(this.#url());
  }

  // --- Drawing

  #drawTools(nodes) {
    const {find, node: chosen} = this.#query;
    const search = h("input", {
      type: "search",
      id: "search",
      placeholder: "Search ( / )",
      "aria-label": "Search the log",
      dir: "auto",
      value: find,
      oninput: event => this.#changeQuery({find: event.target.value}),
    });
    const option = ({address}) =>
      h("option", {key: address, value: address, selected: address === chosen}, address);
    const choice = h(
      "select",
      {onchange: event => this.#changeQuery({node: event.target.value})},
      h("option", {value: "", selected: !chosen}, "all nodes, compared"),
      nodes.map(option),
    );
    return h("div", {class: "tools"}, h("h1", {}, "Log"), search, h("label", {}, "Node ", choice));
  }

  #drawContent({entries, silent, searched, more, is_compacted}) {
    const emptyText = searched ? "No match in the entries searched." : "There are no entries.";
    const position = searched && more && `searched back to entry ${number(more)}`;
    return [
      silent.length > 0 && h("p", {class: "about"}, `No reply from ${silent.join(", ")}.`),
      h("div", {class: "wide", tabindex: 0}, table(entries)),
      entries.length === 0 && h("p", {class: "empty"}, emptyText),
      searched && h("p", {class: "about"}, searched),
      is_compacted && h("p", {class: "about"}, "Older entries have been replaced by a snapshot."),
      this.#feed.drawPager(position, ["Newer", "Older"]),
    ];
  }
}

export const open = (_, redraw) => new LogView(redraw);
