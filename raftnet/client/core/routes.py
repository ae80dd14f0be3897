"""Routes: a client's map of a sharded store, and the nodes of each shard.

A client reads the map from the first node that greets it as a shard. Any number of threads use this
object. Two of them may overwrite each other's news, which only causes another MOVED.
"""

import itertools
import math
from collections.abc import Iterable, Sequence

from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire.requests import NO_CLUSTER
from raftnet.wire.shards import ShardMap, View
from raftnet.wire.slots import FIRST_SHARD, single_slot

URL_SHARDS = 3  # a URL names the nodes of at most so many shards


class Routes:
    """The shards that a client knows. `home` is the cluster of its first address."""

    def __init__(self, home: Nodes) -> None:
        self.home = home
        self.map: ShardMap | None = None
        self.is_needed = False  # whether a call may have to go elsewhere than home
        self.sharded_at = math.inf  # by `clock`: the store was sharded at this time or before
        self.unsharded_until = 0.0  # by `clock`: see aio/idempotent.py
        self.greeted: dict[str, bytes] = {}  # address -> the cluster id of the node there
        self._others: dict[bytes, Nodes] = {}  # by cluster id, which a restore changes
        self._owners: list[Nodes] = []  # by slot, up to FIRST_SHARD
        self._before_restore: set[bytes] = set()  # the cluster ids in a restored home's map
        self._turns = itertools.count()

    def attach(self) -> None:
        """Let the home's links update this map. Begin with that of another client, if the home was
        copied from its nodes, or made from its `store_endpoint`."""
        home = self.home
        if not home.endpoint.redirect:
            return
        store, home.routes = home.routes.store if home.routes else home.endpoint.store, self
        if store is not None:
            if cluster_id := _first_cluster(home.servers, store[0], {}):
                home.pin(cluster_id)
            if home.cluster_id in _cluster_ids(store[0]):
                self._use(*store)

    @property
    def store(self) -> tuple[ShardMap, float] | None:
        """The map and the time since the store was sharded, for an Endpoint."""
        return self.map and (self.map, clock() - self.sharded_at)

    # --- learning

    def learn(self, view: View) -> None:
        """Merge a shard's map into this one."""
        if view.number:
            self._use(
                view.map if self.map is None else self.map.learned(view),
                (view.now_ms - view.since_ms) / 1000,
            )

    def _use(self, shard_map: ShardMap, age_s: float) -> None:
        self.sharded_at = min(self.sharded_at, clock() - age_s)
        if shard_map == self.map:
            return
        self.map, home = shard_map, self.home
        if not home.endpoint.redirect:
            return
        shards = {number: self.nodes_of(number) for number in range(1, len(shard_map.shards) + 1)}
        self._owners = [shards[owner] for owner in (*shard_map.owners, shard_map.first)]
        self.is_needed = True
        others = {address for shard in shard_map.shards for address in shard.addresses}
        for number, (cluster_id, addresses, _) in enumerate(shard_map.shards, 1):
            if cluster_id == home.cluster_id:
                home.shard, others = number, others - set(addresses)
                home.learn(list(dict.fromkeys([*home.learned, *addresses])))
        if home.shard:
            home.forget(each for each in others if self.greeted.get(each) != home.cluster_id)

    def learn_if_related(self, view: View) -> None:
        """Merge a map from an unverified node if it lists a cluster that this client knows. The
        store id does not suffice, because a copy that was restored from backups has it too."""
        known = {self.home.cluster_id, *self._before_restore, *_cluster_ids(self.map)}
        if not view.is_restored and not known.isdisjoint(_cluster_ids(view.map)):
            self.learn(view)

    def meet(self, address: str, cluster_id: bytes, view: View) -> None:
        """Take the map of a node that has greeted. The first one also decides the home. A restored
        shard leads nowhere, because it may be a copy for a test."""
        home = self.home
        if home.cluster_id == NO_CLUSTER:
            servers = [*home.servers[:1], *home.first_resolved, *home.servers[1:]]
            first = _first_cluster(servers, view.map, {address: cluster_id})
            is_own = first in (b"", view.map.shards[view.number - 1].cluster_id)
            home.pin(cluster_id if is_own else first)
        if cluster_id != home.cluster_id:
            self.learn_if_related(view)
        elif view.is_restored:
            self._before_restore = _cluster_ids(view.map)
        else:
            self.learn(view)

    # --- looking up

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
            nodes.shard, nodes.routes = number, home.routes
            nodes = self._others.setdefault(cluster_id, nodes)
        if tuple(nodes.servers) != addresses:
            nodes.servers = list(addresses)
        return nodes

    def all_nodes(self) -> list[Nodes]:
        """Return the nodes of the home and of every other shard."""
        return [self.home, *self._others.values()]

    def owner_of(self, slot: int) -> Nodes:
        """Return the nodes of the shard that owns the slot, as far as this client knows."""
        return self._owners[slot] if self._owners and slot <= FIRST_SHARD else self.home

    def direct(self, data: bytes, start: int) -> Nodes | None:
        """Return the owner for the command at `start`, or None if the call needs a Router."""
        slot = single_slot(data, start)
        if slot is None or not self._owners:
            return None
        nodes = self._owners[slot]
        return None if nodes.is_suspect else nodes

    def number_of(self, cluster_id: bytes) -> int:
        """Return the number of the shard with this cluster id, or 0."""
        return next(
            (
                number
                for number, shard in enumerate(self.map.shards if self.map else (), 1)
                if shard.cluster_id == cluster_id
            ),
            0,
        )

    def number_at(self, address: str) -> int:
        """Return the number of the shard that is listed with this address, or 0."""
        return next(
            (
                number
                for number, shard in enumerate(self.map.shards if self.map else (), 1)
                if address in shard.addresses and not shard.is_removed
            ),
            0,
        )

    def next_informant(self, nodes: Nodes) -> str:
        """Return the address of another shard's node, a different one each time; "" if none."""
        addresses = _alternating(
            shard.addresses
            for shard in (self.map.shards if self.map else ())
            if not shard.is_removed and shard.cluster_id != nodes.cluster_id
        )
        return addresses[next(self._turns) % len(addresses)] if addresses else ""

    def url_addresses(self, members: list[str]) -> list[str]:
        """Return a URL's addresses: the `members` of one cluster, and nodes of other shards."""
        others = [
            shard.addresses
            for shard in (self.map.shards if self.map else ())
            if not shard.is_removed and set(members).isdisjoint(shard.addresses)
        ]
        return url_order([members, *others])

    def should_follow(self, error: BaseException) -> bool:
        """Return whether the error is MOVED, and this client follows moves. For a slot session it
        may be the cause of an unknown outcome."""
        return (
            self.home.endpoint.redirect
            and isinstance(error, RaftnetError)
            and any(
                isinstance(each, RefusedError) and each.code == ErrorCode.MOVED
                for each in (error, error.__cause__)
            )
        )


def url_order(shards: Sequence[Iterable[str]]) -> list[str]:
    """Return one list of servers for these shards. It begins with the first shard's first node."""
    return _alternating(shards[:URL_SHARDS])


def _cluster_ids(shard_map: ShardMap | None) -> set[bytes]:
    return {
        shard.cluster_id for shard in (shard_map.shards if shard_map else ()) if not shard.is_lost
    }


def _first_cluster(servers: list[str], shard_map: ShardMap, greeted: dict[str, bytes]) -> bytes:
    """Return the cluster id of the first server whose shard is known, or b""."""
    known = {
        address: shard.cluster_id
        for shard in shard_map.shards
        if not shard.is_removed
        for address in shard.addresses
    } | greeted
    return next((known[address] for address in servers if address in known), b"")


def _alternating(shards: Iterable[Iterable[str]]) -> list[str]:
    """Return the first address of each shard, then the second, and so on. A client that tries them
    in this order passes a shard that is down after one attempt."""
    return [address for row in itertools.zip_longest(*shards) for address in row if address]
