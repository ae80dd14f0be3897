"""The reserve for small writes, which lets workers drain a backlog that has filled the memory.

When the leader finds a voter's memory full, it still lets small writes use a few percent more: the
*reserve*. How much of it is left is measured, so that amount grows when anything frees memory. A
queue may use the reserve only while the queue is smaller than that amount. This keeps out the queue
with the backlog.
"""

from raftnet.machine.contents.itemmemory import PLAIN_BYTES
from raftnet.node.capacity.memorygrowth import Growth

_SMALL_BYTES = 1024  # the largest command that may use the reserve


class Reserve:
    """The leader's account of the reserve."""

    def __init__(self) -> None:
        self.free_bytes = 0  # as last measured
        self.keys_only_bytes = 0  # the last part, which enqueues must leave for locks
        self._unmeasured_bytes = 0  # admitted, and possibly not yet measured

    def measured(self) -> None:
        """Note a new measurement: halve the bytes that count as admitted but not measured.

        They do not fall to 0, because nodes that lag have not applied all admitted writes yet.
        """
        self._unmeasured_bytes //= 2

    def admit(self, growth: Growth) -> bool:
        """Return whether the request with this estimate may use the reserve. If so, count it."""
        # After this request, the free reserve must still be as large as each queue that gets
        # messages. An enqueue must also leave `keys_only_bytes`, which are kept for locks.
        must_stay_free = 0
        for queue in growth.targets.values():
            # The bodies of the ready messages and of all others, and the overhead of each message.
            queue_bytes = queue.size_bytes + queue.away_bytes + PLAIN_BYTES * queue.held()
            must_stay_free = max(must_stay_free, queue_bytes + self.keys_only_bytes)
        left_bytes = self.free_bytes - self._unmeasured_bytes
        # `growth.largest` is the size of the request's largest command that adds data.
        if growth.largest > _SMALL_BYTES or growth.bytes + must_stay_free > left_bytes:
            return False
        self._unmeasured_bytes += growth.bytes
        return True
