"""The properties that the blocking and the asyncio client share. None sends a request."""

import dataclasses
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING

from raftnet.client.calls.routing import Router
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.core import timeouts
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.resume import Resume, Resumed, Token
from raftnet.client.values.arguments import checked_integer, wrong_type
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.times import Time, to_seconds
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import ShardMap
from raftnet.wire.slots import FIRST_SHARD, slot_of

if TYPE_CHECKING:
    from raftnet.client.calls.acks import AckPipeline


class ClientBase:
    """The base of both clients. `_caller` is the state of the current thread or task."""

    _caller: CallerState
    _timeout_s: float

    def __init__(self, nodes: Nodes, timeout_s: Time | None, resume: Resume | None) -> None:
        self.servers = list(nodes.endpoint.servers)
        self._nodes = nodes
        self._client_state = ClientState(nodes, None if resume is None else Resumed(*resume))
        self._client_state.client = weakref.ref(self)
        self._routes = self._client_state.routes
        self._routes.attach()
        self._pipelines: set[AckPipeline] = set()  # those with unconfirmed acknowledgements
        self.timeout_s = timeout_s

    @property
    def endpoint(self) -> Endpoint:
        """The addresses and connection settings that this client was made with."""
        return self._nodes.endpoint

    @property
    def timeout_s(self) -> float:
        """The time limit of a call, on a network that is not slow."""
        return self._timeout_s

    @timeout_s.setter
    def timeout_s(self, seconds: Time | None) -> None:
        if seconds is False:  # it would count as 0, and every call would time out
            raise wrong_type("timeout_s", "a time, or None for the default", seconds)
        self._timeout_s = timeouts.CALL_S if seconds is None else to_seconds(seconds, "timeout_s")
        for nodes in self._routes.all_nodes():
            nodes.timeouts.follows, nodes.timeouts.extra_s = seconds is None, 0.0

    @property
    def longest_s(self) -> float:
        """The time limit of a call on the slowest network."""
        return self._timeout_s + (timeouts.EXTRA_S_MAX if self._nodes.timeouts.follows else 0.0)

    def _router(self, wait_s: float = 0.0, is_stopped: Callable[[], bool] = bool) -> Router:
        """Return the router for one call. A `wait_s` below 0 shortens its time limit."""
        return Router(self._caller, self._timeout_s, self._timeout_s + min(wait_s, 0.0), is_stopped)

    def _is_apart(self, settle: object, command: bytes) -> bool:
        """Return whether `settle` waits for acknowledgements outside the command's shard."""
        acks = getattr(settle, "__self__", None)
        return acks in self._pipelines and acks.is_apart_from(command)

    # --- state of the current thread or task

    @property
    def read_index(self) -> int | None:
        """The newest read of this thread saw all entries of the log up to this one."""
        return self._caller.read_index

    @read_index.setter
    def read_index(self, index: int | None) -> None:
        self._caller.read_index = index

    @property
    def known_members(self) -> list[str]:
        """The members' addresses, as the leader named them last to this thread."""
        return self._caller.known_members

    @known_members.setter
    def known_members(self, addresses: list[str]) -> None:
        self._caller.known_members = addresses

    @property
    def resume_token(self) -> str | None:
        """`session:sequence:number` of this thread's newest request that changes something and can
        be asked about again, whatever became of it; None where there is none."""
        newest = self._caller.newest
        return None if newest is None else str(Token(*newest))

    def forget_token(self) -> None:
        """From here on `resume_token` is about requests that follow."""
        self._caller.newest = None

    # --- state shared by all calls

    @property
    def known_nodes(self) -> list[str]:
        """The addresses of the servers, and of the members that some node has named. In a
        sharded store, those of other shards than the first server's are left out."""
        nodes = self._nodes
        return list(
            dict.fromkeys((*(nodes.servers if nodes.shard else self.servers), *nodes.learned))
        )

    @property
    def store_endpoint(self) -> Endpoint:
        """An Endpoint with all nodes that are known by now, and with the map of a sharded store. A
        client that is made from it needs no shard to reach another."""
        if not self.endpoint.redirect:
            return self.endpoint
        return dataclasses.replace(self.endpoint.at(self.known_nodes), store=self._routes.store)

    @property
    def shard_map(self) -> ShardMap | None:
        """This client's map of the store; None if it has not connected to a shard."""
        return self._routes.map

    def shard_of(self, subject: str | bytes | int) -> int:
        """Return the number of the shard that owns a name or slot by `shard_map`, or else 0."""
        if isinstance(subject, str):
            subject = to_bytes(subject)
        elif not isinstance(subject, bytes | bytearray):
            checked_integer(subject, "a subject that is not a name")
        shard_map, slot = self._routes.map, slot_of(subject)
        return 0 if shard_map is None or slot > FIRST_SHARD else shard_map.owner_of(slot)

    def learn(self, status: NodeStatus) -> None:
        """Know the members that a node names, where it is of this client's cluster."""
        self._nodes.learn_from(status)

    @property
    def awaited(self) -> str:
        """What the newest call of any thread waits for just now, as "an answer from HOST:PORT"; ""
        where none is under way."""
        awaited = self._nodes.awaited
        return "" if awaited is None else awaited()
