"""Stalls: finds the queues whose shard does not answer, so that they cannot fill a pool.

A queue is *stalled* if its requests occupy slots, and none of them was answered between two checks.
The other queues may then use those slots. The stalled queue gets no further lease until it answers,
so it never holds more than the pool's capacity.

The shard of a stalled queue is *doubted* until one of its queues answers. The other queues of a
doubted shard count as stalled as soon as they get a lease. Otherwise each of them would stop the
pool in turn.
"""

from collections.abc import Hashable, Iterable

from raftnet.workers.core.jobs import Shards

CHECK_S = 0.25  # the time between two checks
_UNSHARDED_S = 2.0  # the same without shards, in case the cluster becomes a shard


class Stalls:
    """The stalled queues of a pool. Without shards, no queue is ever stalled."""

    def __init__(self, shards: Shards) -> None:
        # The keys are the stalled queues. A value is True if a check has found the queue stalled,
        # and False if the queue only counts as stalled because its shard is doubted.
        self.stalled: dict[str, bool] = {}
        self.wake_at = 0.0  # when `check` is due
        self._shards = shards
        # The stalled queues, and the queues that were busy at the last check without a reply since.
        self._unanswered: set[str] = set()
        self._doubted_shards: set[Hashable] = set()

    def check(self, busy_queues: Iterable[str], now: float) -> None:
        """Mark the queues as stalled that have not answered since the last check.

        `busy_queues` are the queues whose requests occupy slots. They must answer before the next
        check.
        """
        if not self._shards.is_sharded:
            self.wake_at = now + _UNSHARDED_S
            return
        self.wake_at = now + CHECK_S
        for queue in self._unanswered:
            if queue not in self.stalled:
                self.stalled[queue] = True
                self._doubted_shards.add(self._shards.shard_of(queue))
        self._unanswered.update(busy_queues)

    def stall_if_doubted(self, queue: str) -> bool:
        """Count a queue as stalled if its shard is doubted, and return whether it is."""
        if self._shards.shard_of(queue) not in self._doubted_shards:
            return False
        self.stalled[queue] = False
        self._unanswered.add(queue)
        return True

    def answered(self, queue: str) -> None:
        """Note a reply about this queue, which ends its stall and the doubt about its shard."""
        if not self._unanswered:  # for speed, because this runs for every job
            return
        self._unanswered.discard(queue)
        self.stalled.pop(queue, None)
        if self._doubted_shards:
            self._doubted_shards.discard(self._shards.shard_of(queue))
