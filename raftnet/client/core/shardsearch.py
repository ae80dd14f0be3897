"""ShardSearch: when a link reads the map of a store, and when a request leaves its shard. No I/O.

A *store* consists of several clusters, its *shards*. Every name belongs to a *slot*, and the *map*
says which shard owns each slot. A *view* is one shard's copy of the map, and `routes` has the
client's copy. A *link* is the client's connection to one shard, and an *exchange* is a request in
flight on it.

A link reads the map from the first node that greets it as a shard. While its own shard does not
answer, it asks a node of another shard, an *informant*. If the map then names another owner for a
request that was certainly not executed, the link answers that request with MOVED, as the shard
itself would.
"""

from typing import Any, Protocol

from raftnet.client.core.nodes import Nodes
from raftnet.client.values.statuses import check_status
from raftnet.errors import FrameError, MalformedError, RefusedError
from raftnet.wire import requests, shards
from raftnet.wire.auth import Grant
from raftnet.wire.greeting import Sharding
from raftnet.wire.shards import View
from raftnet.wire.slots import EVERY_SLOT

LOCAL_MAP = requests.encode_read(True, shards.encode_shards())  # needs no leader
ASK_AFTER_S = 0.5  # an informant is asked once an outage has lasted this long
# It is asked again after a quarter of the outage so far, within these limits.
ASK_EVERY_S_MIN = 1.0
ASK_EVERY_S_MAX = 4.0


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
    """The state of one link. `nodes` are the nodes of the link's shard. If their `routes` is None,
    the client keeps no map, and the methods do nothing."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._had_map = nodes.routes is not None and nodes.routes.map is not None

    # --- the node that was dialled

    def wants_map(self, met: Greeted) -> bool:
        """Record the cluster id of the node on the new connection `met`. Return whether the link
        must read the map from that node before anything else.

        It must if the node belongs to a shard, and the client has no map yet or expected another
        cluster.
        """
        routes = self._nodes.routes
        if routes is None:
            return False
        routes.greeted[met.address] = met.cluster_id
        if met.sharding != Sharding.SHARD:
            return False
        # The token's rights apply to the whole store, and are kept with the client's own cluster. A
        # token may be limited to a prefix of names, which routing needs to know.
        routes.home.grant = met.grant
        return routes.map is None or met.cluster_id != self._nodes.cluster_id

    def take_map(self, met: Greeted, body: bytes | None) -> FrameError | None:
        """Merge the map that the new connection `met` has returned into the client's map. `body` is
        the reply to LOCAL_MAP, or None if the node refused.

        Returns an error if the link should try another node, or else None.
        """
        nodes = self._nodes
        routes = nodes.routes
        assert routes is not None
        try:
            view = read_view(body or b"")
        except RefusedError, MalformedError:
            return FrameError(f"{met.address} did not return the map of its store")
        routes.meet(met.address, met.cluster_id, view)
        is_lost = routes.map is not None and view.number in routes.map.lost
        if is_lost:  # an operator has given up the node's shard
            # Move on, unless this link is for that very cluster: its other nodes are lost too.
            if met.cluster_id != nodes.cluster_id:
                return FrameError(f"{met.address} belongs to shard {view.number}, which is lost")
        elif routes.map is None and view.is_restored and nodes.has_untried(besides=met.address):
            # A restored shard serves nothing yet, and another given server may have a usable map.
            return FrameError(f"{met.address} waits for `raftnet shards sync`")
        return None

    def excuse(self, met: Greeted) -> str:
        """Return a harmless explanation for why the node on the new connection `met` has another
        cluster id than expected, or "" if there is none.

        The node may belong to another shard, and this link then stops dialling its address. Or it
        may still be starting.
        """
        nodes = self._nodes
        routes = nodes.routes
        if routes is None:
            return ""
        number = routes.number_of(met.cluster_id)
        if number and number != nodes.shard:  # 0 means that the map does not list that cluster
            nodes.forget([met.address])
            return f"{met.address} belongs to shard {number}"
        if met.sharding == Sharding.UNKNOWN:  # it has not applied its log since it started
            return f"{met.address} belongs to another cluster or shard, and is still starting"
        return ""

    # --- other shards

    def informant(self, outage_s: float, now: float) -> str:
        """Return the address of another shard's node to ask for the map now, or "" if it is too
        early to ask. `outage_s` is how long the link's own shard has not answered."""
        nodes = self._nodes
        # Ask less often as the outage grows.
        every_s = min(max(outage_s / 4, ASK_EVERY_S_MIN), ASK_EVERY_S_MAX)
        if nodes.routes is None or outage_s < ASK_AFTER_S or now < nodes.asked_at + every_s:
            return ""
        nodes.asked_at = now
        return nodes.routes.next_informant(nodes)

    def informed(self, body: bytes) -> None:
        """Merge an informant's reply into the map. Raises RefusedError or MalformedError."""
        assert self._nodes.routes is not None
        self._nodes.routes.learn_if_related(read_view(body))

    # --- requests

    def leaving(self, exchanges: list[Any]) -> list[Any]:
        """Return those exchanges that should be sent to another shard, and can be.

        Usually these are the ones whose slot has another owner. But when the client gets its first
        map, all that can move are returned. They are then sent again in a session whose id names
        its shard. A client that later asks for such a request's outcome can thus find the shard,
        whatever servers it was given.
        """
        nodes = self._nodes
        routes = nodes.routes
        if routes is None or routes.map is None:
            return []
        is_first_map = not self._had_map
        self._had_map = True
        leaving = []
        for exchange in exchanges:
            token_prefix = routes.home.grant.prefix  # the client may use only names that have it
            slot = exchange.movable_slot(token_prefix)
            if slot is None:  # it has no slot, or may have been executed here
                continue
            # The special numbers from EVERY_SLOT on stand for requests with no single owner.
            if is_first_map or (slot < EVERY_SLOT and routes.owner_of(slot) is not nodes):
                leaving.append(exchange)
        return leaving

    def why_gone(self) -> str:
        """Return a text if the link's shard is gone for good, or else "". It is gone if the map
        lists another cluster id under its number."""
        nodes = self._nodes
        routes = nodes.routes
        if routes is None or not nodes.shard:
            return ""
        if routes.nodes_of(nodes.shard) is nodes:  # there is one Nodes object for each cluster id
            return ""
        return f"shard {nodes.shard} was given up, or restored from a backup"
