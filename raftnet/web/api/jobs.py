"""The routes that return the state and the result of a job, and send it an event.

A *job* is the work done for one message, and has that message's id. If the message was enqueued
with `keep`, the cluster stores the job's result under a key that contains the queue's name.

`call.names` has the path parameters, and `call.given` the query parameters.
"""

from raftnet.input.jsonbounds import VALUE_LEVELS_MAX
from raftnet.input.jsontext import read_json
from raftnet.report.jsonforms import printable, text_object
from raftnet.web.api import answers
from raftnet.web.api.bodies import read_json_body
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import WAIT, read_id
from raftnet.web.api.routes import Answer, Route
from raftnet.web.api.schemas import ANY_BYTES, LINES, as_json, ref
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX

_REASON_BYTES_MAX = 4096  # in an error response; the job's key has the whole reason


async def get_job(call: Call) -> Response:
    """Return the job's result, or its state if it has none. With `wait`, first wait until the job
    has ended."""
    job_id = read_id(call.names["id"].decode(errors="replace"))
    if len(call.names["queue"]) > JOB_QUEUE_BYTES_MAX:
        raise Problem(
            404,
            f"a queue whose name has more than {JOB_QUEUE_BYTES_MAX} bytes has no "
            "stored results: check the name",
            state="unknown",
        )
    wait_s = call.given.get("wait", 0.0)
    if not wait_s:
        # This process acknowledges a dequeued message a moment later, and only that ends its job.
        # Wait for such acks, or the job would still seem pending.
        await call.service.acks.settled(shard=call.shard)
    # `data` is the result of a job that is done, or the reason why the job failed.
    state, data = await call.queue.job(job_id).outcome(wait_s)
    job = {"id": job_id, "state": state}
    if state == "done":
        if call.wants_json:
            # `stored` sends the lambda's result as JSON. It builds a large one in a thread.
            return answers.stored(lambda: job | text_object("result", data), size_bytes=len(data))
        return answers.value(data, {})
    if state == "pending":
        progress = await call.queue.job(job_id).progress()
        attempt, reason, summary = progress  # `summary` is a line for people
        headers = {}
        if summary:
            headers["Progress"] = summary.encode("ascii", "backslashreplace").decode()
        if attempt or reason:
            job["attempt"] = attempt
            job["reason"] = reason
        if progress.value is not None:  # an extra attribute: what the job's code has last reported
            job["progress"] = progress.value
        if call.wants_json:
            return answers.document(job, 202, headers)
        return answers.line(state, 202, headers)
    if state == "failed":
        reason = printable(data[:_REASON_BYTES_MAX])
        # The error's one-line text has only the start of the reason. The field `reason` has more.
        raise Problem(409, f"job {job_id} failed: {reason[:200]!r}", state=state, reason=reason)
    raise Problem(
        404,
        f"this queue has no stored result for job {job_id}: the result has expired, "
        "or the message was enqueued without ?keep=",
        state=state,
    )


async def send_event(call: Call) -> Response:
    """Send the JSON body to a job as a named event. The job's code gets it with `receive(name)`."""
    job_id = read_id(call.names["id"].decode(errors="replace"))
    if not call.request.body.strip():
        raise Problem(400, "the body is empty: send the event's value as JSON, or null")
    await read_json_body(call, _check_event)
    # Ignore any Idempotency-Key: it covers only one command, and sending an event may take several.
    # So make `call.queue` use the plain client, instead of the one that is bound to that key.
    # A retry is safe anyway, because a job refuses a second event with the same name (409).
    call.client = call.service.client
    call.has_key = False
    is_accepted = await call.queue.job(job_id).send(call.name("event"), bytes(call.request.body))
    if not is_accepted:
        raise Problem(
            409,
            f"job {job_id} does not accept the event: the job is not in this queue, "
            "already has an event with this name, or has stopped waiting for it",
        )
    return Response(204)


def _check_event(body: bytes) -> None:
    """Raise MalformedError unless the body is JSON that a workflow can receive."""
    read_json(body, levels_max=VALUE_LEVELS_MAX)


ROUTES = (
    Route(
        "GET",
        "/queues/{queue}/jobs/{id}",
        get_job,
        "get the result of a job",
        {
            200: Answer("the job is done: its result", ANY_BYTES | as_json(ref("Job"))),
            202: Answer("the job is pending", LINES | as_json(ref("Job")), ("Progress",)),
            404: "the job is unknown",
            409: "the job failed, for the reason in `reason`",
        },
        (WAIT._replace(text="maximum time to wait for the job to end"),),
    ),
    Route(
        "POST",
        "/queues/{queue}/jobs/{id}/events/{event}",
        send_event,
        "send an event to a workflow",
        {
            204: "the event is stored",
            409: "the job has ended, already has this event, or has stopped waiting for it",
        },
        body="the event's value as JSON",
        body_schema={"description": "any JSON value"},
    ),
)
