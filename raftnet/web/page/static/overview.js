// The Overview: the nodes, the shards, and the queues with the largest backlogs.

import {nodeTiles} from "./nodes.js";
import {QueueTable} from "./queuetable.js";
import {shardTable} from "./shards.js";

export function open(_, redraw) {
  const queues = new QueueTable({pageSize: 25, heading: "Queues"}, redraw);
  const shards = shardTable(redraw);
  return {
    title: "Overview",
    keys: queues.keys,
    look(moment) {
      shards.look(moment);
      queues.look(moment);
    },
    end() {
      shards.end();
      queues.end();
    },
    draw: moment => [nodeTiles(moment), shards.draw(moment), queues.draw(moment)],
  };
}
