"""A client's knowledge of the cluster's nodes, shared by all of its connections.

Any number of threads use it, and a signal handler may interrupt each of them anywhere. So every
change is one assignment or one dict operation, and none depends on an earlier one.

The *servers* are the addresses that the client was given. Other members are *learned* from the
nodes' replies. To *dial* is to open a connection, and a node is *left* when it fails or is not the
leader.

A node's *name* is the address by which it calls itself. Behind mapped ports (containers) the client
cannot reach that address, and uses one that it was given instead. Each *greeting*, a node's first
reply on a connection, shows which name belongs to which address.
"""

import math
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.timeouts import Timeouts
from raftnet.errors import MalformedError
from raftnet.wire.address import parse_address
from raftnet.wire.auth import ROOT_GRANT
from raftnet.wire.requests import NO_CLUSTER, NodeStatus

NO_SERVER = "the list of servers is empty: pass at least one host:port"
AVOID_S = 1.0  # how long a node is avoided after a timeout
_USUAL_CLUSTER_SIZE = 3
_LEARNED_MAX = 64  # members that are not among the given servers


class Nodes:
    """The nodes of one cluster.

    Two optional callbacks receive a line of text: `nobody` when no node can be reached, and
    `redirected` when a follower names the leader.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        nobody: Callable[[str], None] | None = None,
        redirected: Callable[[str], None] | None = None,
    ):
        self.endpoint = endpoint
        if endpoint.redirect:
            self.servers = list(endpoint.servers)
        else:  # a client that follows no redirects talks only to its first server
            self.servers = list(endpoint.servers[:1])
        for server in self.servers:
            parse_address(server)  # raises MalformedError for an invalid address
        self.nobody = nobody
        self.redirected = redirected
        self.timeouts = Timeouts()
        # A function that describes what the calls in flight wait for (Client.awaited).
        self.awaited: Callable[[], str] | None = None
        self.grant = ROOT_GRANT  # the rights of the newest connection
        self.shard = 0  # this cluster's shard number, or 0 if the client's map does not list it
        self.routes: Any = None  # the client's Routes, which its links update
        self.asked_at = -math.inf  # when another shard was last asked for the map of shards
        # Set when a call finds no leader, or meets a node of another cluster. This shard may then
        # have been removed, or restored from a backup.
        self.is_suspect = False
        self.learned: list[str] = []  # members that are not among the servers
        self.first_resolved: list[str] = []  # the IP addresses of the first server, with port
        # The id of the first cluster seen, under the only key "cluster". It is in a dict so that
        # the method `pin` can set it atomically.
        self._cluster_id_cell: dict[str, bytes] = {}
        if endpoint.cluster_id != NO_CLUSTER:
            self.pin(endpoint.cluster_id)
        # Whether the first listed cluster is meant, if the servers belong to several. The commands
        # that join clusters set this.
        self.takes_first_cluster = False
        self.lone_at: Hashable = None  # the socket address, if the cluster last had only one node
        self.socket_left_at: dict[Hashable, float] = {}  # like `_left`, for the IPs of host names
        self._left: dict[str, float] = {}  # address -> when it last failed or was left
        self._avoided: dict[str, float] = {}  # address -> until when redirects to it are ignored
        self._names: dict[str, str] = {}  # address -> the name of the node there
        self._unreached: dict[str, str] = {}  # address -> why the last dial failed

    def only(self, address: str) -> Nodes:
        """Return a Nodes that connects only to the node named `address`. It shares the cluster id
        and the measured round trips with that node's cluster."""
        nodes = Nodes(self.endpoint.only(self.way_to(address)))
        cluster = self
        if self.routes:  # in a sharded store, the node may belong to another shard
            shard_number = self.routes.number_at(address)
            cluster = self.routes.nodes_of(shard_number)
        nodes.timeouts = cluster.timeouts  # has the round trips, and the limits that follow
        nodes._cluster_id_cell = cluster._cluster_id_cell
        return nodes

    def of_other_cluster(self, addresses: Iterable[str]) -> Nodes:
        """Return the nodes of another cluster, with the same credentials and time limits.

        The callback `nobody` advises the user to check the given servers, which does not fit
        another cluster. So that cluster's outages are reported to `redirected` instead.
        """
        nodes = Nodes(
            self.endpoint.at(addresses), nobody=self.redirected, redirected=self.redirected
        )
        nodes.timeouts = self.timeouts.for_other_cluster()
        return nodes

    @property
    def cluster_id(self) -> bytes:
        """The id of the first cluster seen, to which this client is bound."""
        return self._cluster_id_cell.get("cluster", NO_CLUSTER)

    def pin(self, cluster_id: bytes) -> bytes:
        """Bind to this cluster unless already bound, and return the id in effect."""
        return self._cluster_id_cell.setdefault("cluster", cluster_id)

    def learn(self, members: list[str]) -> None:
        """Record the current members, given by their names."""
        others = [member for member in members if self.way_to(member) not in self.servers]
        self.learned = others[:_LEARNED_MAX]

    def forget(self, addresses: Iterable[str]) -> None:
        """Stop dialling these addresses, which belong to other shards, unless none would remain."""
        unwanted = set(addresses)
        servers, learned = self.servers, self.learned
        servers = [address for address in servers if address not in unwanted]
        learned = [address for address in learned if address not in unwanted]
        if servers or learned:
            self.learned = learned
            self.servers = servers or learned  # `servers` must not become empty

    def learn_from(self, status: NodeStatus) -> None:
        """Record the members in a status, if the node belongs to this cluster."""
        if status.members and self.cluster_id in (status.cluster_id, NO_CLUSTER):
            self.learn([member.address for member in status.members])

    # --- choosing a node

    @property
    def only_one(self) -> bool:
        """Whether only one address is known."""
        return len(self.servers) == 1 and not self.learned

    @property
    def was_reached(self) -> bool:
        """Whether any node has ever let this client in."""
        # A shard number comes from the map of shards, which some node must have sent.
        return bool(self._names or self.shard)

    def way_to(self, name: str) -> str:
        """Return the address to dial for a node: its name, or, if that is unreachable, the address
        at which it greeted."""
        if name in self._unreached:
            for address, greeted_name in list(self._names.items()):
                if greeted_name == name and address != name:
                    return address
        return name

    def least_recently_left(self) -> str:
        """Return the address to try next: one that was never left, or else the one that was left
        longest ago. Raises MalformedError if no address is known."""
        if not self.servers and not self.learned:
            raise MalformedError(NO_SERVER)
        addresses = self.servers + self.learned
        # For a sharded store, the user may give the nodes of several clusters in one list. The
        # first of these clusters may be down. So if a dial has failed and none has succeeded yet,
        # use the order: first, last, second, second to last, and so on.
        if len(self.servers) > _USUAL_CLUSTER_SIZE and self._left and not self.was_reached:
            alternating = []
            for from_start, from_end in zip(addresses, reversed(addresses)):
                alternating += [from_start, from_end]
            addresses = alternating
        return min(addresses, key=lambda address: self._left.get(address, 0.0))

    def has_untried(self, besides: str) -> bool:
        """Return whether one of the given servers, other than `besides`, has never been tried."""
        return any(server != besides and server not in self._left for server in self.servers)

    def has_unidentified_server(self, now: float) -> bool:
        """Return whether one of the given servers has never greeted, so that its name is unknown. A
        server that has just failed does not count."""
        return any(
            address not in self._names and not self.is_avoided(address, now)
            for address in self.servers
        )

    def is_avoided(self, address: str, now: float) -> bool:
        """Return whether the node failed just now. Others may still name it as the leader."""
        return now < self._avoided.get(address, 0.0)

    # --- events

    def reached(self, address: str, name: str) -> None:
        """Record that the node at `address` greeted with this name."""
        self._names[address] = name or address
        self._unreached.pop(address, None)

    def left(self, address: str, now: float) -> None:
        """Record that the node failed or is not the leader."""
        self._left[address] = now

    def avoid(self, address: str, until: float) -> None:
        """Ignore redirects to this address until the given time."""
        self._avoided[address] = until

    def not_reached(self, address: str, why: str) -> bool:
        """Record a failed dial, and return whether all known nodes are unreachable."""
        self._unreached[address] = why
        return self.is_unreachable

    @property
    def is_unreachable(self) -> bool:
        """Whether the last dial of every known node has failed."""
        return all(address in self._unreached for address in self.servers + self.learned)

    def why_unreached(self) -> str:
        """Return a text with each address and the reason why it is unreachable."""
        addresses_by_reason: dict[str, list[str]] = {}
        for address in self.servers + self.learned:
            reason = self._unreached.get(address, "no reply")
            addresses_by_reason.setdefault(reason, []).append(address)
        return "; ".join(
            f"{', '.join(addresses)}: {reason}" for reason, addresses in addresses_by_reason.items()
        )
