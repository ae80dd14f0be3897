// The table of a sharded store. Each shard has its own dashboard, chosen by ?shard=N.

import {feed} from "./ask.js";
import {h} from "./dom.js";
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

// Asks for nothing unless the cluster is a shard.
export function shardTable(redraw) {
  let shards = null;
  return {
    look(moment) {
      if (moment.shard && shards) shards.again();
      else if (moment.shard) shards = feed("shards", redraw);
    },
    end: () => shards?.end(),
    draw: moment =>
      shards?.data &&
      h(
        "section",
        {class: "shards wide", "aria-label": "Shards"},
        h("h2", {}, "Shards"),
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
