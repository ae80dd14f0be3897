"""Routes that set, remove, run and list schedules.

A *schedule* belongs to a queue, and enqueues a fixed message at each *tick*: at an interval, or by
a cron rule. `call.name` returns a path parameter, and `call.given` has the query parameters.
"""

import hashlib
import time

from raftnet.client.calls import schedules
from raftnet.client.calls.schedules import Schedule
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name, to_bytes
from raftnet.config import MachineConfig
from raftnet.input.quantities import read_time
from raftnet.report.jsonforms import enqueued_object, schedule_object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import GROUP, PRIORITY, QUEUE, TTL
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json, listed, ref
from raftnet.web.http.messages import Problem, Response


async def schedule(call: Call) -> Response:
    """Create or replace a schedule, with the request body as its message."""
    given = call.given
    if not call.has_body:
        raise Problem(
            400,
            "the request has no body: send the schedule's message as in curl -X PUT "
            "-d report (-d '' for an empty message)",
        )
    has_changed = await call.queue.schedule(
        call.name("name"),
        call.request.body,
        every_s=given.get("every"),
        cron=given.get("cron"),
        zone=given.get("zone"),
        group=given.get("group"),
        priority=given.get("priority", 0),
        ttl_s=given.get("ttl", 0.0),
    )
    if has_changed:
        return Response(201)
    return Response(204)


async def unschedule(call: Call) -> Response:
    """Remove a schedule."""
    if await call.queue.unschedule(call.name("name")):
        return Response(204)
    raise _not_found(call)


async def run_schedule(call: Call) -> Response:
    """Enqueue a schedule's message now. With `?sha256=`, do so only if it has that hash."""

    def check(message: bytes) -> None:
        expected = call.given.get("sha256")
        if expected is not None and expected != hashlib.sha256(message).hexdigest():
            raise Problem(
                409, "the schedule has a different message now, so nothing was enqueued: check it"
            )

    queue, name = queue_name(call.queue.name), call.name("name")
    now_s = int(time.time())
    message_id = await perform(call.client, lambda _: schedules.run(queue, name, now_s, check))
    if message_id is None:
        raise _not_found(call)
    if call.wants_json:
        return answers.document(enqueued_object([message_id], []), 201)
    return answers.line(str(message_id), 201)


def _not_found(call: Call) -> Problem:
    return Problem(
        404,
        f"this queue has no schedule {answers.name_text(call.names['name'])}: see GET /schedules",
    )


async def list_schedules(call: Call) -> Response:
    """List the schedules that the query selects."""
    rows = await call.client.schedules(call.given.get("queue"))
    if call.wants_json:
        return await answers.objects(rows, schedule_object)
    return await answers.table(rows, _cells)


def _cells(row: Schedule) -> list[str]:
    """Return the columns of a schedule in the text listing.

    The rule and the time zone may contain any bytes, so they are escaped like the names. `next` and
    `last` are the Unix times of the next and the previous tick, or None.
    """
    return [
        answers.name_text(to_bytes(row.queue)),
        answers.name_text(to_bytes(row.name)),
        answers.name_text(to_bytes(row.rule), safe=" /+"),
        answers.name_text(to_bytes(row.zone), safe=" /+"),
        str(row.next or "-"),
        str(row.last or "-"),
    ]


ROUTES = (
    Route(
        "PUT",
        "/queues/{queue}/schedules/{name}",
        schedule,
        "set a schedule that enqueues the body at each tick",
        {201: "the schedule was created or replaced", 204: "the same schedule already exists"},
        (
            Parameter(
                "every",
                lambda text: read_time(text, lambda _: None),
                "time between ticks, in whole seconds; required unless `cron` is given",
                {"type": "integer", "minimum": 1},
            ),
            Parameter("cron", str, "a cron rule with five fields, such as `30+2+*+*+mon-fri`"),
            Parameter("zone", str, "time zone of `cron`, such as `Europe/Berlin` (default: UTC)"),
            GROUP,
            PRIORITY,
            TTL,
        ),
        (IDEMPOTENCY_KEY,),
        "the message (any bytes); `{tick}` becomes the tick's Unix time",
        MachineConfig().schedule_message_bytes_max,
    ),
    Route(
        "DELETE",
        "/queues/{queue}/schedules/{name}",
        unschedule,
        "remove a schedule",
        {204: "success", 404: "there is no such schedule"},
        headers=(IDEMPOTENCY_KEY,),
    ),
    Route(
        "POST",
        "/queues/{queue}/schedules/{name}/run",
        run_schedule,
        "enqueue a schedule's message now, without changing its ticks",
        {
            201: Answer("the id of the new message", LINES | as_json(ref("Enqueued"))),
            404: "there is no such schedule",
            409: "the schedule's message does not match `sha256`",
        },
        (Parameter("sha256", str.lower, "enqueue only if the stored message has this hex digest"),),
        (IDEMPOTENCY_KEY,),
    ),
    Route(
        "GET",
        "/schedules",
        list_schedules,
        "list schedules, sorted by queue and name",
        {
            200: Answer(
                "one line per schedule: queue, name, rule, zone, next tick and last tick",
                LINES | as_json(listed("Schedule")),
            )
        },
        (QUEUE,),
    ),
)
