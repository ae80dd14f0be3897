// The table of a sharded store. Each shard has its own dashboard, chosen by ?shard=N.

import {feed} from "./ask.js";
import {h} from "./dom.js";
import {number} from "./text.js";

function leader(shard, isKnown) {
  if (!isKnown) return "unknown";
  return shard.leader || h("span", {class: "error"}, "none responds");
}

// `isKnown` is false if the row is left over from before a failed request.
const row = (shard, shown, isKnown) =>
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
    h("td", {}, leader(shard, isKnown)),
    h("td", {}, number(shard.slots)),
    h("td", {}, isKnown && shard.leader ? number(shard.moving) : "–"),
    h("td", {}, shard.addresses.join(", ")),
  );

// Asks for nothing unless the cluster is a shard.
export function shardTable(redraw) {
  let shards = null;
  return {
    look(moment) {
      if (!moment.shard) return;
      shards ??= feed("shards", redraw);
      // A shard that is down delays the answer, which a further request would discard.
      if (!shards.isBusy()) shards.again();
    },
    end: () => shards?.end(),
    draw: moment =>
      shards?.data &&
      h(
        "section",
        {class: "shards wide", "aria-label": "Shards"},
        h("h2", {}, "Shards"),
        shards.error && h("p", {class: "error"}, shards.error),
        h(
          "table",
          {class: "plain"},
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              ["Shard", "Leader", "Slots", "Moving", "Nodes"].map(title =>
                h("th", {scope: "col"}, title),
              ),
            ),
          ),
          h(
            "tbody",
            {},
            shards.data.shards.map(shard => row(shard, moment.shard, !shards.error)),
          ),
        ),
      ),
  };
}
