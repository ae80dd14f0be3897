"""Routes: a client's map of a sharded store, and the nodes of each shard.

A client has no map until it first gets MOVED. Any number of threads use this object. Two of them
may overwrite each other's news, which only causes another MOVED.
"""

import math

from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire.shards import ShardMap, View
from raftnet.wire.slots import FIRST_SHARD


class Routes:
    """The shards that a client knows. `home` is the cluster that it was given."""

    def __init__(self, home: Nodes) -> None:
        self.home = home
        self.map: ShardMap | None = None
        self.is_needed = False          # whether a call may have to go elsewhere than home
        self.sharded_at = math.inf      # by `clock`: the store was sharded at this time or before
        self.unsharded_until = 0.0      # by `clock`: see aio/idempotent.py
        self._others: dict[bytes, Nodes] = {}       # by cluster id, which a restore changes

    def learn(self, view: View) -> None:
        """Merge a shard's map into this one."""
        if view.number:
            self.map = view.map if self.map is None else self.map.merged(view.map)
            self.sharded_at = min(self.sharded_at, clock() - (view.now_ms - view.since_ms) / 1000)
            self.is_needed = self.home.endpoint.redirect

    def nodes_of(self, number: int) -> Nodes:
        """Return the nodes of a shard; those of the home if the map has no such shard."""
        home = self.home
        if self.map is None or not 1 <= number <= len(self.map.shards):
            return home
        cluster_id, addresses, _ = self.map.shards[number - 1]
        if cluster_id == home.cluster_id:
            return home
        nodes = self._others.get(cluster_id)
        if nodes is None:
            nodes = home.of_other_cluster(addresses)
            nodes.pin(cluster_id)
            nodes.shard = number
            nodes = self._others.setdefault(cluster_id, nodes)
        if tuple(nodes.servers) != addresses:
            nodes.servers = list(addresses)
        return nodes

    def owner_of(self, slot: int) -> Nodes:
        """Return the nodes of the shard that owns the slot, as far as this client knows."""
        if self.map is None or not self.is_needed or slot > FIRST_SHARD:
            return self.home
        return self.nodes_of(self.map.owner_of(slot))

    def should_follow(self, error: BaseException) -> bool:
        """Return whether the error is MOVED, and this client follows moves. For a slot session it
        may be the cause of an unknown outcome."""
        return self.home.endpoint.redirect and isinstance(error, RaftnetError) and any(
            isinstance(each, RefusedError) and each.code == ErrorCode.MOVED
            for each in (error, error.__cause__))
