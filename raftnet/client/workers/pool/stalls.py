"""Stalls: finds the queues whose shard does not answer, so that they cannot fill a pool.

A queue is stalled if its requests take up room, and none was answered between two checks. That room
is then lent to the other queues, and the queue gets no further lease until it answers. So it never
holds more than the pool's capacity. Stalls are found by queue, because a queue that is moving can
be unavailable on a healthy shard. The other queues of the same shard count as stalled as soon as
they are asked, until one of them answers; else each would stop the pool in turn.

An unsharded pool has no stalled queues.
"""

from raftnet.client.core.nodes import Nodes
from raftnet.client.workers.pool.cluster import Cluster

CHECK_S = 0.25
_UNSHARDED_S = 2.0          # the cluster may become a shard


class Stalls:
    """The room that each queue's unanswered requests take up. The caller keeps `reserved` and
    `settling` current, and calls `answered` for each reply while `quiet` is not empty."""

    def __init__(self, cluster: Cluster, queues: list[str]) -> None:
        self.reserved = dict.fromkeys(queues, 0)    # by leases that do not wait, and by releases
        self.settling = dict.fromkeys(queues, 0)    # by finished jobs
        self.quiet: set[str] = set()                # took up room at the last check; no reply since
        self.stalled: dict[str, bool] = {}          # False: only because of its shard
        self._cluster = cluster
        self._doubted: set[Nodes] = set()

    @property
    def every_s(self) -> float:
        """The time between two checks."""
        return CHECK_S if self._cluster.is_sharded else _UNSHARDED_S

    def check(self) -> None:
        """Find the queues that have stalled since the last check."""
        if not self._cluster.is_sharded:
            return
        found = self.quiet - self.stalled.keys()
        self.stalled |= dict.fromkeys(found, True)
        self._doubted.update(map(self._cluster.shard_of, found))
        self.quiet |= {queue for queue, count in self.reserved.items()
                       if count or self.settling[queue]}

    def expect(self, queue: str) -> bool:
        """Count a queue that is about to be asked as stalled, if its shard is in doubt."""
        if is_doubted := self._cluster.shard_of(queue) in self._doubted:
            self.stalled[queue] = False
            self.quiet.add(queue)
        return is_doubted

    def answered(self, queue: str) -> None:
        """Note a reply about this queue."""
        self.quiet.discard(queue)
        self.stalled.pop(queue, None)
        if self._doubted:
            self._doubted.discard(self._cluster.shard_of(queue))

    def lent(self) -> tuple[int, int]:
        """Return the room that the stalled queues have reserved, and that of their jobs."""
        return (sum(map(self.reserved.__getitem__, self.stalled)),
                sum(map(self.settling.__getitem__, self.stalled)))
