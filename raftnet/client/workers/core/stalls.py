"""Stalls: finds the queues whose shard does not answer, so that they cannot fill a pool.

A queue is stalled if its requests occupy slots, and none was answered between two checks. The other
queues may then use those slots, and the queue gets no further lease until it answers. So it never
holds more than the pool's capacity. The other queues of the same shard count as stalled as soon as
they are asked, until one of them answers; else each would stop the pool in turn.
"""

from collections.abc import Hashable, Iterable

from raftnet.client.workers.core.jobs import Shards

CHECK_S = 0.25
_UNSHARDED_S = 2.0          # the cluster may become a shard


class Stalls:
    """The stalled queues. An unsharded pool has none."""

    def __init__(self, shards: Shards) -> None:
        self.stalled: dict[str, bool] = {}          # False: only because of its shard
        self.wake_at = 0.0
        self._shards = shards
        self._quiet: set[str] = set()               # were busy at the last check; no reply since
        self._doubted: set[Hashable] = set()

    def check(self, busy: Iterable[str], now: float) -> None:
        """Find the queues that have stalled. The requests of the `busy` ones occupy slots."""
        self.wake_at = now + (CHECK_S if self._shards.is_sharded else _UNSHARDED_S)
        if self._shards.is_sharded:
            found = self._quiet - self.stalled.keys()
            self.stalled |= dict.fromkeys(found, True)
            self._doubted.update(map(self._shards.shard_of, found))
            self._quiet.update(busy)

    def expect(self, queue: str) -> bool:
        """Count a queue that is about to be asked as stalled, if its shard is in doubt."""
        if is_doubted := self._shards.shard_of(queue) in self._doubted:
            self.stalled[queue] = False
            self._quiet.add(queue)
        return is_doubted

    def answered(self, queue: str) -> None:
        """Note a reply about this queue."""
        if self._quiet:
            self._quiet.discard(queue)
            self.stalled.pop(queue, None)
            if self._doubted:
                self._doubted.discard(self._shards.shard_of(queue))
