"""Cluster: the pool's connection, on which requests are retried for as long as that can help."""

import asyncio
import contextlib
import copy
from collections.abc import Callable
from typing import Any

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.base import ClientBase
from raftnet.client.calls import queues
from raftnet.client.calls.routing import OTHER_SHARD_S
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Operation
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.resume import Resumed
from raftnet.client.values.checks import queue_name
from raftnet.client.workers.combined import Combined
from raftnet.client.workers.log import PoolLog
from raftnet.errors import ErrorCode, MalformedError, NoAnswerError, RefusedError
from raftnet.wire.commands import split_commands
from raftnet.wire.slots import shard_of_session, slot_of, subjects_of

PAUSE_S_MIN = 0.5           # back-off after a transient error; it doubles
PAUSE_S_MAX = 30.0
_REPEAT_S = 10.0            # requests that fail together are reported once
_CLOSE_S = 5.0              # long enough for a failover
_CONNECT_S = 1.0            # then an answer from any shard is enough to start
_TRANSIENT_CODES = {ErrorCode.DISK_FULL, ErrorCode.FULL, ErrorCode.SESSION_LIMIT,
                    ErrorCode.SESSION_EXPIRED, ErrorCode.BUSY, ErrorCode.NOT_READY,
                    ErrorCode.NOT_LEADER, ErrorCode.LEADERSHIP_LOST, ErrorCode.OUT_OF_ORDER}
_TRANSIENT_LIMITS = {"leases_max", "waiters_max"}

Request = Callable[[CallerState], Operation[Any] | Combined]


class Cluster:
    """An asyncio connection to the cluster of `client`, for the event loop of one pool."""

    def __init__(self, client: ClientBase, log: PoolLog) -> None:
        self.timeout_s = None if client._nodes.timeouts.follows else client.timeout_s
        self._nodes = copy.copy(client._nodes)      # bound to the same cluster id
        self._runner = AsyncRunner(self._nodes, self.timeout_s, None)
        self._routes = self._runner._routes
        self._runner._client_state.resumes_only_own = True
        self.client_state = self._runner._client_state
        self._log = log
        self._reported = ("", 0.0)                  # the last problem, and when

    @property
    def endpoint(self) -> Endpoint:
        """The Endpoint for a new worker process, with all nodes and shards known by now."""
        return self._runner.store_endpoint

    @property
    def is_sharded(self) -> bool:
        """Whether the cluster is known to be a shard of a store."""
        return self._routes.map is not None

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
            nodes.redirected = None
            nodes.nobody = lambda text: self._report(text.partition(" for up to ")[0])

    async def try_once(self, request: Request) -> Any:
        """Return the result of a request, or raise its error."""
        operation = request(self._runner._caller)
        if isinstance(operation, Combined):
            return await operation.send(self._runner)
        return await self._runner._perform(operation)

    async def perform(self, request: Request, waits_for_memory: bool = True) -> Any:
        """Return the result of a request, however long an outage lasts. Raises RefusedError if the
        refusal cannot heal, as after a restore; without `waits_for_memory`, also for FULL."""
        pause_s, token = PAUSE_S_MIN, None
        while True:
            try:
                return await (self._resume(request, token) if token else self.try_once(request))
            except NoAnswerError as error:
                token = self._token_to_resume() if error.problem and not error.known else None
                if not is_shut_out(error.__cause__):        # else the next attempt raises that
                    problem = f"cluster unavailable ({error.problem})" if error.problem else error
                    self._report(f"{problem}; retrying")
            except RefusedError as error:
                if not (error.code in _TRANSIENT_CODES or error.limit in _TRANSIENT_LIMITS
                        or await self._is_shard_replaced(error)):
                    raise
                if error.code == ErrorCode.FULL and not waits_for_memory:
                    raise
                token = None
                self._report(f"{error}; retrying")
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)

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

    def _token_to_resume(self) -> str | None:
        """Return the token of this task's newest request, unless its queue now has another shard.
        The old one may never answer again, and the queue must not wait for it."""
        if self.is_sharded and (newest := self._runner._caller.newest) is not None:
            session, _, commands, _ = newest
            nodes = self._routes.nodes_of(shard_of_session(session))
            if any(self._routes.owner_of(slot_of(subject)) is not nodes
                   for subject in subjects_of(split_commands(commands, 0)[0])):
                return None
        return self._runner.resume_token

    async def _resume(self, request: Request, token: str) -> Any:
        """Ask for the outcome of a request that timed out. A new request would leave the messages
        of the old one leased to nobody, and they would lose an attempt."""
        resumed = self._runner._client_state.resumed        # taken before the first await
        resumed.append(Resumed.from_token(token))
        try:
            with contextlib.suppress(MalformedError, RefusedError):     # the outcome is unavailable
                return await self.try_once(request)
        finally:
            resumed.clear()
        return await self.try_once(request)

    def _report(self, text: str) -> None:
        last, when = self._reported
        if text != last or clock() > when + _REPEAT_S:
            self._reported = text, clock()
            self._log.warn(text)

    async def close(self, limit_s: float = _CLOSE_S) -> None:
        """Return the messages that cancelled leases have received, and close the connection."""
        await self._runner._close(limit_s)
