"""Lists of operations that are done together, or not at all."""

from typing import Any

from raftnet.client.transactions import split_document
from raftnet.client.values.messages import Message
from raftnet.report.jsonforms import outcome_object
from raftnet.web.api import answers, cors
from raftnet.web.api.bodies import JSON_BYTES_MAX, read_document
from raftnet.web.api.call import Call
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Route
from raftnet.web.api.schemas import as_json, listed, ref
from raftnet.web.http.messages import Response
from raftnet.wire.kvcommands import KvItem


async def execute(call: Call) -> Response:
    """What client/transactions.py explains."""
    operations, when = split_document(await read_document(call))
    if isinstance(operations, list) and any(
            isinstance(operation, dict) and "dequeue" in operation for operation in operations):
        cors.check_readable(call.request)
    outcomes = await call.client.execute(operations, when)
    return answers.stored(lambda: [outcome_object(outcome) for outcome in outcomes],
                          sum(map(_data_bytes, outcomes)))


def _data_bytes(outcome: Any) -> int:
    """Of the value or the messages in it."""
    if isinstance(outcome, KvItem):
        return len(outcome.value)
    if isinstance(outcome, list):
        return sum([len(each.data) for each in outcome if isinstance(each, Message)])
    return 0


ROUTES = (
    Route("POST", "/execute", execute, "run a transaction",
          {200: Answer("a result for each operation", as_json(listed("Result"))),
           409: "nothing was changed, because a condition failed or an operation was refused"},
          body='the operations as JSON, such as [{"enqueue": "jobs", "messages": ["x"]}]',
          body_bytes_max=JSON_BYTES_MAX, body_schema=ref("Execute"),
          headers=(IDEMPOTENCY_KEY,)),
)
