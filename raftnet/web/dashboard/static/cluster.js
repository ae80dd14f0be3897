// The Cluster view: each node's Raft state, the actions on nodes, and the recent events. Terms are
// shown as colours, and the latest log entries as squares.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {addNodeForm, nodeButtons} from "./nodeactions.js";
import {alarm, role, termFill} from "./nodes.js";
import {number, size, moment as time} from "./text.js";

const SQUARES = 16;
const STATES = {committed: "committed", written: "uncommitted", absent: "not received"};
const LEGEND = [
  {state: "committed", text: "committed"},
  {state: "written", text: "uncommitted"},
  {state: "committed", mark: "match", text: "match index"},
  {state: "absent", mark: "next", text: "next index"},
];

function entryState(node, index) {
  if (index <= node.commit_index) return "committed";
  return index <= node.last_index ? "written" : "absent";
}

function squares(node, moment, termOf) {
  const last = Math.max(...moment.nodes.map(each => each.last_index || 0));
  const most = Math.min(SQUARES, last);
  const shown = Array.from({length: most + 1}, (_, at) => last - most + at + 1);
  const state = index => entryState(node, index);
  return h(
    "div",
    {
      class: "entries",
      role: "img",
      "aria-label":
        `Has entries up to ${number(node.last_index)}, ` +
        `committed up to ${number(node.commit_index)}`,
    },
    shown.map(index =>
      h(
        "span",
        {
          key: index,
          title: `Entry ${index}: ${STATES[state(index)]}`,
          class: `${state(index)} ${state(index) === "absent" ? "" : termFill(termOf(index))}`,
        },
        index === node.match_index && !node.leads && h("i", {class: "match"}),
        index === node.next_index && h("i", {class: "next"}),
      ),
    ),
  );
}

// Returns a title and a value for each figure that is known of the node.
const numbers = node =>
  [
    ["Term", node.term],
    ["Voted for", node.voted_for || "nobody"],
    ["Last entry", number(node.last_index)],
    ["Committed", number(node.commit_index)],
    ["Match index", !node.leads && node.match_index && number(node.match_index)],
    ["Next index", node.next_index && number(node.next_index)],
    ["Lag (entries)", node.lag !== null && number(node.lag)],
    ["RTT", node.rtt_ms !== null && `${node.rtt_ms || "under 1"} ms`],
    ["Log size", node.log_bytes !== null && size(node.log_bytes)],
    ["Free disk", node.disk_free !== null && size(node.disk_free)],
    ["Memory", node.memory !== null && size(node.memory)],
  ].filter(([, value]) => value !== null && value !== undefined && value !== false);

function row(node, moment, termOf, canAct) {
  return h(
    "li",
    {key: node.address, class: `node ${node.dead ? "dead" : ""} ${alarm(moment)}`},
    h(
      "div",
      {class: `who ${node.dead ? "" : termFill(node.term)} ${node.leads ? "leads" : ""}`},
      h("h3", {}, node.address),
      h(
        "p",
        {},
        node.since ? `unreachable since ${time(node.since)}` : role(node),
        node.member && !node.voter && ", non-voting",
        node.note && `, ${node.note}`,
      ),
    ),
    node.error ? h("p", {class: "error"}, node.error) : squares(node, moment, termOf),
    !node.error &&
      h(
        "dl",
        {class: "numbers"},
        numbers(node).map(([title, value]) =>
          h("div", {key: title}, h("dt", {}, title), h("dd", {}, value)),
        ),
      ),
    nodeButtons(node, moment, canAct),
  );
}

// Returns a function that returns the term of the entry at an index, if that is known.
function termLookup(entries, currentTerm) {
  const terms = new Map(entries.map(entry => [entry.index, entry.term]));
  const [latest] = entries;
  return index => {
    if (terms.has(index)) return terms.get(index);
    // Terms never decrease along the log, so all entries after one of the current term have it too.
    return latest?.term === currentTerm && index > latest.index ? currentTerm : undefined;
  };
}

function legend() {
  const signs = LEGEND.map(({state, mark, text}) => {
    const square = h("span", {class: state}, mark && h("i", {class: mark}));
    return [h("span", {class: "sign"}, h("span", {class: "entries"}, square), text), " "];
  });
  const introduction = "Each square is a log entry, with the newest on the right. ";
  return h("p", {class: "legend"}, introduction, signs);
}

const eventRow = event =>
  h(
    "li",
    {key: event.time + event.text, class: termFill(event.term)},
    h("time", {}, time(event.time)),
    h("span", {}, event.text),
  );

function eventList(events) {
  if (events.length) return h("ol", {class: "events"}, events.map(eventRow));
  const text = "No events yet. Elections, outages and membership changes appear here.";
  return h("p", {class: "empty"}, text);
}

export function open(_, redraw) {
  const log = feed(`page/log?limit=${SQUARES}`, redraw);
  const events = feed("page/events", redraw);
  return {
    title: "Cluster",
    look(moment) {
      // The log is needed only for its terms, so a new entry is no reason to reload it.
      log.look({index: moment.term});
      events.look({index: moment.events});
    },
    end() {
      log.end();
      events.end();
    },
    draw(moment, canAct) {
      const termOf = termLookup(log.data?.entries ?? [], moment.term);
      const rows = moment.nodes.map(node => row(node, moment, termOf, canAct));
      return [
        h("h2", {}, "Nodes"),
        legend(),
        h("ul", {class: "nodes"}, rows),
        addNodeForm(moment, canAct),
        h("h2", {}, "Events"),
        events.data && eventList(events.data),
      ];
    },
  };
}
