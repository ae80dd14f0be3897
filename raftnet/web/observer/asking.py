"""Asking: requests to individual nodes for their status and statistics, each with a short time
limit.

A node is *silent* if its answer to a status request is overdue (contact.py). The nodes are asked
concurrently, so silent nodes delay a poll by one time limit, however many there are. Later polls
wait much less for them. Any other request to a node fails as soon as that node is found silent.

A cluster's *view* says whether it is a shard of a sharded store: it has the shard's number, or 0,
and the cluster's copy of the store's map.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.connection import ask_node
from raftnet.client.core.clocks import clock
from raftnet.client.internal import shardmap
from raftnet.errors import RaftnetError
from raftnet.report import storeview, why
from raftnet.report.rollcall import given_up
from raftnet.report.statusview import named_by
from raftnet.web.observer.contact import Contact
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import View
from raftnet.wire.statistics import Statistics

_PAGE_S = 30.0  # the time limit for statistics that need a scan of all queues


class Asking:
    """The sender of requests to the nodes of one client's cluster."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        client.keep_connections()
        self._contacts: dict[str, Contact] = {}  # by address
        self.views: dict[bytes, View] = {}  # each cluster's latest view, by cluster id
        shardmap.set_guard(client, self.guard)  # a request fails as soon as its node is silent

    def _contact(self, address: str) -> Contact:
        if address not in self._contacts:
            self._contacts[address] = Contact(self._client, address)
        return self._contacts[address]

    def limit_s(self, address: str) -> float:
        """Return the time limit for a request that the node answers at once."""
        return self._contact(address).limit_s

    async def guard(self, address: str, reply: Awaitable[bytes]) -> bytes:
        """Wait for a node's reply. Raises NoAnswerError if the node is silent."""
        return await self._contact(address).guard(reply)

    async def statuses(
        self, wanted: list[str], found: dict[str, NodeStatus | str], heard: Callable[[str], None]
    ) -> None:
        """Ask the `wanted` nodes for their status, and also every node that their answers name.

        Each status, or a text that says why there is none, is put into `found` by address. `heard`
        is called with the address of each node that gives its status.

        This also fills `self.views`. A cluster's view is read once. If the cluster is a shard, its
        view is read again whenever its leader answers."""
        # One future for each address. It is completed when a leader reports that node as
        # unreachable, which shortens the wait for the node.
        unreachable_signals: dict[str, asyncio.Future[None]] = defaultdict(asyncio.Future)

        def begin(addresses: list[str]) -> None:
            for address in addresses:
                if address not in found:
                    found[address] = f"{address}: no reply yet"
                    group.create_task(ask(address))

        async def ask(address: str) -> None:
            answer = await self._contact(address).status(unreachable_signals[address])
            # The view needs a second request. `has_view` says whether this node supports it.
            if isinstance(answer, NodeStatus) and storeview.has_view(answer):
                is_leader = answer.role == "leader"
                view = self.views.get(answer.cluster_id)
                if view is None or (view.number and is_leader):
                    view = await self.view(address)
                    # A follower's view does not replace one that has arrived in the meantime.
                    if view and (is_leader or answer.cluster_id not in self.views):
                        self.views[answer.cluster_id] = view
            found[address] = answer
            if isinstance(answer, NodeStatus):
                heard(address)
                begin(named_by(answer))
                for member in given_up(found.values()):  # those that a leader cannot reach
                    if not unreachable_signals[member.address].done():
                        unreachable_signals[member.address].set_result(None)

        async with asyncio.TaskGroup() as group:
            begin(wanted)

    async def statistics(self, address: str, queues: int = 0, **page: Any) -> Statistics | str:
        """Return a node's statistics with up to `queues` queues. If the request fails, return the
        error's text. `page` has the arguments of Client.statistics that select and sort the
        queues."""
        if queues:  # to return a page of its queues, the node has to scan all of them
            limit_s = _PAGE_S
        else:
            # The limit can be generous, because the request fails earlier if the node is silent.
            limit_s = 2 * self.limit_s(address)
        try:
            async with asyncio.timeout(limit_s):
                statistics: Statistics = await self._client.statistics(address, queues, **page)
        except TimeoutError:
            return f"{address}: no reply within {limit_s:.2g} s"
        except RaftnetError as error:
            return str(error)
        statistics.received_s = clock()
        return statistics

    async def view(self, address: str) -> View | None:
        """Return a node's own view of its store, or None if the request fails."""
        try:
            async with asyncio.timeout(self.limit_s(address)):
                return await shardmap.local_view(self._client, address)
        except RaftnetError, TimeoutError:
            return None

    async def reason(self, address: str) -> str:
        """Return a text that says what a node is waiting for, if the node has not yet founded or
        joined a cluster.

        The node states that reason when it refuses a read, so send an arbitrary read. If the read
        succeeds, the text says that the node has just become ready."""
        try:
            await ask_node(
                self._client.endpoint.only(address),
                Kind.READ,
                why.ANY_READ,  # the read that the command `why` sends for this purpose
                Kind.READ_REPLY,
                self.limit_s(address),
            )
        except RaftnetError as error:
            return why.reason_in(error, address)
        return why.BEGINS_TO_SERVE
