"""POST /execute: runs a transaction, a list of operations that are done together or not at all.

An *operation* is a JSON object such as {"dequeue": "jobs"}. Its *outcome* is its result, for
example a list of messages or a key's value.
"""

from collections.abc import Awaitable
from functools import partial
from typing import Any

from raftnet.client.transactions import json_object, split_document
from raftnet.client.values.messages import Message
from raftnet.input.jsonbounds import TooManyValuesError
from raftnet.input.jsontext import read_json
from raftnet.report.jsonforms import outcome_object
from raftnet.web.api import answers, cors
from raftnet.web.api.bodies import JSON_BYTES_MAX, read_json_body
from raftnet.web.api.call import Call
from raftnet.web.api.envelopes import strip_envelopes
from raftnet.web.api.routes import IDEMPOTENCY_KEY, KEY_REUSED, Answer, Route
from raftnet.web.api.schemas import as_json, listed, ref
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.kvcommands import KvItem

VALUES_MAX = 1_100_000  # more than fit into a request to the cluster, where each takes two bytes
_ROW_BYTES = 24  # about the JSON of one message without its body


async def execute(call: Call) -> Response:
    """Run the transaction in the JSON body, and return a result for each operation.
    client/transactions.py defines the format."""
    sending = await read_json_body(call, partial(_encode_transaction, call))
    outcomes = await sending
    for outcome in outcomes:
        strip_envelopes(_messages(outcome))  # removes the attributes that SQS stores with a body
    size_bytes = sum(map(_data_bytes, outcomes))
    # `answers.stored` sends the lambda's result as JSON. It builds a large one in a thread.
    return answers.stored(lambda: [outcome_object(outcome) for outcome in outcomes], size_bytes)


def _encode_transaction(call: Call, body: bytes) -> Awaitable[list]:
    """Check and encode the transaction in a body. Awaiting the result sends it."""
    try:
        document = read_json(body, json_object, values_max=VALUES_MAX)
    except TooManyValuesError as error:
        raise Problem(413, f"the JSON {error}: split it into several requests") from None
    operations, conditions = split_document(document)
    if isinstance(operations, list):  # `call.client.execute` reports parts of the wrong type
        for number, operation in enumerate(operations, start=1):
            if isinstance(operation, dict):
                _check_operation(call, number, operation)
    return call.client.execute(operations, conditions)


def _check_operation(call: Call, number: int, operation: dict) -> None:
    """Apply the checks that the operation would get as a separate HTTP request. Raises Problem.

    A dequeue is refused if a web page sent it in "no-cors" mode: the page could not read the
    response, so the messages would be lost. A configure is refused if it makes a queue its own
    dead-letter queue. `number` is the operation's position, counted from 1.
    """
    if "dequeue" in operation:
        cors.check_readable(call.request)
    queue = operation.get("configure")
    settings = operation.get("settings")
    is_configure = queue and isinstance(queue, str)
    if not is_configure or not isinstance(settings, dict):
        return
    if queue in (settings.get("dead_letter"), settings.get("dead-letter")):
        raise Problem(
            422,
            f"operation {number}: a queue cannot send dead letters to itself: name a "
            "different queue",
        )


def _messages(outcome: Any) -> list[Message]:
    """Return the messages in the result of one operation."""
    if not isinstance(outcome, list):
        return []
    return [item for item in outcome if isinstance(item, Message)]


def _data_bytes(outcome: Any) -> int:
    """Return the approximate size of the value or the messages in the result of one operation."""
    if isinstance(outcome, KvItem):  # the result of reading a key
        return len(outcome.value)
    return sum([_ROW_BYTES + len(message.data) for message in _messages(outcome)])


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
