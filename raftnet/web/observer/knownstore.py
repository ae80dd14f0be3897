"""KnownStore: the newest map of a sharded store, which all clients of a web process share.

So a client needs no particular shard to find the others, even if it is new or was idle.
"""

import asyncio
import math
import weakref

from raftnet.client.aio import shardmap
from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.report.storeview import merged
from raftnet.web.observer.asking import Asking
from raftnet.wire.shards import ShardMap, View

_SURVEY_S = 5.0         # the least time between two reads of every shard's map


class KnownStore:
    """`map` is None as long as no node has answered as a shard."""

    def __init__(self) -> None:
        self.map: ShardMap | None = None
        self._view: View | None = None          # the latest, with `map`
        self._clients: weakref.WeakSet[AsyncClient] = weakref.WeakSet()
        self._surveyed_at = -math.inf
        self._survey: asyncio.Task[None] | None = None

    @property
    def addresses(self) -> list[str]:
        """The nodes of all shards."""
        return [address for number in self.map.in_use()
                for address in self.map.shards[number - 1].addresses] if self.map else []

    def attach(self, client: AsyncClient) -> None:
        """Give the client this map, and every later one."""
        self._clients.add(client)
        if self._view is not None:
            shardmap.learn(client, self._view)

    def learn(self, view: View) -> None:
        """Merge a cluster's view, if it is a shard of this store."""
        old, self.map = self.map, merged(self.map, [view])
        if self.map and view.map.store_id == self.map.store_id and view.number not in self.map.lost:
            self._view = view._replace(map=self.map)
            for client in self._clients if self.map != old else ():
                shardmap.learn(client, self._view)

    def refresh(self, asking: Asking) -> None:
        """Read every shard's map in the background, unless that was done recently."""
        async def read(addresses: tuple[str, ...]) -> None:
            for address in addresses:
                if view := await asking.view(address):
                    return self.learn(view)

        async def survey(known: ShardMap) -> None:
            await asyncio.gather(*(read(known.shards[number - 1].addresses)
                                   for number in known.in_use()))

        if self.map and clock() >= self._surveyed_at + _SURVEY_S and (
                self._survey is None or self._survey.done()):
            self._surveyed_at, self._survey = clock(), asyncio.create_task(survey(self.map))
