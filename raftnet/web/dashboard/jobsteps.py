"""The rows of a workflow's steps in the view of its job.

A step may wait for an *event*, or for *children*, the jobs that it has started. `call` is the HTTP
request.
"""

import asyncio

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.results import JobOutcome
from raftnet.errors import MalformedError
from raftnet.report.jobtexts import shown_state, step_text
from raftnet.report.jsonforms import Object
from raftnet.web.api.call import Call
from raftnet.web.dashboard.queues import link_to
from raftnet.wire.reservedkeys import JobKeys


def link_on_shard(call: Call, queue: str) -> Object:
    """Return a link to a queue, with the shard that has the queue."""
    return link_to(to_bytes(queue)) | {"shard": call.client.shard_of(queue)}


async def stored_step_rows(
    call: Call, job: JobKeys, steps: list[Object], now: float, is_alive: bool
) -> list[Object]:
    """Return the rows for the steps in a job's keys. Unless the job `is_alive`, its waits are over.

    A row has `takes_event` if its wait needs an event that has not been sent yet."""
    rows = [_row(call, step, now, is_alive) for step in steps]
    # A wait has no duration until it ends, or until its branch is cancelled.
    awaited = [
        row
        for row in rows
        if (row["kind"], row["state"], row["seconds"]) == ("receive", "waiting", None)
    ]
    arrivals = await asyncio.gather(*(_has_event(call, job, row["name"]) for row in awaited))
    for row, has_arrived in zip(awaited, arrivals, strict=True):
        row["takes_event"] = not has_arrived
        if has_arrived:
            row["text"] = "The event has arrived. The workflow gets it when it runs again."
    return rows


async def _has_event(call: Call, job: JobKeys, name: str) -> bool:
    try:
        key = job.event(name)
    except MalformedError:  # the row has only the start of a long name
        return False
    return await call.client.kv_get(key) is not None


def _row(call: Call, step: Object, now: float, is_alive: bool) -> Object:
    """Return a step with a text about its result or its wait, and with its listed children.
    `unlisted` is the number of further children that are not done."""
    if step["state"] == "waiting" and not is_alive:
        step = step | {"state": "unfinished"}
    children = [_child_row(call, child) for child in step.get("children", ())]
    not_done = sum(count for state, count in step.get("counts", {}).items() if state != "done")
    return step | {
        "text": step_text(step, now),
        "children": children,
        "unlisted": not_done - len(children),
    }


def _child_row(call: Call, child: Object) -> Object:
    row = dict(child)
    if "id" in child:  # a finished step no longer stores its children's ids and queues
        row["queue"] = link_on_shard(call, child["queue"])
    if shown_state(JobOutcome(child["state"], child["reason"].encode())) == "cancelled":
        row |= {"state": "cancelled", "reason": ""}
    return row
