"""The reserve for small writes, which lets workers drain a backlog that has filled the memory.

The reserve is the memory above the usage at which the leader found a voter full. Its remaining part
is measured, so it grows when anything frees memory. A queue may use the reserve only while the
queue is smaller than the remaining part. That excludes the queue with the backlog.
"""

from raftnet.machine.contents.itemmemory import PLAIN_BYTES
from raftnet.node.capacity.memorygrowth import Growth

_SMALL_BYTES = 1024  # the largest command that may use the reserve


class Reserve:
    """The leader's account of the reserve."""

    def __init__(self) -> None:
        self.free_bytes = 0  # as last measured
        self.keys_only_bytes = 0  # the last part, which enqueues must leave for locks
        self._spent_bytes = 0  # admitted, and possibly not yet measured

    def measured(self) -> None:
        """Forget half of the recent writes, because a new measurement includes them.

        The other half allows for nodes that lag.
        """
        self._spent_bytes //= 2

    def admit(self, growth: Growth) -> bool:
        """Return whether a request may use the reserve, and if so, count it."""
        # Each queue that gets messages must be smaller than the rest of the reserve.
        must_stay_free = 0
        for queue in growth.targets.values():
            queue_bytes = queue.size_bytes + queue.away_bytes + PLAIN_BYTES * queue.held()
            must_stay_free = max(must_stay_free, queue_bytes + self.keys_only_bytes)
        left_bytes = self.free_bytes - self._spent_bytes
        if growth.largest > _SMALL_BYTES or growth.bytes + must_stay_free > left_bytes:
            return False
        self._spent_bytes += growth.bytes
        return True
