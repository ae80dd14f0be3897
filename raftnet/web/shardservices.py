"""ShardServices: a client, an observer and a dashboard stream for each requested shard.

A *store* is a set of shards, each of which is a cluster. Its *map* lists the shards, numbered from
1, and is None if no shard is known. A shard's *service* has the state for requests about it.

The *observer* of a web process polls one shard, normally the first in `--servers`. `observer.shard`
is that shard's number, or 0 without shards. The process's client is normally connected to the same
cluster, which then needs no separate service. `observer.has_other_cluster` says that the two use
different clusters, because the client's shard was removed or was restored from a backup.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.unreachable import stay_silent
from raftnet.web.http.messages import Problem
from raftnet.web.http.room import RETRY
from raftnet.web.observer.observer import Health, Observer
from raftnet.wire.shards import Shard


class _Entry(NamedTuple):
    """The service of one shard."""

    # The shard's row in the map, and whether it is the observed one. If either changes, the service
    # is replaced.
    made_for: tuple[Shard, bool]
    service: Any
    stack: contextlib.AsyncExitStack  # closes the service


class ShardServices:
    """Creates and caches the service of each shard, for a web process or for one of its tokens.

    `observer` is that of the web process. `make(client, number, stack)` returns a new service for a
    shard. It adds that service's cleanup to `stack`, an AsyncExitStack.
    """

    def __init__(self, client: AsyncClient, observer: Observer, make: Callable[..., Any]) -> None:
        self._client = client
        self._observer = observer
        self._make = make
        self._services: dict[int, _Entry] = {}  # by the shard's number
        self._lock = asyncio.Lock()  # never held while a node is awaited
        self._background: set[asyncio.Task[Any]] = set()

    async def get(self, number: int) -> Any:
        """Return the service of a shard, and create it if needed. Return None if the shard is the
        client's own cluster. Raises Problem."""
        observer = self._observer
        store = observer.store
        if store.map is None or number > len(store.map.shards):  # the shard may be new
            has_answered = await observer.locate()  # asks the nodes, which updates the map
            if not has_answered and store.map is None and number > 1:
                raise Problem(
                    503, f"no node is reachable to find shard {number}: retry later", RETRY
                )
        own_number = observer.shard
        if not own_number and store.map is None:  # an unsharded cluster counts as shard 1
            own_number = 1
        if number == own_number and not observer.has_other_cluster:
            return None
        if store.map is None or number not in store.map.in_use():
            raise Problem(404, f"shard: there is no shard {number}; GET /shards lists them")

        shard = store.map.shards[number - 1]
        async with self._lock:
            is_observed = number == observer.shard
            made_for = (shard, is_observed)
            if number in self._services and self._services[number].made_for != made_for:
                # The cached service is outdated, for example because the shard has new members or
                # was restored. Close it in the background.
                self._start(self._services.pop(number).stack.aclose())
            if number not in self._services:
                stack = contextlib.AsyncExitStack()
                endpoint = self._client.store_endpoint.at(shard.addresses)
                # `nobody` is the callback that would warn if no node is reachable.
                client = await stack.enter_async_context(AsyncClient(endpoint, nobody=stay_silent))
                service = await self._make(client, number, stack)
                self._services[number] = _Entry(made_for, service, stack)
            return self._services[number].service

    async def default(self) -> Any:
        """Return the observed shard's service, for a request that names no shard. Return None if
        the client is connected to the observed shard, so that no separate service is needed."""
        if self._observer.has_other_cluster:
            return await self.get(self._observer.shard)
        return None

    async def health(self) -> Health:
        """Return the health of the process's cluster.

        A sharded store is healthy if any shard in `--servers` serves requests, so that a load
        balancer keeps sending requests for the healthy shards. But if `--servers` also names a node
        of an unrelated cluster (`is_split`), only the observer's check counts, which reports that.
        """

        async def health_of_shard(number: int) -> Health:
            service = await self.get(number)
            return await service.observer.health()

        observer = self._observer
        if not observer.other_shards:
            health = await observer.health()
            # That check may have discovered other shards. If so and it failed, try them below.
            if health.serves or not observer.other_shards or observer.is_split:
                return health
            own_check = asyncio.sleep(0, health)  # a coroutine that returns the known result
        elif observer.is_split:
            return await observer.health()
        else:
            own_check = observer.health()

        # Check all shards at once. If none of them serves, report the observed one.
        checks = [self._start(own_check)]
        checks += [self._start(health_of_shard(number)) for number in observer.other_shards]
        for check in asyncio.as_completed(checks):
            health = await check
            if health.serves:
                return health
        return checks[0].result()

    def _start(self, coroutine: Any) -> asyncio.Task[Any]:
        """Run a coroutine in a task that `close` waits for."""
        task = asyncio.create_task(coroutine)
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        return task

    async def close(self) -> None:
        """Close the services."""
        await asyncio.gather(*self._background)
        while self._services:
            _, entry = self._services.popitem()
            await entry.stack.aclose()
