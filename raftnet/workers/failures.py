"""Settles a failed job whose task has an `on_failure` function.

The transaction that makes the dead letter also enqueues a *notice*: a job of a built-in task, for
which any worker calls `on_failure`. So the call survives the death of the worker and of the pool.
"""

import json
from collections.abc import Mapping
from typing import Any

from raftnet.client.calls import execute, leases, queues
from raftnet.client.calls.operation import Steps
from raftnet.client.calls.state import CallerState
from raftnet.client.core.logs import warn
from raftnet.client.values.checks import queue_name
from raftnet.client.values.endings import Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome

NOTICE = "raftnet.on_failure"  # the name of the built-in task
_NOTICE_PRIORITY = 7  # the highest


def settle_now(message: LeasedMessage, ending: Ending) -> Outcome:
    """Nack or reject a message as `settle` does, with its blocking client, and log any warning."""
    client = message.client
    outcome, warning = client._perform(settle(client._caller, message, ending))
    if warning:
        warn(warning)
    return outcome


def settle(
    caller: CallerState, message: LeasedMessage, ending: Ending
) -> Steps[tuple[Outcome, str]]:
    """Send a nack or a reject, together with a notice if the message becomes a dead letter.

    Return the outcome and a warning. The warning is empty unless the message has become a dead
    letter without a notice.
    """
    description = yield queues.describe(queue_name(message.queue), None)
    if _becomes_dead_letter(message, ending, description.settings):
        try:
            outcome = yield from _settle_with_notice(caller, message, ending)
            return outcome, ""
        except (RefusedError, MalformedError) as error:  # settle it below, without a notice
            why_no_notice = str(error)
    else:
        # Used only if the prediction was wrong, and the message becomes a dead letter after all.
        why_no_notice = "the queue's settings have changed"

    if ending.verb == "reject":
        (outcome,) = yield leases.reject([message], ending.reason)
    else:
        (outcome,) = yield leases.nack([message], ending.delay_s, ending.reason)
    if outcome != Outcome.DEAD_LETTERED:
        return outcome, ""
    warning = f"on_failure is not called for job {message.id} of {message.queue}: {why_no_notice}"
    return outcome, warning


def _becomes_dead_letter(
    message: LeasedMessage, ending: Ending, settings: Mapping[Any, Any]
) -> bool:
    """Predict from the queue's settings whether this ending makes the message a dead letter."""
    if not settings[Setting.DEAD_LETTER] and message.queue.endswith(".dead"):
        return False  # by default, a dead-letter queue has no dead-letter queue of its own
    if ending.verb == "reject":
        return True
    delivery_limit = int(settings[Setting.DELIVERY_LIMIT])  # 0 means no limit
    return 0 < delivery_limit <= message.deliveries


def _settle_with_notice(
    caller: CallerState, message: LeasedMessage, ending: Ending
) -> Steps[Outcome]:
    """Settle the message and enqueue its notice, in one transaction."""
    operations: list[dict[str, Any]] = [
        {ending.verb: message, "reason": ending.reason},
        {
            "enqueue": message.queue,
            "messages": [_encode_notice(message, ending.reason)],
            "priority": _NOTICE_PRIORITY,
        },
    ]
    (outcome,), _ = yield execute.execute(caller, operations, None)
    return outcome


def _encode_notice(message: LeasedMessage, reason: str) -> bytes:
    """Return the notice's JSON, into which the failed job's JSON is copied without parsing it:

    {"task": "raftnet.on_failure", "args": [ID, ATTEMPT, REASON], "job": THE_JOBS_JSON}
    """
    call = json.dumps({"task": NOTICE, "args": [message.id, message.deliveries, reason]})
    job = message.data.decode(json.detect_encoding(message.data), "surrogatepass")
    unclosed_call = call.removesuffix("}")
    return f'{unclosed_call}, "job": {job}}}'.encode(errors="surrogatepass")
