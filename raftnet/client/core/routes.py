"""Routes: a client's map of a sharded store, and the nodes of each shard.

A *store* consists of several clusters, its *shards*, which are numbered from 1. Every queue or key
name belongs to a *slot*, and the *map* lists the shards and the owner of each slot. A *view* is one
shard's copy of the map, with that shard's number (0 for an unsharded cluster) and state. A shard is
*lost* if an operator has given it up. The client's *home* is the cluster of its first address.

A node's first reply on a connection, its *greeting*, says whether it belongs to a shard. The client
reads the map from the first node that does. Any number of threads use this object. Two of them may
overwrite each other's updates. A request then goes to the wrong shard, which answers MOVED.
"""

import itertools
import math
from collections.abc import Iterable, Sequence

from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire.requests import NO_CLUSTER
from raftnet.wire.shards import ShardMap, View
from raftnet.wire.slots import EVERY_SLOT, single_slot

URL_SHARDS = 3  # a URL names the nodes of at most so many shards


class Routes:
    """The shards that a client knows. `home` is the cluster of its first address."""

    def __init__(self, home: Nodes) -> None:
        self.home = home
        self.map: ShardMap | None = None
        self.is_needed = False  # whether the store is sharded, so that calls need routing
        self.sharded_at = math.inf  # by `clock`: the store was sharded at this time or before
        # By `clock`: until when an idempotent command may assume that there are no shards.
        self.unsharded_until = 0.0
        self.greeted: dict[str, bytes] = {}  # address -> the cluster id of the node there
        self._others: dict[bytes, Nodes] = {}  # by cluster id, which a restore changes
        # The shard of each slot. One further item is the shard that keeps the tokens.
        self._owners: list[Nodes] = []
        # If the home was restored from a backup, its map is not used. The cluster ids in that map
        # are kept here, to recognize the other shards of the store.
        self._ids_in_restored_map: set[bytes] = set()
        self._map_source_counter = itertools.count()  # cycles through the nodes to ask for the map

    def attach(self) -> None:
        """Register these routes with the home, so that its connections update the map.

        If this client was derived from another one, it starts with that client's map. A client that
        follows no redirects has no map.
        """
        home = self.home
        if not home.endpoint.redirect:
            return
        if home.routes:  # `home` still refers to the other client's routes
            map_and_age = home.routes.store
        else:  # the connection settings may carry the other client's map
            map_and_age = home.endpoint.store
        home.routes = self
        if map_and_age is None:
            return
        shard_map, age_s = map_and_age
        # The home is the cluster of the first server that the map lists. No node has greeted yet.
        if cluster_id := _first_cluster(home.servers, shard_map, greeted={}):
            home.pin(cluster_id)  # sets `home.cluster_id`, unless that is set already
        if home.cluster_id in _cluster_ids(shard_map):  # or else it is not the home's store
            self._use(shard_map, age_s)

    @property
    def store(self) -> tuple[ShardMap, float] | None:
        """The map and the seconds since the store was sharded, for an Endpoint; None without a
        map."""
        if self.map is None:
            return None
        return self.map, clock() - self.sharded_at

    # --- learning

    def learn(self, view: View) -> None:
        """Merge a shard's view into the map. The view of an unsharded cluster is ignored."""
        if not view.number:
            return
        if self.map is None:
            shard_map = view.map
        else:
            shard_map = self.map.learned(view)  # returns the merged map
        time_since_sharding_s = (view.now_ms - view.since_ms) / 1000
        self._use(shard_map, time_since_sharding_s)

    def _use(self, shard_map: ShardMap, age_s: float) -> None:
        """Adopt a map, and update the owner of each slot and the addresses of the home. `age_s` is
        the time since the store was sharded."""
        # The age is out of date when it arrives, so the earliest estimate is the best.
        self.sharded_at = min(self.sharded_at, clock() - age_s)
        if shard_map == self.map:
            return
        self.map = shard_map
        home = self.home
        if not home.endpoint.redirect:  # the client talks only to one node, and routes nothing
            return

        numbers = range(1, len(shard_map.shards) + 1)
        nodes_by_number = {number: self.nodes_of(number) for number in numbers}
        # The list has one more item than there are slots. That last one, at the index FIRST_SHARD,
        # is the shard that keeps the tokens and the master copy of the list of shards.
        self._owners = [nodes_by_number[owner] for owner in (*shard_map.owners, shard_map.first)]
        self.is_needed = True  # from now on, each call must look up its shard
        # The home learns its own addresses, and stops dialling those of the other shards.
        other_addresses: set[str] = set()  # all addresses at first; the home's are removed below
        for shard in shard_map.shards:
            other_addresses.update(shard.addresses)
        for number, shard in enumerate(shard_map.shards, 1):
            if shard.cluster_id == home.cluster_id:
                home.shard = number
                other_addresses -= set(shard.addresses)
                distinct_members = dict.fromkeys([*home.learned, *shard.addresses])
                home.learn(list(distinct_members))
        # A node that has greeted as one of the home's is kept, whatever the map says.
        if home.shard:
            home.forget(
                address
                for address in other_addresses
                if self.greeted.get(address) != home.cluster_id
            )

    def learn_if_related(self, view: View) -> None:
        """Merge the view of a node that may belong to another store.

        The view is used only if it lists a cluster that this client knows, and its shard was not
        restored from a backup. Comparing the store id would not be enough, because a test copy that
        was restored from backups has the same one.
        """
        # If the home was restored from a backup, the clusters in its map count as known too.
        known_ids = {self.home.cluster_id, *self._ids_in_restored_map, *_cluster_ids(self.map)}
        if not view.is_restored and not known_ids.isdisjoint(_cluster_ids(view.map)):
            self.learn(view)

    def meet(self, address: str, cluster_id: bytes, view: View) -> None:
        """Merge the view of the node at `address`, which has greeted with this cluster id.

        The first call also binds the home to a cluster: that of the first given server whose shard
        is known. The map of a shard that was restored from a backup is never merged, because that
        shard may be a copy for a test.
        """
        home = self.home
        if home.cluster_id == NO_CLUSTER:
            # The map may list the first server by one of its IP addresses, `first_resolved`.
            servers = [*home.servers[:1], *home.first_resolved, *home.servers[1:]]
            first_id = _first_cluster(servers, view.map, {address: cluster_id})
            # The id under which the map lists this node's shard. A restore changes the real id.
            listed_id = view.map.shards[view.number - 1].cluster_id
            if first_id in (b"", listed_id):  # no server is known, or the first is in this shard
                home.pin(cluster_id)
            else:
                home.pin(first_id)
        if cluster_id != home.cluster_id:
            self.learn_if_related(view)  # only if it is of the same store, and not restored
        elif view.is_restored:
            self._ids_in_restored_map = _cluster_ids(view.map)  # to recognize other shards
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
            nodes.pin(cluster_id)  # accept only nodes of this cluster
            nodes.shard = number
            nodes.routes = home.routes  # `self`, unless the client follows no redirects
            nodes = self._others.setdefault(cluster_id, nodes)  # another thread may have been first
        if tuple(nodes.servers) != addresses:
            nodes.servers = list(addresses)
        return nodes

    def all_nodes(self) -> list[Nodes]:
        """Return the nodes of the home and of every other shard."""
        return [self.home, *self._others.values()]

    def owner_of(self, slot: int) -> Nodes:
        """Return the nodes of the shard that owns the slot, as far as this client knows."""
        # Without a map, `_owners` is empty. The special numbers from EVERY_SLOT on stand for
        # requests that have no single owner.
        if self._owners and slot < EVERY_SLOT:
            return self._owners[slot]
        return self.home

    def direct(self, data: bytes, start: int) -> Nodes | None:
        """Return the nodes of the shard that owns the command at offset `start` of `data`.

        Returns None if the caller must use a Router (calls/routing.py) instead. That is so if the
        command has no single slot, the map is not known yet, or the owner may have been removed or
        restored (`is_suspect`).
        """
        slot = single_slot(data, start)
        if slot is None or not self._owners:
            return None
        nodes = self._owners[slot]
        if nodes.is_suspect:
            return None
        return nodes

    def number_of(self, cluster_id: bytes) -> int:
        """Return the number of the shard with this cluster id, or 0."""
        if self.map is not None:
            for number, shard in enumerate(self.map.shards, 1):
                if shard.cluster_id == cluster_id:
                    return number
        return 0

    def number_at(self, address: str) -> int:
        """Return the number of the shard that is listed with this address, or 0."""
        if self.map is not None:
            for number, shard in enumerate(self.map.shards, 1):
                if address in shard.addresses and not shard.is_removed:
                    return number
        return 0

    def next_informant(self, nodes: Nodes) -> str:
        """Return the address of a node to ask for the map while the shard `nodes` is down.

        Successive calls cycle through the nodes of the other shards. Returns "" if there is none.
        """
        if self.map is None:
            return ""
        addresses = _alternating(
            shard.addresses
            for shard in self.map.shards
            if not shard.is_removed and shard.cluster_id != nodes.cluster_id
        )
        if not addresses:
            return ""
        return addresses[next(self._map_source_counter) % len(addresses)]

    def url_addresses(self, members: list[str]) -> list[str]:
        """Return the addresses for a connection URL: the `members` of one cluster, interleaved with
        the nodes of other shards."""
        other_shards = []
        if self.map is not None:
            for shard in self.map.shards:
                if not shard.is_removed and set(members).isdisjoint(shard.addresses):
                    other_shards.append(shard.addresses)
        return url_order([members, *other_shards])

    def should_follow(self, error: BaseException) -> bool:
        """Return whether the request should be sent to another shard after this error: the error is
        MOVED, and this client follows redirects.

        If an earlier attempt may have been executed, the error is a NoAnswerError with MOVED as its
        `__cause__`. That happens in sessions that move with their slot (slotsessions.py).
        """
        if not self.home.endpoint.redirect or not isinstance(error, RaftnetError):
            return False
        return any(
            isinstance(candidate, RefusedError) and candidate.code == ErrorCode.MOVED
            for candidate in (error, error.__cause__)
        )


def url_order(shards: Sequence[Iterable[str]]) -> list[str]:
    """Return one list of servers, given the addresses of each shard: the first address of every
    shard, then the second, and so on. Only the first URL_SHARDS shards are included."""
    return _alternating(shards[:URL_SHARDS])


def _cluster_ids(shard_map: ShardMap | None) -> set[bytes]:
    """Return the cluster ids of the map's shards, except for the lost ones."""
    if shard_map is None:
        return set()
    return {shard.cluster_id for shard in shard_map.shards if not shard.is_lost}


def _first_cluster(servers: list[str], shard_map: ShardMap, greeted: dict[str, bytes]) -> bytes:
    """Return the cluster id of the first server whose shard is known, or b"". `greeted` has cluster
    ids by address, which take precedence over the map."""
    cluster_ids = {}  # by address
    for shard in shard_map.shards:
        if not shard.is_removed:
            for address in shard.addresses:
                cluster_ids[address] = shard.cluster_id
    cluster_ids.update(greeted)
    for address in servers:
        if address in cluster_ids:
            return cluster_ids[address]
    return b""


def _alternating(shards: Iterable[Iterable[str]]) -> list[str]:
    """Return the first address of each shard, then the second, and so on. A client that tries them
    in this order passes a shard that is down after one attempt."""
    addresses = []
    for one_of_each_shard in itertools.zip_longest(*shards):
        addresses += [address for address in one_of_each_shard if address]
    return addresses
