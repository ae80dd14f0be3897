// The queues that the search of the Tasks view covers, on all shards.

import {get} from "./ask.js";
import {QUEUES} from "./finder.js";
import {withCursor} from "./pages.js";

// Returns a page of a shard's queues, and the cursor `more`. An unsharded cluster is shard 0.
async function listQueues(shard, order, after) {
  const url = `page/queues?order=${order}${shard ? `&shard=${shard}` : ""}`;
  const {queues, more} = await get(withCursor(url, after));
  return {queues: queues.map(({name, path, celery}) => ({name, path, celery, shard})), more};
}

// These go by name, because an order by length changes between two pages.
function offerFurtherQueues(run, shard, after) {
  run.offerMore(QUEUES, `The further queues${shard ? ` of shard ${shard}` : ""} were`, async () => {
    let page = {queues: [], more: after};
    do page = await listQueues(shard, "name", page.more);
    while (page.more && page.queues.every(queue => run.covers(queue)));
    await run.searchIn(page.queues);
    if (page.more) offerFurtherQueues(run, shard, page.more);
  });
}

// Returns the queues that pools serve, followed by the longest ones. Offers the others to the Run.
export async function queuesToSearch(run) {
  const served = await get("page/tasks?find=");
  const longest = served.shards.map(shard =>
    run.attempt(`The queues${shard ? ` of shard ${shard}` : ""} were`, async () => {
      const {queues, more} = await listQueues(shard, "ready");
      if (more) offerFurtherQueues(run, shard);
      return queues;
    }),
  );
  return [...served.queues, ...(await Promise.all(longest)).filter(Boolean).flat()];
}
