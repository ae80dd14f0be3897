"""The new delay that the command `promote` gives to messages that are already enqueued."""

from raftnet.client.values.checks import bounded_milliseconds
from raftnet.client.values.options import Delay
from raftnet.wire.messagecommands import NewDelay


class SinceEnqueue(float):
    """Seconds that count from each message's enqueue. Only raftnet.tasks uses this."""


def new_delay(delay: Delay) -> NewDelay:
    """Convert a delay to the protocol's NewDelay. Raises MalformedError if it is invalid or too
    long.

    The delay counts from now. If it has the type SinceEnqueue, it counts from each message's
    enqueue instead.
    """
    delay_ms = bounded_milliseconds(delay, "delay", "delay_ms_max")  # the argument, and its limit
    return NewDelay(delay_ms, since_enqueue=isinstance(delay, SinceEnqueue))
