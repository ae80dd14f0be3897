// The table of a sharded store. Each shard has its own dashboard, chosen by ?shard=N.

import {h} from "./dom.js";
import {feed} from "./ask.js";
import {number} from "./text.js";

const row = (shard, shown) =>
  h(
    "tr",
    {key: shard.number},
    h(
      "th",
      {scope: "row"},
      h(
        "a",
        {href: `?shard=${shard.number}#/`, "aria-current": shard.number === shown ? "true" : null},
        `Shard ${shard.number}`,
      ),
      shard.number === shown && " (shown)",
    ),
    h("td", {}, number(shard.slots)),
    h("td", {}, number(shard.moving)),
    h("td", {}, shard.leader || h("span", {class: "error"}, "none")),
    h("td", {}, shard.addresses.join(", ")),
  );

// The headline covers only the shard that is shown.
function failing(tasks, shown) {
  const numbers = new Set(tasks.filter(each => each.failing).map(each => each.queue.shard));
  numbers.delete(shown);
  const text = `Tasks are failing on shard ${[...numbers].join(" and ")}.`;
  return numbers.size > 0 && h("p", {class: "sentence soon"}, h("a", {href: "#/tasks"}, text));
}

// Asks for nothing unless the cluster is a shard.
export function shardTable(redraw) {
  let shards = null,
    tasks = null;
  return {
    look(moment) {
      if (moment.shard && shards) shards.again();
      else if (moment.shard) shards = feed("shards", redraw);
      if (moment.shard) tasks ??= feed("page/tasks?find=", redraw);
      if (tasks && !tasks.isBusy()) tasks.again();
    },
    end: () => [shards, tasks].forEach(part => part?.end()),
    draw: moment =>
      shards?.data &&
      h(
        "section",
        {class: "shards wide", "aria-label": "Shards"},
        h("h2", {}, "Shards"),
        failing(tasks.data?.tasks ?? [], moment.shard),
        h(
          "table",
          {class: "plain"},
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              ["Shard", "Slots", "Moving", "Leader", "Nodes"].map(title =>
                h("th", {scope: "col"}, title),
              ),
            ),
          ),
          h(
            "tbody",
            {},
            shards.data.shards.map(shard => row(shard, moment.shard)),
          ),
        ),
      ),
  };
}
