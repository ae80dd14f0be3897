"""KnownStore: the newest map of a sharded store, which all clients of a web process share.

So a client needs no particular shard to find the others, even if it is new or was idle.
"""

import asyncio
import math
import weakref

from raftnet.client.aio import shardmap
from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.web.observer.asking import Asking
from raftnet.wire.requests import NO_CLUSTER
from raftnet.wire.shards import Shard, ShardMap, View

_SURVEY_S = 5.0  # the least time between two reads of every shard's map


class KnownStore:
    """The map of the first client that is attached, which is the process's own. It is None as long
    as no node has answered as a shard that serves."""

    def __init__(self) -> None:
        self._own: AsyncClient | None = None
        self._clients: weakref.WeakSet[AsyncClient] = weakref.WeakSet()
        self._shared: ShardMap | None = None  # the map that the clients were last given
        self._surveyed_at = -math.inf
        self._survey: asyncio.Task[None] | None = None

    @property
    def map(self) -> ShardMap | None:
        """The newest map."""
        return self._own.shard_map if self._own else None

    @property
    def addresses(self) -> list[str]:
        """The nodes of all shards."""
        return (
            [
                address
                for number in self.map.in_use()
                for address in self.map.shards[number - 1].addresses
            ]
            if self.map
            else []
        )

    def attach(self, client: AsyncClient) -> None:
        """Give the client every later map."""
        self._own = self._own or client
        self._clients.add(client)

    def learn(self, address: str, cluster_id: bytes, view: View) -> None:
        """Merge the view of the node at this address, if it is a shard of this store. The
        cluster id is NO_CLUSTER if the node has not told it."""
        if not view.number or self._own is None:
            return
        shardmap.meet(self._own, address, cluster_id, view)
        newest = self.map
        if (
            newest
            and newest != self._shared
            and view.map.store_id == newest.store_id
            and view.number in newest.in_use()
            and not view.is_restored
        ):
            self._shared, view = newest, view._replace(map=newest)
            for client in self._clients:
                shardmap.meet(client, address, newest.shards[view.number - 1].cluster_id, view)

    def refresh(self, asking: Asking) -> None:
        """Read every shard's map in the background, unless that was done recently."""

        async def read(shard: Shard) -> None:
            for address in shard.addresses:
                if view := await asking.view(address):
                    return self.learn(address, NO_CLUSTER, view)

        async def survey(known: ShardMap) -> None:
            await asyncio.gather(*(read(known.shards[number - 1]) for number in known.in_use()))

        if (
            self.map
            and clock() >= self._surveyed_at + _SURVEY_S
            and (self._survey is None or self._survey.done())
        ):
            self._surveyed_at, self._survey = clock(), asyncio.create_task(survey(self.map))
