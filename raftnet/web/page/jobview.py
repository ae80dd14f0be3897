"""The data and route for the view of one job, which may be on any shard."""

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
from raftnet.web.page.messagelist import Clock, message_object, tab_of
from raftnet.web.page.queues import link_to
from raftnet.web.page.queueview import dead_queue
from raftnet.web.page.routing import page_route
from raftnet.wire.auth import Role
from raftnet.wire.reservedkeys import JobKeys

_LIMIT_S = 10.0
_HISTORY_LIMIT_S = 5.0
_RESULT_SHOWN = 10_000  # characters


async def get_job(call: Call) -> Response:
    """Return a job's message, or its stored result and record, with its parent and its steps."""
    try:
        async with asyncio.timeout(_LIMIT_S):
            return answers.document(
                await _job(call, read_id(call.names["id"].decode(errors="replace")))
            )
    except TimeoutError:
        raise Problem(
            503,
            "This job cannot be read, because the leader of its queue does not "
            "answer. Retrying automatically.",
        ) from None


async def _job(call: Call, id: int) -> Object:
    def link(name: str) -> Object:
        return link_to(to_bytes(name)) | {"shard": call.client.shard_of(name)}

    queue = call.queue
    now_ms, page = await queue.inspect(1, id=id)
    if not page and (dead := dead_queue(call, call.names["queue"], await queue.describe())):
        queue, (now_ms, page) = dead, await dead.inspect(1, id=id)
    message, now = next(iter(page), None), time.time()
    found: Details = await perform(
        call.client, lambda _: details(JobKeys(call.queue.name, id), message, now)
    )
    grant = call.service.grant
    job: Object = {
        "queue": link(call.queue.name),
        "stored_in": link(queue.name),
        "now": now,
        "message": message and message_object(without_envelope(message), Clock(now_ms)),
        "state": found.outcome.state
        if message is None
        else "dead"
        if message.origin
        else tab_of(message),
        "status": status_text(message, now_ms, found, now),
        "held": found.is_held,
        "result": excerpt(printable(found.outcome.data), _RESULT_SHOWN),
        "progress": found.progress,
        "parent": found.parent and {"queue": link(found.parent.queue), "id": found.parent.id},
        "may_write": grant is None or grant.role >= Role.WRITE,
        "omitted": found.omitted,
        "missing": found.gaps,
        "steps": [
            step
            | {
                "text": step_text(step, now),
                "children": [
                    child | ({"queue": link(child["queue"])} if "id" in child else {})
                    for child in step.get("children", ())
                ],
            }
            for step in found.steps
        ],
    }
    if message is None:
        await _add_record(call, id, job)
    return job


async def _add_record(call: Call, id: int, job: Object) -> None:
    """Add what the history knows about a job that has left its queue."""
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
        return  # the job was redriven, and has no record of its success yet
    job["record"] = record_row(record)
    job["steps"] = [
        step | {"text": step_text(step, job["now"]), "children": []} for step in step_rows(record)
    ]
    job["omitted"] = record.steps_omitted
    if is_unknown:
        job["state"] = job["record"]["outcome"]
        job["status"] = STATUS_TEXTS.get(record.outcome, "has ended")


ROUTES = (page_route("/page/queues/{queue}/jobs/{id}", get_job),)
