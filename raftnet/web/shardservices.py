"""ShardServices: a client, an observer and a dashboard stream for each requested shard."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from raftnet.client.admin import shards
from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.web.http.messages import Problem
from raftnet.wire.shards import Shard

_LIST_S = 5.0       # how long the list of shards is used before it is read again


class ShardServices:
    """The services of the other shards, for one Service. `make` returns the service of a shard, and
    takes its client, its number and a stack for what must be closed with it."""

    def __init__(self, client: AsyncClient, make: Callable[..., Any]) -> None:
        self._client = client
        self._make = make
        self._listed: tuple[Shard, ...] = ()
        self._home = 1
        self._read_at = -_LIST_S
        self._services: dict[int, tuple[Shard, Any, contextlib.AsyncExitStack]] = {}
        self._lock = asyncio.Lock()

    async def get(self, number: int) -> Any:
        """Return the service of a shard, or None for the client's own cluster. Raises Problem."""
        async with self._lock:
            if clock() > self._read_at + _LIST_S or number > len(self._listed):
                self._home, self._listed = await shards.listed(self._client)
                self._read_at = clock()
            if number == self._home:
                return None
            if number > len(self._listed) or self._listed[number - 1].is_removed:
                raise Problem(404, f"shard: there is no shard {number}; GET /shards lists them")
            shard = self._listed[number - 1]
            if number in self._services and self._services[number][0] != shard:
                await self._services.pop(number)[2].aclose()        # restored, or has new members
            if number not in self._services:
                stack = contextlib.AsyncExitStack()
                client = await stack.enter_async_context(
                    AsyncClient(self._client.endpoint.at(shard.addresses)))
                self._services[number] = shard, await self._make(client, number, stack), stack
            return self._services[number][1]

    async def close(self) -> None:
        """Close the services."""
        while self._services:
            await self._services.popitem()[1][2].aclose()
