// The tiles of the nodes in the Overview, and the role names and colours that other views share.

import {h} from "./dom.js";
import {count, duration, size, moment as time} from "./text.js";

const LAG_MIN = 100; // entries; a smaller lag is normal while entries are in flight
const ROLES = {
  leader: "leader without a quorum",
  foreign: "in a different cluster",
  follower: "follower",
  candidate: "candidate",
  learner: "learner",
  joining: "joining",
  founding: "forming the cluster",
  removed: "removed",
};

// The class that gives a term its colour.
export const termFill = term => (term ? `term-${term % 6}` : "");

// The class that gives a node that is down its colour, which is red only during an outage.
export const alarm = ({findings}) => (findings[0].level === "now" ? "now" : "soon");

export function role(node) {
  if (node.leads) return "leader";
  if (node.dead) return "down";
  if (node.error) return "unreachable from the web process";
  return ROLES[node.role] ?? "unknown";
}

function votes(candidate, nodes) {
  const voters = nodes.filter(node => node.voter);
  const given = voters.filter(
    voter => voter.term === candidate.term && voter.voted_for === candidate.address,
  );
  const label = `${given.length} of ${count(voters.length, "vote")}`;
  return h(
    "span",
    {class: "votes", role: "img", "aria-label": label},
    voters.map((_, at) => h("i", {class: at < given.length ? "given" : ""})),
  );
}

// Returns a text for each way in which the node differs from a healthy one.
function anomalies(node, {term}) {
  if (node.dead) return node.since ? [`unreachable since ${time(node.since)}`] : [];
  return [
    node.member && node.term !== null && node.term !== term && `term ${node.term}`,
    !node.error && node.rtt_ms >= 5 && `RTT ${duration(node.rtt_ms / 1000)}`,
    node.disk_full && "disk full",
    node.note,
  ].filter(Boolean);
}

function memoryUse({memory, memory_limit: limit}) {
  return memory && limit ? `${size(memory)} of ${size(limit)}` : "–";
}

function vitals(node) {
  const vital = (title, text, isHigh) =>
    h("div", {}, h("dt", {}, title), h("dd", {class: isHigh ? "high" : null}, text));
  const lag = node.lag === null ? "–" : count(node.lag, "entry", "entries");
  return h(
    "dl",
    {class: "vitals"},
    vital("lag", lag, node.lag >= LAG_MIN),
    vital("memory", memoryUse(node)),
    vital("free disk", size(node.disk_free)),
  );
}

function tileClasses(node, moment) {
  if (node.dead) return `dead ${alarm(moment)}`;
  return `${node.leads ? "leads" : ""} ${termFill(node.term)}`;
}

const tile = (node, moment) =>
  h(
    "li",
    {key: node.address, class: `tile ${tileClasses(node, moment)}`},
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
      !node.dead && vitals(node),
      h(
        "span",
        {class: "facts"},
        node.role === "candidate" && !node.dead && votes(node, moment.nodes),
        anomalies(node, moment).join(" · "),
      ),
    ),
  );

export function nodeTiles(moment) {
  const tiles = moment.nodes.map(node => tile(node, moment));
  return h("ul", {class: "tiles", "aria-label": "Nodes"}, tiles);
}
