"""Cluster: the pool's connection to its cluster, or to all shards of a sharded store.

`try_once` raises the error of a failed request. `perform` retries for as long as that can help.
"""

import asyncio
import contextlib
import copy
from collections.abc import Callable
from functools import partial
from typing import Any

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.base import ClientBase
from raftnet.client.calls import queues
from raftnet.client.calls.operation import Command, Operation, Request, follow
from raftnet.client.calls.retrying import RetryRule, is_transient
from raftnet.client.calls.routing import OTHER_SHARD_S
from raftnet.client.calls.state import CallerState
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.nodes import Nodes
from raftnet.client.values.checks import queue_name
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire.slots import slot_of
from raftnet.workers.pool.combined import Combined
from raftnet.workers.pool.log import PoolLog

_CLOSE_S = 5.0  # how long `close` waits; this is long enough for a failover
_CLOSE_CHECK_S = 0.2  # how often `close` checks whether any node is reachable
_CONNECT_S = 1.0  # after this time, an answer from any shard is enough to start

# A function that builds a request. It is called again for each retry.
Call = Callable[[CallerState], Operation[Any]]


class Cluster:
    """An asyncio connection to the cluster of `client`, for the event loop of one pool."""

    def __init__(self, client: ClientBase, log: PoolLog) -> None:
        self.timeout_s: float | None = None  # the time limit of a call, if the user has set one
        has_own_timeout = not client._nodes.timeouts.follows
        if has_own_timeout:
            self.timeout_s = client.timeout_s
        self._nodes = copy.copy(client._nodes)  # the copy is bound to the same cluster id
        self._nodes.redirected = None  # do not report redirects to the leader
        self._runner = AsyncRunner(self._nodes, self.timeout_s, resume=None)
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
        """Whether no node of any shard can be reached."""
        return all(nodes.is_unreachable for nodes in self._routes.all_nodes())

    def shard_of(self, queue: str) -> Nodes:
        """Return the queue's shard as far as it is known. A move can change it at any time."""
        routes = self._routes
        if routes.map is None:
            return routes.home
        return routes.owner_of(slot_of(queue_name(queue)))

    async def connect(self, queue: bytes) -> None:
        """Check the connection with a request about `queue`. Raises RaftnetError unless the cluster
        answers; in a sharded store, any shard is enough. Later outages go to the pool's log."""
        request = asyncio.create_task(self.try_once(lambda _: queues.size(queue)))
        try:
            while True:
                done, _ = await asyncio.wait([request], timeout=_CONNECT_S)
                if done or self.is_sharded:  # the pool has a map, so some shard has answered
                    break
            if request.done():
                request.result()
        except NoAnswerError:
            if not self.is_sharded:
                raise
        except RefusedError as error:
            if not await self._is_shard_replaced(error):
                raise
        finally:
            request.cancel()
        for nodes in self._routes.all_nodes():
            nodes.nobody = self._report_outage

    def _report_outage(self, text: str) -> None:
        """Log that no node can be reached. The text is cut before "for up to", because a pool keeps
        trying without a time limit."""
        self._retries.report(text.partition(" for up to ")[0])

    async def try_once(self, call: Call) -> Any:
        """Return the result of a call, or raise its error."""
        return await self._runner._perform(call(self._runner._caller))

    async def try_extension(self, command: Command, lease_s: float) -> Any:
        """Like `try_once`, for a command that extends leases: it tries for at least `lease_s`."""
        return await self._runner._for_this_loop.run_extension(command, lease_s)

    async def perform(self, call: Call | Combined, waits_for_memory: bool = True) -> Any:
        """Return the result of a call, however long an outage lasts.

        Raises RefusedError if a retry cannot help, as after a restore. If `waits_for_memory` is
        false, a refusal with FULL is raised too."""
        pause_s = 0.0
        while True:
            try:
                if isinstance(call, Combined):
                    resumes = partial(self._retries.resumes, call.commands[0])
                    return await call.send(self._runner, resumes)
                return await follow(call(self._runner._caller), self._send)
            except NoAnswerError as error:
                pause_s = self._retries.pause_after(error, pause_s)
            except RefusedError as error:
                may_heal = is_transient(error) or await self._is_shard_replaced(error)
                if not may_heal:
                    raise
                if error.code == ErrorCode.FULL and not waits_for_memory:
                    raise
                pause_s = self._retries.pause_after(error, pause_s)
                await asyncio.sleep(pause_s)

    def _send(self, request: Request) -> Any:
        """Send one request of a call. A command that times out is resumed in its session."""
        if isinstance(request, Command):
            request = request._replace(resumes=partial(self._retries.resumes, request.command))
        return self._runner._perform(request)

    def batch_writes(self, queue: str) -> None:
        """Let the next request to a queue's shard wait for those that directly follow it."""
        self._runner._for_this_loop.at(self.shard_of(queue)).batch_writes()

    def end_waits(self, queues: list[str]) -> None:
        """End all waiting leases at the shards of these queues. Other requests continue."""
        for shard in set(map(self.shard_of, queues)):
            self._runner._for_this_loop.at(shard).reconnect()

    async def _is_shard_replaced(self, error: RefusedError) -> bool:
        """Return whether the error means that a different cluster answers at the address of some
        shards, but not of all. That state ends when a restored shard is synced, and it must not
        stop the queues of the other shards."""
        routes = self._routes
        if error.code != ErrorCode.WRONG_CLUSTER or routes.map is None:
            return False
        for number in routes.map.in_use():
            try:
                with contextlib.suppress(NoAnswerError):
                    await self._runner._perform(
                        self._runner._router().view(routes.nodes_of(number), OTHER_SHARD_S)
                    )
            except RefusedError:
                continue
            return True  # this shard is intact, or only unreachable
        return False

    async def close(self, limit_s: float = _CLOSE_S) -> None:
        """Give back the messages that cancelled leases have received, and close the connection.
        Returns early if no node can be reached, because then there is no failover to wait for."""
        closing = asyncio.create_task(self._runner._close(limit_s))
        try:
            while True:
                done, _ = await asyncio.wait([closing], timeout=_CLOSE_CHECK_S)
                if done:
                    closing.result()
                    return
                if self.is_unreachable:
                    return
        finally:
            closing.cancel()
