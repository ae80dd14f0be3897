// The actions of the Cluster view: change the leader, take a snapshot, and add or remove a node.

import {act} from "./acting.js";
import {isLed} from "./ask.js";
import {command} from "./command.js";
import {sure} from "./confirm.js";
import {h} from "./dom.js";
import {encode, number} from "./text.js";

// The response to a change says what has happened, which may be nothing.
const summary = text => `${text.trim()}.`;

function transfer({address}) {
  act("Make leader", "POST", `cluster/leader?to=${encode(address)}`, {done: summary});
}

function snapshot({address}) {
  act("Take snapshot", "POST", `cluster/snapshot?node=${encode(address)}`, {
    done: index => `${address} has a snapshot up to entry ${number(Number(index))}.`,
  });
}

// The request names the node's id, because another node may take over its address meanwhile.
async function remove({address, node_id}) {
  const isConfirmed = await sure({
    title: "Remove this node?",
    name: address,
    button: "Remove",
    text: "The node can rejoin only as a new, empty node. The other nodes keep all data.",
  });
  if (isConfirmed) act("Remove node", "DELETE", `cluster/members/${node_id}`, {done: summary});
}

async function add(event) {
  event.preventDefault();
  const form = event.target;
  const path = `cluster/members/${encode(form.elements.address.value.trim())}`;
  const response = await act("Add node", "PUT", path, {done: summary});
  if (response?.ok) form.reset();
}

// The leader refuses a removal that would leave no quorum.
function hasQuorumWithout(node, nodes) {
  const voters = nodes.filter(each => each !== node && each.member && each.voter);
  const running = voters.filter(each => !each.dead);
  return running.length > voters.length / 2;
}

export function nodeButtons(node, moment, canAct) {
  if (!node.member) return null;
  function button(text, perform, isPossible, kind = null) {
    const props = {
      key: text,
      class: kind,
      disabled: !canAct || !isPossible,
      onclick: () => perform(node),
      "aria-label": `${text}: ${node.address}`,
    };
    return h("button", props, text);
  }
  const hasLeader = isLed(moment);
  return h(
    "p",
    {class: "buttons"},
    !node.error && !node.leads && node.voter && button("Make leader", transfer, hasLeader),
    !node.error && button("Take snapshot", snapshot, true),
    button("Remove", remove, hasLeader && hasQuorumWithout(node, moment.nodes), "danger"),
  );
}

export function addNodeForm(moment, canAct) {
  const disabled = !canAct || !isLed(moment);
  const input = h("input", {
    name: "address",
    required: true,
    placeholder: "10.0.0.4:5001",
    disabled,
  });
  return h(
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
      h("label", {}, h("span", {}, "Address"), input),
      h("button", {class: "main", disabled}, "Add"),
    ),
  );
}
