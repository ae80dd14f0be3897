"""ExpirySeries: a node's record of the messages that a queue has lost (queuelosses.py)."""

from dataclasses import dataclass


@dataclass(slots=True)
class ExpirySeries:
    """A series of messages that expired in one queue, with no acknowledgement between them. Times
    are cluster time."""

    done: int  # Queue.done during the series; the series ends when that count changes
    first_ms: int
    last_ms: int
    count: int = 0
    longest_gap_ms: int = 0  # between two expiries
    was_served: bool = False  # the queue had a consumer and was not paused at the last expiry

    def add(self, now_ms: int, is_served: bool) -> None:
        """Count one more expiry. `is_served` says that the queue now has a consumer and is not
        paused. Only the value for the latest expiry is kept."""
        self.count += 1
        self.longest_gap_ms = max(self.longest_gap_ms, now_ms - self.last_ms)
        self.last_ms = now_ms
        self.was_served = is_served
