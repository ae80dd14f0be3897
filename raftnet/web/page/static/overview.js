// Is all well, who leads, and where does work pile up?

import {command} from "./ask.js";
import {h} from "./dom.js";
import {QueueTable} from "./queuetable.js";
import {shardTable} from "./shards.js";
import {clock, count, duration, number, moment as time} from "./text.js";

export const termFill = term => (term ? `term-${term % 6}` : "");

// --- the sentence

// What to do: texts, some with a command to copy.
const steps = finding =>
  finding.steps.map(([text, typed]) => [text && h("p", {}, text), typed && command(typed)]);

const headline = ({link, headline}) => (link ? h("a", {href: link}, headline) : headline);

// The queues of a note that applies to several.
const named = ({queues, more}) =>
  queues &&
  h(
    "p",
    {class: "named"},
    queues.map(({name, link, fact}) => [
      h("span", {key: link}, h("a", {href: link}, h("bdi", {}, name)), ` ${fact}`),
      " ",
    ]),
    more > 0 && h("span", {}, `and ${number(more)} more`),
  );

export function sentence({findings, news}) {
  const [first, ...others] = findings;
  return h(
    "section",
    {class: `sentence ${first.level}`, "aria-label": "Cluster status"},
    h("h1", {}, headline(first)),
    steps(first),
    named(first),
    news && h("p", {}, `${clock(news.time)}: ${news.text}.`),
    others.length > 0 &&
      h(
        "ul",
        {class: "findings"},
        others.map(finding =>
          h(
            "li",
            {
              key: finding.kind + finding.headline,
              class: `${finding.level} ${finding.link ? "note" : ""}`,
            },
            h("b", {}, headline(finding)),
            steps(finding),
            named(finding),
          ),
        ),
      ),
  );
}

// The colour of a node that is down: red only during an outage.
export const alarm = ({findings}) => (findings[0].level === "now" ? "now" : "soon");

// --- the nodes

const MANY = 100; // entries that a node is behind; fewer are on their way

function votes(node, nodes) {
  const voters = nodes.filter(each => each.voter);
  const given = voters.filter(each => each.term === node.term && each.voted_for === node.address);
  return h(
    "span",
    {
      class: "votes",
      role: "img",
      "aria-label": `${given.length} of ${count(voters.length, "vote")}`,
    },
    voters.map((_, at) => h("i", {class: at < given.length ? "given" : ""})),
  );
}

// What differs from a healthy node, in words.
function facts(node, {term}) {
  if (node.dead) return node.since ? [`unreachable since ${time(node.since)}`] : [];
  return [
    node.term !== term && `term ${node.term}`,
    node.lag >= MANY && !node.leads && `${number(node.lag)} entries behind`,
    node.rtt_ms >= 5 && `RTT ${duration(node.rtt_ms / 1000)}`,
    node.disk_full && "disk full",
    node.note,
  ].filter(Boolean);
}

export const role = node =>
  node.leads
    ? "leader"
    : node.dead
      ? "down"
      : node.error
        ? "unreachable from the web process"
        : {
            follower: "follower",
            candidate: "candidate",
            learner: "learner",
            joining: "joining",
            founding: "forming the cluster",
            removed: "removed",
          }[node.role] || "unknown";

function tile(node, moment) {
  const kind = node.dead ? `dead ${alarm(moment)}` : node.leads ? "leads" : "";
  return h(
    "li",
    {key: node.address, class: `tile ${kind} ${node.dead ? "" : termFill(node.term)}`},
    h(
      "a",
      {href: "#/cluster"},
      h(
        "span",
        {class: "head"},
        h("b", {}, node.address),
        " ",
        h("span", {class: "role"}, node.leads ? `leader, term ${node.term}` : role(node)),
      ),
      h(
        "span",
        {class: "facts"},
        node.role === "candidate" && !node.dead && votes(node, moment.nodes),
        facts(node, moment).join(" · "),
      ),
    ),
  );
}

const tiles = moment =>
  h(
    "ul",
    {class: "tiles", "aria-label": "Nodes"},
    moment.nodes.map(node => tile(node, moment)),
  );

export function open(_, redraw) {
  const table = new QueueTable({pageSize: 25, heading: "Queues"}, redraw);
  const shards = shardTable(redraw);
  return {
    title: "Overview",
    look: moment => [shards, table].forEach(part => part.look(moment)),
    end: () => [shards, table].forEach(part => part.end()),
    keys: table.keys,
    draw: moment => [tiles(moment), shards.draw(moment), table.draw(moment)],
  };
}
