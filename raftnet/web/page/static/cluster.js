// The nodes as Raft sees them: terms as colours, the newest entries as squares. And what happened.

import {act, command, feed, sure} from "./ask.js";
import {h} from "./dom.js";
import {alarm, role, termFill} from "./nodes.js";
import {number, size, moment as time} from "./text.js";

const SQUARES = 16;
const STATES = {committed: "committed", written: "uncommitted", absent: "not received"};
const LEGEND = [
  ["committed", null, "committed"],
  ["written", null, "uncommitted"],
  ["committed", "match", "match index"],
  ["absent", "next", "next index"],
];

function squares(node, moment, termOf) {
  const last = Math.max(...moment.nodes.map(each => each.last_index || 0));
  const most = Math.min(SQUARES, last);
  const shown = Array.from({length: most + 1}, (_, at) => last - most + at + 1);
  const state = index =>
    index <= node.commit_index ? "committed" : index <= node.last_index ? "written" : "absent";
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

// [title, value], without what is not known of this node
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

async function transfer(node) {
  await act("POST", `cluster/leader?to=${encodeURIComponent(node.address)}`, {
    done: () => `${node.address} is now the leader.`,
  });
}

async function snapshot(node) {
  await act("POST", `cluster/snapshot?node=${encodeURIComponent(node.address)}`, {
    done: () => `${node.address} has taken a snapshot.`,
  });
}

async function remove(node) {
  if (
    !(await sure({
      title: "Remove this node?",
      name: node.address,
      button: "Remove",
      text: "The node can rejoin only as a new, empty node. The other nodes keep all data.",
    }))
  )
    return;
  await act("DELETE", `cluster/members/${encodeURIComponent(node.address)}`, {
    done: () => `${node.address} was removed.`,
  });
}

async function add(event) {
  event.preventDefault();
  const form = event.target,
    address = form.elements.address.value.trim();
  const found = await act("PUT", `cluster/members/${encodeURIComponent(address)}`, {
    done: () => `${address} is joining. It becomes a voter once it has caught up.`,
  });
  if (found?.ok) form.reset();
}

function row(node, moment, termOf, canAct) {
  const button = (text, act, kind = null) =>
    h(
      "button",
      {
        class: kind,
        disabled: !canAct,
        onclick: () => act(node),
        "aria-label": `${text}: ${node.address}`,
      },
      text,
    );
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
    h(
      "p",
      {class: "buttons"},
      !node.error && !node.leads && node.voter && button("Make leader", transfer),
      !node.error && button("Take snapshot", snapshot),
      node.member && button("Remove", remove, "danger"),
    ),
  );
}

export function open(_, redraw) {
  // Terms never fall along the log: behind an entry of the newest term all are of that term.
  const log = feed(`page/log?limit=${SQUARES}`, redraw);
  const events = feed("page/events", redraw);
  return {
    title: "Cluster",
    look: moment => {
      log.look({index: moment.term});
      events.look({index: moment.events});
    },
    end: () => {
      log.end();
      events.end();
    },
    draw: (moment, canAct) => {
      const [newest] = log.data?.entries || [];
      const terms = Object.fromEntries(
        (log.data?.entries || []).map(each => [each.index, each.term]),
      );
      const termOf = index =>
        terms[index] ??
        (newest?.term === moment.term && index > newest.index ? moment.term : undefined);
      return [
        h("h2", {}, "Nodes"),
        h(
          "p",
          {class: "legend"},
          "Each square is a log entry, with the newest on the right. ",
          LEGEND.map(([state, mark, text]) => [
            h(
              "span",
              {class: "sign"},
              h(
                "span",
                {class: "entries"},
                h("span", {class: state}, mark && h("i", {class: mark})),
              ),
              text,
            ),
            " ",
          ]),
        ),
        h(
          "ul",
          {class: "nodes"},
          moment.nodes.map(node => row(node, moment, termOf, canAct)),
        ),
        h(
          "details",
          {},
          h("summary", {}, "Add a node"),
          h("p", {}, "Start the new node on its machine, with an empty data directory:"),
          command(moment.join),
          h(
            "p",
            {},
            "The node joins automatically. If you started it without --join, enter its address:",
          ),
          h(
            "form",
            {class: "send", onsubmit: add},
            h(
              "label",
              {},
              h("span", {}, "Address"),
              h("input", {
                name: "address",
                required: true,
                placeholder: "10.0.0.4:5001",
                disabled: !canAct,
              }),
            ),
            h("button", {class: "main", disabled: !canAct}, "Add"),
          ),
        ),
        h("h2", {}, "Events"),
        events.data &&
          (events.data.length
            ? h(
                "ol",
                {class: "events"},
                events.data.map(event =>
                  h(
                    "li",
                    {key: event.time + event.text, class: event.term ? termFill(event.term) : ""},
                    h("time", {}, time(event.time)),
                    h("span", {}, event.text),
                  ),
                ),
              )
            : h(
                "p",
                {class: "empty"},
                "No events yet. Elections, outages and membership changes appear here.",
              )),
      ];
    },
  };
}
