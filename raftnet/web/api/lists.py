"""Lists of operations that are done together, or not at all."""

import asyncio
from typing import Any

from raftnet.client.transactions import split_document
from raftnet.client.values.messages import Message
from raftnet.report.jsonforms import outcome_object
from raftnet.web.api import answers, cors
from raftnet.web.api.bodies import JSON_BYTES_MAX, SHORT_BYTES, read_document
from raftnet.web.api.call import Call
from raftnet.web.api.envelopes import strip_envelopes
from raftnet.web.api.routes import IDEMPOTENCY_KEY, KEY_REUSED, Answer, Route
from raftnet.web.api.schemas import as_json, listed, ref
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.kvcommands import KvItem

_ROW_BYTES = 24  # about the JSON of one message without its body


async def execute(call: Call) -> Response:
    """What client/transactions.py explains."""
    operations, when = split_document(await read_document(call))
    for place, operation in enumerate(operations if isinstance(operations, list) else (), 1):
        if isinstance(operation, dict):
            _check(call, place, operation)
    if len(call.request.body) <= SHORT_BYTES:
        outcomes = await call.client.execute(operations, when)
    else:  # the method encodes the transaction, and returns the coroutine that sends it
        outcomes = await (await asyncio.to_thread(call.client.execute, operations, when))
    for outcome in outcomes:
        strip_envelopes(_messages(outcome))
    return answers.stored(
        lambda: [outcome_object(outcome) for outcome in outcomes], sum(map(_data_bytes, outcomes))
    )


def _check(call: Call, place: int, operation: dict) -> None:
    """Raise the Problem that the operation's own route would raise."""
    if "dequeue" in operation:
        cors.check_readable(call.request)
    queue, settings = operation.get("configure"), operation.get("settings")
    if (
        queue
        and isinstance(queue, str)
        and isinstance(settings, dict)
        and queue in (settings.get("dead_letter"), settings.get("dead-letter"))
    ):
        raise Problem(
            422,
            f"operation {place}: a queue cannot send dead letters to itself: name a "
            "different queue",
        )


def _messages(outcome: Any) -> list[Message]:
    """Return the messages in the result of one operation."""
    if not isinstance(outcome, list):
        return []
    return [each for each in outcome if isinstance(each, Message)]


def _data_bytes(outcome: Any) -> int:
    """Of the value or the messages in it."""
    if isinstance(outcome, KvItem):
        return len(outcome.value)
    return sum([_ROW_BYTES + len(each.data) for each in _messages(outcome)])


ROUTES = (
    Route(
        "POST",
        "/execute",
        execute,
        "run a transaction",
        {
            200: Answer("a result for each operation", as_json(listed("Result"))),
            409: "nothing was changed, because a condition failed or an operation was refused",
            422: f"{KEY_REUSED}, or a queue would be its own dead-letter queue",
        },
        body='the operations as JSON, such as [{"enqueue": "jobs", "messages": ["x"]}]',
        body_bytes_max=JSON_BYTES_MAX,
        body_schema=ref("Execute"),
        headers=(IDEMPOTENCY_KEY,),
    ),
)
