"""ShardServices: a client, an observer and a dashboard stream for each requested shard."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.unreachable import stay_silent
from raftnet.web.http.messages import Problem
from raftnet.web.http.room import RETRY
from raftnet.web.observer.observer import Health, Observer
from raftnet.wire.shards import Shard


class ShardServices:
    """The services of single shards, for one Service. `observer` is that of the web process. `make`
    returns the service of a shard, and takes its client, its number and a stack for what must be
    closed with it."""

    def __init__(self, client: AsyncClient, observer: Observer, make: Callable[..., Any]) -> None:
        self._client = client
        self._observer = observer
        self._make = make
        self._services: dict[int, tuple[tuple[Shard, bool], Any, contextlib.AsyncExitStack]] = {}
        self._lock = asyncio.Lock()  # never held while a node is awaited
        self._background: set[asyncio.Task[Any]] = set()

    async def get(self, number: int) -> Any:
        """Return the service of a shard, or None for the client's own cluster. Raises Problem."""
        observer, known = self._observer, self._observer.store
        if known.map is None or number > len(known.map.shards):
            has_answered = await observer.locate()
            if not has_answered and known.map is None and number > 1:
                raise Problem(
                    503, f"no node is reachable to find shard {number}: retry later", RETRY
                )
        own = observer.shard or (1 if known.map is None else 0)
        if number == own and not observer.has_other_cluster:
            return None
        if known.map is None or number not in known.map.in_use():
            raise Problem(404, f"shard: there is no shard {number}; GET /shards lists them")
        shard = known.map.shards[number - 1]
        async with self._lock:
            key = shard, number == observer.shard
            if number in self._services and self._services[number][0] != key:
                self._start(self._services.pop(number)[2].aclose())  # restored, or new members
            if number not in self._services:
                stack = contextlib.AsyncExitStack()
                client = await stack.enter_async_context(
                    AsyncClient(self._client.store_endpoint.at(shard.addresses), nobody=stay_silent)
                )
                self._services[number] = key, await self._make(client, number, stack), stack
            return self._services[number][1]

    async def default(self) -> Any:
        """Like `get`, for the shard that the observer shows."""
        observer = self._observer
        return await self.get(observer.shard) if observer.has_other_cluster else None

    async def health(self) -> Health:
        """Return the health of the process's cluster. In a store, one serving shard of the server
        list is enough, so that a load balancer keeps sending requests for the healthy ones."""

        async def of_shard(number: int) -> Health:
            return await (await self.get(number)).observer.health()

        observer = self._observer
        if not observer.other_shards:
            health = await observer.health()
            if health.serves or not observer.other_shards or observer.is_split:
                return health
            own = asyncio.sleep(0, health)
        elif observer.is_split:
            return await observer.health()
        else:
            own = observer.health()
        checks = [self._start(own), *map(self._start, map(of_shard, observer.other_shards))]
        for check in asyncio.as_completed(checks):
            if (health := await check).serves:
                return health
        return checks[0].result()

    def _start(self, work: Any) -> asyncio.Task[Any]:
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        return task

    async def close(self) -> None:
        """Close the services."""
        await asyncio.gather(*self._background)
        while self._services:
            await self._services.popitem()[1][2].aclose()
