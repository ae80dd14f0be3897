"""Asks nodes how they are: side by side, each within a short time.

Rules: silent nodes cost one time limit, however many there are, and later a shorter one. A node
gets more time where the leader hears it, or where nobody answers at all: then it is far away, not
gone.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from raftnet.client.aio import shardmap
from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.connection import ask_node
from raftnet.client.core.clocks import clock
from raftnet.errors import RaftnetError
from raftnet.report import storeview, why
from raftnet.report.clusterview import ClusterView, Look
from raftnet.report.statusview import named_by
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import View
from raftnet.wire.statistics import Statistics

NODE_S = 1.0                # for an answer, if the node is not far away
_SILENT_S = 0.25            # for a sign that it is there again
_NODE_S_MAX = 8.0
_PAGE_S = 30.0              # for one that needs a look at all queues
_Answer = TypeVar("_Answer")


class Asking:
    """The nodes of one client's cluster."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        client.keep_connections()
        self._limits_s: dict[str, float] = {}       # by address, where it is not the usual one
        self.views: dict[bytes, View] = {}          # the latest of each cluster, by its id

    async def statuses(self, wanted: list[str], found: dict[str, NodeStatus | str],
                       heard: Callable[[str], None]) -> None:
        """Put into `found` how each node is, or why that is not known: the `wanted` nodes, and
        all that they name. `heard` gets each address as it answers. A cluster's view is read if it
        is not in `views`, and that of a shard each time that its leader answers."""
        late: list[str] = []

        async def ask(address: str) -> None:
            answer = await self._within(
                self._limits_s.get(address, NODE_S), address, self._client.status(address), late)
            if isinstance(answer, NodeStatus) and storeview.has_view(answer):
                view = self.views.get(answer.cluster_id)
                if view is None or view.number and answer.role == "leader":
                    view = await self.view(address)
                    if view and (answer.role == "leader" or answer.cluster_id not in self.views):
                        self.views[answer.cluster_id] = view
            found[address] = answer
            if isinstance(answer, NodeStatus):
                heard(address)

        while wanted:
            found.update((address, f"{address}: no reply yet") for address in wanted)
            await asyncio.gather(*map(ask, wanted))
            named = [address for status in found.values() if isinstance(status, NodeStatus)
                     for address in named_by(status)]
            wanted = [address for address in dict.fromkeys(named) if address not in found]
        self._learn(found, late)

    def _learn(self, found: dict[str, NodeStatus | str], late: list[str]) -> None:
        """Who gets more time next."""
        view = ClusterView(Look([], found))
        for address, limit_s in list(self._limits_s.items()):
            if limit_s < NODE_S and isinstance(found.get(address), NodeStatus):
                del self._limits_s[address]
        for address in late:
            member = view.member_at(address)
            if view.view is None or member is not None and member.reachable:
                self._limits_s[address] = min(_NODE_S_MAX,
                                              2 * self._limits_s.get(address, NODE_S))
            else:
                self._limits_s[address] = _SILENT_S

    async def _within(self, limit_s: float, address: str, call: Awaitable[_Answer],
                      late: list[str] | None = None) -> _Answer | str:
        """What the call gives, or why it gives nothing."""
        try:
            async with asyncio.timeout(limit_s):
                return await call
        except TimeoutError:
            if late is not None:
                late.append(address)
            return f"{address}: no reply within {limit_s:g} s"
        except RaftnetError as error:
            return str(error)

    async def statistics(self, address: str, queues: int = 0,
                         **page: Any) -> Statistics | str:
        """What that node tells in numbers, with so many queues, as Client.statistics has them; or
        why it does not."""
        limit_s = _PAGE_S if queues else self._limits_s.get(address, NODE_S)
        told = await self._within(limit_s, address,
                                  self._client.statistics(address, queues, **page))
        if isinstance(told, Statistics):
            told.received_s = clock()
        return told

    async def view(self, address: str) -> View | None:
        """Return a node's own view of its store, or None if it gives none."""
        try:
            async with asyncio.timeout(max(NODE_S, self._limits_s.get(address, 0.0))):
                return await shardmap.local_view(self._client, address)
        except (RaftnetError, TimeoutError):
            return None

    async def reason(self, address: str) -> str:
        """What a node without a cluster waits for."""
        try:
            await ask_node(self._client.endpoint.only(address), Kind.READ, why.ANY_READ,
                           Kind.READ_REPLY, NODE_S)
        except RaftnetError as error:
            return why.reason_in(error, address)
        return why.BEGINS_TO_SERVE
