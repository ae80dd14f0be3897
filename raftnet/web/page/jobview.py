"""The data and route for the view of one job, which may be on any shard.

`call` is the HTTP request. A workflow is a job that runs in *steps*, and a step's *children* are
the jobs that it has started. A queue's *history* has a *record* for each finished job. `job` is the
JSON of the view, whose list `missing` tells the user what could not be read.
"""

import asyncio
import time

from raftnet.client.calls.jobdetails import Details, details
from raftnet.client.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.timelines import excerpt
from raftnet.errors import RaftnetError
from raftnet.report.finishedjobs import STATUS_TEXTS, period_text, step_rows
from raftnet.report.jobtexts import status_text, step_text
from raftnet.report.jsonforms import Object, printable
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.envelopes import without_envelope
from raftnet.web.api.parameters import read_id
from raftnet.web.http.messages import Problem, Response
from raftnet.web.page.history import find_by_id, record_row
from raftnet.web.page.messagefacts import facts_of, version_of
from raftnet.web.page.messagelist import Clock, message_object, tab_of
from raftnet.web.page.queues import link_to
from raftnet.web.page.queueview import dead_queue
from raftnet.web.page.routing import page_route
from raftnet.wire.reservedkeys import JobKeys

_LIMIT_S = 10.0
_HISTORY_LIMIT_S = 5.0
_RESULT_SHOWN = 10_000  # characters


async def get_job(call: Call) -> Response:
    """Return a job's message, or its stored result and record, with its parent and its steps."""
    try:
        async with asyncio.timeout(_LIMIT_S):
            job_id = read_id(call.names["id"].decode(errors="replace"))
            return answers.document(await _job(call, job_id))
    except TimeoutError:
        raise Problem(
            503,
            "This job cannot be read, because the leader of its queue does not "
            "answer. Retrying automatically.",
        ) from None


async def _job(call: Call, id: int) -> Object:
    """Return the data of a job's view. The job's message may be in its queue or in the dead-letter
    queue. If it is in neither, the job is looked up in the history."""
    queue = call.queue
    now_ms, page = await queue.inspect(1, id=id)
    if not page:
        dead = dead_queue(call, call.names["queue"], await queue.describe())
        if dead:
            queue = dead
            now_ms, page = await dead.inspect(1, id=id)
    message = next(iter(page), None)
    now = time.time()
    # Read what the job's keys store: its result, its progress and its steps. `perform` passes the
    # client's state to the function, which this read does not need.
    stored: Details = await perform(
        call.client, lambda _: details(JobKeys(call.queue.name, id), message, now)
    )

    if message is None:
        state = stored.outcome.state
    elif message.origin:  # only a dead letter has a queue of origin
        state = "dead"
    else:
        state = tab_of(message)  # such as "ready" or "running"
    job: Object = {
        "queue": _link(call, call.queue.name),
        "stored_in": _link(call, queue.name),
        "now": now,
        # An envelope holds the attributes that SQS stores before the body.
        "message": message and message_object(without_envelope(message), Clock(now_ms)),
        "state": state,
        "status": status_text(message, now_ms, stored, now),
        "result": excerpt(printable(stored.outcome.data), _RESULT_SHOWN),
        "progress": stored.progress,
        "parent": None,
        "omitted": stored.omitted,  # the number of finished steps that are not listed
        "missing": stored.gaps,
        "steps": [_step_row(call, step, now) for step in stored.steps],
    }
    if message:
        (facts,) = await facts_of(call, queue, [message])
        job["message"] |= facts | {"held": stored.is_held, "version": version_of(message)}
    if stored.parent:
        job["parent"] = {"queue": _link(call, stored.parent.queue), "id": stored.parent.id}
    if message is None:
        await _add_record(call, id, job)
    return job


def _link(call: Call, queue: str) -> Object:
    """Return a link to a queue, with the shard that has the queue."""
    return link_to(to_bytes(queue)) | {"shard": call.client.shard_of(queue)}


def _step_row(call: Call, step: Object, now: float) -> Object:
    """Return a workflow's step, with a text about its result or its wait, and with links to the
    queues of its children."""
    text = step_text(step, now)
    children = []
    for child in step.get("children", ()):
        if "id" in child:  # a finished step no longer stores its children's ids and queues
            child = child | {"queue": _link(call, child["queue"])}
        children.append(child)
    return step | {"text": text, "children": children}


async def _add_record(call: Call, id: int, job: Object) -> None:
    """Add to `job` the history's record of a job that has left its queue. If the record cannot be
    read, add the reason to the job's `missing`."""
    is_unknown = job["state"] == "unknown"  # it has no stored result
    try:
        async with asyncio.timeout(_HISTORY_LIMIT_S):
            found = await find_by_id(call, id)
    except TimeoutError:
        job["missing"].append("the history of finished jobs could not be searched in time")
        return
    except RaftnetError as error:
        job["missing"].append(f"the history of finished jobs cannot be read: {error}")
        return
    if not found.matches:
        if is_unknown:
            period = period_text(found.period, job["now"])
            job["missing"].append(f"it has no record either; the queue's history {period}")
        return

    record = found.matches[0].record
    if record.outcome == "failed" and job["state"] == "done":
        return  # the job has succeeded in a later retry, which has no record yet
    job["record"] = record_row(record)
    job["steps"] = [
        step | {"text": step_text(step, job["now"]), "children": []} for step in step_rows(record)
    ]
    job["omitted"] = record.steps_omitted
    if is_unknown:
        job["state"] = job["record"]["outcome"]
        job["status"] = STATUS_TEXTS.get(record.outcome, "has ended")


ROUTES = (page_route("/page/queues/{queue}/jobs/{id}", get_job),)
