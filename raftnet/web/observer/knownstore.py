"""KnownStore: the newest map of a sharded store, which all clients of a web process share.

A *store* is a set of clusters, its *shards*, which are numbered from 1. Its *map* lists them with
their addresses. Because the map is shared, a client needs no particular shard to find the others,
even if the client is new or was idle. A shard's *view* is its own number, which is 0 for an
unsharded cluster, and its own copy of the map. `shardmap.meet` hands a view to a client, which
updates its map from it.
"""

import asyncio
import math
import weakref

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.client.internal import shardmap
from raftnet.web.observer.asking import Asking
from raftnet.wire.requests import NO_CLUSTER
from raftnet.wire.shards import Shard, ShardMap, View

_REFRESH_S = 5.0  # the least time between two reads of every shard's map


class KnownStore:
    """The shared map. It is kept in the first client that is attached, which is the process's own
    (`_own`). The map is None until a node has reported a usable one."""

    def __init__(self) -> None:
        self._own: AsyncClient | None = None
        self._clients: weakref.WeakSet[AsyncClient] = weakref.WeakSet()
        self._last_distributed: ShardMap | None = None  # the map that the clients were last given
        self._refreshed_at = -math.inf  # when the last read of all shards' maps began
        self._refresh_task: asyncio.Task[None] | None = None

    @property
    def map(self) -> ShardMap | None:
        """The newest map, or None if no shard is known."""
        if self._own is None:
            return None
        return self._own.shard_map

    @property
    def addresses(self) -> list[str]:
        """The addresses of the nodes of all shards."""
        shard_map = self.map
        addresses: list[str] = []
        if shard_map:
            for number in shard_map.in_use():
                addresses += shard_map.shards[number - 1].addresses
        return addresses

    def attach(self, client: AsyncClient) -> None:
        """Register a client, so that it receives every later map."""
        self._own = self._own or client
        self._clients.add(client)

    def learn(self, address: str, cluster_id: bytes, view: View) -> None:
        """Update the map from the view of the node at this address. If the map has changed, pass it
        on to all clients. `cluster_id` is NO_CLUSTER if the node has not reported it."""
        if not view.number or self._own is None:
            return
        shardmap.meet(self._own, address, cluster_id, view)
        newest = self.map
        if not newest or newest == self._last_distributed:
            return
        # Clients take a map only as part of a view, so put the newest map into this view. That
        # needs a view from a shard in use. Clients ignore the map of a shard that was just restored
        # from a backup, because that shard may be a copy for a test.
        is_in_store = view.map.store_id == newest.store_id and view.number in newest.in_use()
        if is_in_store and not view.is_restored:
            self._last_distributed = newest
            view = view._replace(map=newest)
            for client in self._clients:
                shardmap.meet(client, address, newest.shards[view.number - 1].cluster_id, view)

    def refresh(self, asking: Asking) -> None:
        """Read every shard's map in the background, unless that was done recently. `asking` sends
        the requests to the nodes."""

        async def read(shard: Shard) -> None:
            for address in shard.addresses:
                view = await asking.view(address)
                if view:
                    # The reply does not say which cluster the node belongs to.
                    self.learn(address, NO_CLUSTER, view)
                    return

        async def read_all(shard_map: ShardMap) -> None:
            shards = [shard_map.shards[number - 1] for number in shard_map.in_use()]
            await asyncio.gather(*map(read, shards))

        if not self.map or clock() < self._refreshed_at + _REFRESH_S:
            return
        if self._refresh_task is None or self._refresh_task.done():
            self._refreshed_at = clock()
            self._refresh_task = asyncio.create_task(read_all(self.map))
