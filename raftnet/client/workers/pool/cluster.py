"""Cluster: the pool's connection, on which requests are retried for as long as that can help."""

import asyncio
import contextlib
import copy
from collections.abc import Callable
from functools import partial
from typing import Any

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.base import ClientBase
from raftnet.client.calls import queues
from raftnet.client.calls.retrying import RetryRule, is_transient
from raftnet.client.calls.routing import OTHER_SHARD_S
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Operation, Request, follow
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.nodes import Nodes
from raftnet.client.values.checks import queue_name
from raftnet.client.workers.pool.combined import Combined
from raftnet.client.workers.pool.log import PoolLog
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire.slots import slot_of

_CLOSE_S = 5.0              # long enough for a failover
_REDIAL_S = 0.2
_CONNECT_S = 1.0            # then an answer from any shard is enough to start

Call = Callable[[CallerState], Operation[Any]]


class Cluster:
    """An asyncio connection to the cluster of `client`, for the event loop of one pool."""

    def __init__(self, client: ClientBase, log: PoolLog) -> None:
        self.timeout_s = None if client._nodes.timeouts.follows else client.timeout_s
        self._nodes = copy.copy(client._nodes)      # bound to the same cluster id
        self._nodes.redirected = None
        self._runner = AsyncRunner(self._nodes, self.timeout_s, None)
        self._routes = self._runner._routes
        self.client_state = self._runner._client_state
        self._retries = RetryRule(self._routes, log.warn)

    @property
    def endpoint(self) -> Endpoint:
        """The Endpoint for a new worker process, with all nodes and shards known by now."""
        return self._runner.store_endpoint

    @property
    def is_sharded(self) -> bool:
        """Whether the cluster is known to be a shard of a store."""
        return self._routes.map is not None

    @property
    def is_unreachable(self) -> bool:
        return all(nodes.is_unreachable for nodes in self._routes.all_nodes())

    def shard_of(self, queue: str) -> Nodes:
        """Return the queue's shard as far as it is known. A move can change it at any time."""
        routes = self._routes
        return routes.home if routes.map is None else routes.owner_of(slot_of(queue_name(queue)))

    async def connect(self, queue: bytes) -> None:
        """Raise RaftnetError unless the cluster answers, or any shard of a store. Later problems go
        to the pool's log."""
        asking = asyncio.create_task(self.try_once(lambda _: queues.size(queue)))
        try:
            while not (await asyncio.wait([asking], timeout=_CONNECT_S))[0] and not self.is_sharded:
                pass
            if asking.done():
                asking.result()
        except NoAnswerError:
            if not self.is_sharded:
                raise
        except RefusedError as error:
            if not await self._is_shard_replaced(error):
                raise
        finally:
            asking.cancel()
        for nodes in self._routes.all_nodes():
            nodes.nobody = lambda text: self._retries.report(text.partition(" for up to ")[0])

    async def try_once(self, call: Call) -> Any:
        """Return the result of a call, or raise its error."""
        return await self._runner._perform(call(self._runner._caller))

    async def perform(self, call: Call | Combined, waits_for_memory: bool = True) -> Any:
        """Return the result of a call, however long an outage lasts. Raises RefusedError if the
        refusal cannot heal, as after a restore; without `waits_for_memory`, also for FULL."""
        pause_s = 0.0
        while True:
            try:
                if isinstance(call, Combined):
                    return await call.send(self._runner,
                                           partial(self._retries.resumes, call.commands[0]))
                return await follow(call(self._runner._caller), self._send)
            except NoAnswerError as error:
                pause_s = self._retries.pause_after(error, pause_s)
            except RefusedError as error:
                if not (is_transient(error) or await self._is_shard_replaced(error)) or (
                        error.code == ErrorCode.FULL and not waits_for_memory):
                    raise
                pause_s = self._retries.pause_after(error, pause_s)
                await asyncio.sleep(pause_s)

    def _send(self, request: Request) -> Any:
        if isinstance(request, Command):
            request = request._replace(resumes=partial(self._retries.resumes, request.command))
        return self._runner._perform(request)

    async def _is_shard_replaced(self, error: RefusedError) -> bool:
        """Return whether another cluster has the address of one shard, but not of all. That ends
        when a restored shard is synced, and must not stop the queues of the others."""
        routes = self._routes
        if error.code != ErrorCode.WRONG_CLUSTER or routes.map is None:
            return False
        for number in routes.map.in_use():
            with contextlib.suppress(RefusedError):
                with contextlib.suppress(NoAnswerError):
                    await self._runner._perform(
                        self._runner._router().view(routes.nodes_of(number), OTHER_SHARD_S))
                return True
        return False

    async def close(self, limit_s: float = _CLOSE_S) -> None:
        """Return the messages that cancelled leases have received, and close the connection. If no
        node can be reached, there is no failover to wait for."""
        closing = asyncio.create_task(self._runner._close(limit_s))
        try:
            while not (await asyncio.wait([closing], timeout=_REDIAL_S))[0]:
                if self.is_unreachable:
                    return
            closing.result()
        finally:
            closing.cancel()
