"""The delay of a promote."""

from raftnet.client.values.checks import bounded_milliseconds
from raftnet.client.values.options import Delay
from raftnet.wire.messagecommands import NewDelay


class SinceEnqueue(float):
    """Seconds that count from each message's enqueue. Only raftnet.tasks uses this."""


def new_delay(delay: Delay) -> NewDelay:
    """Return the delay as the protocol has it. Raises RaftnetError."""
    return NewDelay(
        bounded_milliseconds(delay, "delay", "delay_ms_max"),
        since_enqueue=isinstance(delay, SinceEnqueue),
    )
