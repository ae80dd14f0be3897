// The Overview: the flow of work, the nodes, the shards, and the queues with the largest backlogs.

import {Flow} from "./flow.js";
import {nodeTiles} from "./nodes.js";
import {QueueTable} from "./queuetable.js";
import {shardTable} from "./shards.js";

export function open(_, redraw) {
  const flow = new Flow(redraw);
  const queues = new QueueTable({pageSize: 25, heading: "Queues"}, redraw);
  const shards = shardTable(redraw);
  return {
    title: "Overview",
    keys: queues.keys,
    look(moment) {
      flow.look(moment);
      shards.look(moment);
      queues.look(moment);
    },
    end() {
      flow.end();
      shards.end();
      queues.end();
    },
    draw: moment => [
      flow.draw(moment),
      nodeTiles(moment),
      shards.draw(moment),
      queues.draw(moment),
    ],
  };
}
