"""What a client knows of the cluster's nodes; all of its connections share it.

Any number of threads use it, and a signal handler may interrupt each of them anywhere. So every
change is one assignment, or one operation of a dict, and none depends on an earlier one.

A node calls itself by its own address. Behind mapped ports (containers) that name means nothing
here, and the node is reached at an address that the client was given. Each greeting tells which
name belongs to which address.
"""

from collections.abc import Callable

from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.timeouts import Timeouts
from raftnet.errors import MalformedError
from raftnet.wire.address import parse_address
from raftnet.wire.requests import NO_CLUSTER, NodeStatus

NO_SERVER = "no server is given: at least one host:port is needed"
AVOID_S = 1.0               # a node that was silent is not gone to again that soon
_LEARNED_MAX = 64           # members that are not among the given servers


class Nodes:
    """The nodes of one cluster. `nobody` gets a line when no node at all can be reached,
    `redirected` when a follower has named the leader."""

    def __init__(self, endpoint: Endpoint, nobody: Callable[[str], None] | None = None,
                 redirected: Callable[[str], None] | None = None):
        self.endpoint = endpoint
        self.servers = list(endpoint.servers if endpoint.redirect else endpoint.servers[:1])
        for server in self.servers:
            parse_address(server)
        self.nobody = nobody
        self.redirected = redirected
        self.timeouts = Timeouts()
        self.awaited: Callable[[], str] | None = None       # see Client.awaited
        self.learned: list[str] = []            # members that are not among the servers
        self._pinned: dict[str, bytes] = {}     # "cluster" -> the id that was seen first
        self._left: dict[str, float] = {}       # address -> when it failed or was left last
        self._avoided: dict[str, float] = {}    # address -> until when no redirect is followed
        self._names: dict[str, str] = {}        # address -> how the node there calls itself
        self._unreached: dict[str, str] = {}    # address -> why, where nothing is heard since

    def only(self, address: str) -> "Nodes":
        """Return the node with that name alone, with the same cluster id and round trips."""
        nodes = Nodes(self.endpoint.only(self.way_to(address)))
        nodes.timeouts, nodes._pinned = self.timeouts, self._pinned
        return nodes

    @property
    def cluster_id(self) -> bytes:
        """Of the cluster that was seen first, which this client keeps to."""
        return self._pinned.get("cluster", NO_CLUSTER)

    def pin(self, cluster_id: bytes) -> bytes:
        """Keep to that cluster, unless there is one already; gives the one that counts."""
        return self._pinned.setdefault("cluster", cluster_id)

    def learn(self, members: list[str]) -> None:
        """These are the members now, by their own names."""
        self.learned = [member for member in members
                        if self.way_to(member) not in self.servers][:_LEARNED_MAX]

    def learn_from(self, status: NodeStatus) -> None:
        """Know the members that a node names, where it is of this cluster."""
        if status.members and self.cluster_id in (status.cluster_id, NO_CLUSTER):
            self.learn([member.address for member in status.members])

    # --- where to go

    @property
    def only_one(self) -> bool:
        """Whether there is one address to go to."""
        return len(self.servers) == 1 and not self.learned

    def way_to(self, name: str) -> str:
        """Where the node that calls itself so is dialled: there, or where it was met if it cannot
        be reached by its own name."""
        if name in self._unreached:
            for address, its in list(self._names.items()):
                if its == name != address:
                    return address
        return name

    def least_recently_left(self) -> str:
        """The node that was left longest ago, or never."""
        if not self.servers and not self.learned:
            raise MalformedError(NO_SERVER)
        return min(self.servers + self.learned, key=lambda address: self._left.get(address, 0.0))

    def unidentified_server(self, now: float) -> str:
        """One of the given servers that never greeted, and may be any node; "" where there is
        none."""
        for address in self.servers:
            if address not in self._names and now >= self._avoided.get(address, 0.0):
                return address
        return ""

    def is_avoided(self, address: str, now: float) -> bool:
        """Whether it failed a moment ago: others may name it until they have noticed too."""
        return now < self._avoided.get(address, 0.0)

    # --- what happened

    def reached(self, address: str, name: str) -> None:
        """The node there has greeted, and calls itself so."""
        self._names[address] = name or address
        self._unreached.pop(address, None)

    def left(self, address: str, now: float) -> None:
        """It does not lead, or failed."""
        self._left[address] = now

    def avoid(self, address: str, until: float) -> None:
        """Follow no redirect there for a while."""
        self._avoided[address] = until

    def not_reached(self, address: str, why: str) -> bool:
        """Dialling it failed. Whether this is true of all that are known."""
        self._unreached[address] = why
        return all(each in self._unreached for each in self.servers + self.learned)

    def why_unreached(self) -> str:
        """Each address, and why nobody was reached there."""
        reasons: dict[str, list[str]] = {}
        for address in self.servers + self.learned:
            reasons.setdefault(self._unreached.get(address, "no answer"), []).append(address)
        return "; ".join(f"{', '.join(addresses)}: {why}" for why, addresses in reasons.items())
