"""The data and route for the view of one job, which may be on any shard.

`call` is the HTTP request. A workflow is a job that runs in *steps*, and a step's *children* are
the jobs that it has started. A queue's *history* has a *record* for each finished job. `job` is the
JSON of the view, whose list `missing` tells the user what could not be read.
"""

import asyncio
import time

from raftnet.client.internal.running import perform
from raftnet.client.values.timelines import excerpt
from raftnet.errors import RaftnetError
from raftnet.report.finishedjobs import STATUS_TEXTS, period_text, step_rows
from raftnet.report.jobtexts import shown_state, status_text, step_text
from raftnet.report.jsonforms import Object, printable
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.envelopes import without_envelope
from raftnet.web.api.parameters import read_id
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.history import find_by_id, record_row
from raftnet.web.dashboard.jobsteps import link_on_shard, stored_step_rows
from raftnet.web.dashboard.messagefacts import facts_of, version_of
from raftnet.web.dashboard.messagelist import Clock, message_object, tab_of
from raftnet.web.dashboard.queueview import dead_queue
from raftnet.web.dashboard.routing import number_up_to, page_route
from raftnet.web.dashboard.tasks import figures_of_shard
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity.history.search import Period
from raftnet.workers.activity.jobdetails import STEPS_MAX, Details, Extent, details

_LIMIT_S = 10.0
_HISTORY_LIMIT_S = 5.0
_MORE_MAX = 10**9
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
    keys = JobKeys(call.queue.name, id)
    extent = Extent(STEPS_MAX + call.given.get("steps", 0), call.given.get("children", 0))
    stored: Details = await perform(
        call.client, lambda _: details(keys, message, now, extent=extent)
    )

    if message is None:
        state = shown_state(stored.outcome)
    elif message.origin:  # only a dead letter has a queue of origin
        state = "dead"
    else:
        state = tab_of(message)  # such as "ready" or "running"
    result = ""
    if state != "cancelled":
        result = excerpt(printable(stored.outcome.data), _RESULT_SHOWN)
    is_alive = message is not None and state != "dead"
    job: Object = {
        "queue": link_on_shard(call, call.queue.name),
        "stored_in": link_on_shard(call, queue.name),
        "now": now,
        # An envelope holds the attributes that SQS stores before the body.
        "message": message and message_object(without_envelope(message), Clock(now_ms)),
        "state": state,
        "status": status_text(message, now_ms, stored, now),
        "result": result,
        "progress": stored.progress,
        "parent": None,
        "omitted": stored.omitted,  # the number of finished steps that are not listed
        "missing": stored.gaps,
        "steps": await stored_step_rows(call, keys, stored.steps, now, is_alive),
    }
    if message:
        (facts,) = await facts_of(call, queue, [message])
        job["message"] |= facts | {"held": stored.is_held, "version": version_of(message)}
    if stored.parent:
        job["parent"] = {"queue": link_on_shard(call, stored.parent.queue), "id": stored.parent.id}
    if message is None:
        await _add_record(call, id, job)
    return job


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
            job["missing"].append(await _why_no_record(call, found.period, job["now"]))
        return

    record = found.matches[0].record
    if record.outcome == "failed" and job["state"] in ("done", "cancelled"):
        return  # the job was redriven, and has no record of its later end
    job["record"] = record_row(record)
    job["steps"] = [
        step | {"text": step_text(step, job["now"]), "children": []} for step in step_rows(record)
    ]
    job["omitted"] = record.steps_omitted
    if is_unknown:
        job["state"] = job["record"]["outcome"]
        job["status"] = STATUS_TEXTS.get(record.outcome, "has ended")


async def _why_no_record(call: Call, period: Period | None, now: float) -> str:
    if period is None:
        figures = await figures_of_shard(call, call.shard)
        if call.queue.name in figures.celery_queues():
            return "Celery keeps the outcomes of its tasks in its result backend"
    return f"it has no record either; the queue's history {period_text(period, now)}"


ROUTES = (
    page_route(
        "/page/queues/{queue}/jobs/{id}",
        get_job,
        Parameter("steps", number_up_to(_MORE_MAX), "number of further steps to list"),
        Parameter("children", number_up_to(_MORE_MAX), "number of further children of each step"),
    ),
)
