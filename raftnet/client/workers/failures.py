"""Settles a failed job whose task has an `on_failure` function.

The transaction that makes the dead letter also enqueues a notice, for which any worker calls the
function. So the call survives the death of the worker and of the pool.
"""

import json

from raftnet.client.calls import execute, leases, queues
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Steps
from raftnet.client.core.logs import warn
from raftnet.client.values.checks import queue_name
from raftnet.client.values.endings import Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome

NOTICE = "raftnet.on_failure"       # the name of a built-in task


def _notice(message: LeasedMessage, reason: str) -> bytes:
    start = json.dumps({"task": NOTICE, "args": [message.id, message.deliveries, reason]})
    job = message.data.decode(json.detect_encoding(message.data), "surrogatepass")
    return f'{start[:-1]}, "job": {job}}}'.encode(errors="surrogatepass")


def settle(caller: CallerState, message: LeasedMessage,
           ending: Ending) -> Steps[tuple[Outcome, str]]:
    """Send a nack or a reject. Returns the outcome, and a warning if the notice was refused."""
    found = yield from queues.describe(caller, queue_name(message.queue), None)
    problem = "the queue's settings have changed"
    if (found.settings[Setting.DEAD_LETTER] or not message.queue.endswith(".dead")) and (
            ending.verb == "reject"
            or 0 < int(found.settings[Setting.DELIVERY_LIMIT]) <= message.deliveries):
        try:
            (outcome,), _ = yield from execute.execute(caller, [
                {ending.verb: message, "reason": ending.reason},
                {"enqueue": message.queue, "messages": [_notice(message, ending.reason)],
                 "priority": 7}], None)
            return outcome, ""
        except (RefusedError, MalformedError) as error:
            problem = str(error)
    if ending.verb == "reject":
        (outcome,) = yield from leases.reject([message], ending.reason)
    else:
        (outcome,) = yield leases.nack([message], ending.delay_s, ending.reason)
    return outcome, (f"on_failure is not called for job {message.id} of {message.queue}: {problem}"
                     if outcome == Outcome.DEAD_LETTERED else "")


def settle_now(message: LeasedMessage, ending: Ending) -> Outcome:
    """`settle` with the message's own blocking client."""
    outcome, warning = message.client._perform(settle(message.client._caller, message, ending))
    if warning:
        warn(warning)
    return outcome
