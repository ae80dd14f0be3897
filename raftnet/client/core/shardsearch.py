"""ShardSearch: when a link reads the map of a store, and when a request leaves its shard. No I/O.

A link reads the map from the first node that greets it as a shard. While its own shard does not
answer, it asks the others. If the map then names another owner for a request that was certainly not
executed, the link answers that request with MOVED, as the shard itself would.
"""

from typing import Any, Protocol

from raftnet.client.core.nodes import Nodes
from raftnet.client.values.statuses import check_status
from raftnet.errors import FrameError, MalformedError, RefusedError
from raftnet.wire import requests, shards
from raftnet.wire.auth import Grant
from raftnet.wire.greeting import Sharding
from raftnet.wire.shards import View
from raftnet.wire.slots import FIRST_SHARD

LOCAL_MAP = requests.encode_read(True, shards.encode_shards())  # needs no leader
ASK_AFTER_S = 0.5  # of an outage
ASK_EVERY_S_MIN, ASK_EVERY_S_MAX = 1.0, 4.0


class Greeted(Protocol):
    """A connection whose greeting is complete."""

    address: str
    name: str
    cluster_id: bytes
    sharding: int
    grant: Grant
    round_trip_s: float


def read_view(body: bytes) -> View:
    """Return the view in a READ_REPLY. Raises RefusedError or MalformedError."""
    _index, status, payload = requests.decode_read_reply(body)
    check_status(status, payload)
    return shards.decode_view(payload)


class ShardSearch:
    """The state of one link. It does nothing if the nodes belong to no client's routes."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._had_map = nodes.routes is not None and nodes.routes.map is not None

    # --- the node that was dialled

    def wants_map(self, met: Greeted) -> bool:
        """Return whether to send LOCAL_MAP on a new connection, before anything else."""
        routes = self._nodes.routes
        if routes is None:
            return False
        routes.greeted[met.address] = met.cluster_id
        if met.sharding != Sharding.SHARD:
            return False
        routes.home.grant = met.grant
        return routes.map is None or met.cluster_id != self._nodes.cluster_id

    def take_map(self, met: Greeted, body: bytes | None) -> FrameError | None:
        """Take the reply to LOCAL_MAP; None if it was refused. Returns a reason to try another
        node, if there is one."""
        nodes, routes = self._nodes, self._nodes.routes
        assert routes is not None
        try:
            view = read_view(body or b"")
        except (RefusedError, MalformedError):
            return FrameError(f"{met.address} did not return the map of its store")
        routes.meet(met.address, met.cluster_id, view)
        if routes.map is not None and view.number in routes.map.lost:
            if met.cluster_id != nodes.cluster_id:
                return FrameError(f"{met.address} belongs to shard {view.number}, which is lost")
        elif routes.map is None and view.is_restored and nodes.has_untried(met.address):
            return FrameError(f"{met.address} waits for `raftnet shards sync`")
        return None

    def excuse(self, met: Greeted) -> str:
        """Return why a node of another cluster is no mistake in the list of servers, or ""."""
        nodes, routes = self._nodes, self._nodes.routes
        if routes is None:
            return ""
        number = routes.number_of(met.cluster_id)
        if number and number != nodes.shard:
            nodes.forget([met.address])
            return f"{met.address} belongs to shard {number}"
        if met.sharding == Sharding.UNKNOWN:
            return f"{met.address} belongs to another cluster or shard, and is still starting"
        return ""

    # --- other shards

    def informant(self, outage_s: float, now: float) -> str:
        """Return the address of a node to send LOCAL_MAP to now, or ""."""
        nodes = self._nodes
        every_s = min(max(outage_s / 4, ASK_EVERY_S_MIN), ASK_EVERY_S_MAX)
        if nodes.routes is None or outage_s < ASK_AFTER_S or now < nodes.asked_at + every_s:
            return ""
        nodes.asked_at = now
        return nodes.routes.next_informant(nodes)

    def informed(self, body: bytes) -> None:
        """Take an informant's reply. Raises RefusedError or MalformedError."""
        assert self._nodes.routes is not None
        self._nodes.routes.learn_if_related(read_view(body))

    # --- requests

    def leaving(self, exchanges: list[Any]) -> list[Any]:
        """Return the exchanges to `leave`. Those from before the first map are all routed again,
        so that their sessions name a shard and can be resumed with any list of servers."""
        nodes, routes = self._nodes, self._nodes.routes
        if routes is None or routes.map is None:
            return []
        had_map, self._had_map = self._had_map, True
        return [
            each
            for each in exchanges
            if (slot := each.movable_slot(routes.home.grant.prefix)) is not None
            and (not had_map or slot <= FIRST_SHARD and routes.owner_of(slot) is not nodes)
        ]

    def why_gone(self) -> str:
        """Return why no answer can come from this shard any more, or ""."""
        nodes, routes = self._nodes, self._nodes.routes
        if routes is None or not nodes.shard or routes.nodes_of(nodes.shard) is nodes:
            return ""
        return f"shard {nodes.shard} was given up, or restored from a backup"
