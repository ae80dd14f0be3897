"""What `why` knows: each node's own words (Look), and the cluster that they show (ClusterView).

Rules: no I/O; nothing is judged here, that is for why.py and findings.py. A node counts as running
where it answers as the member it is, or where a node that answers hears it; the leader's view of
the others counts before anybody else's.
"""

from dataclasses import dataclass
from typing import NamedTuple

from raftnet.workers.activity.figures.poolfigures import Figures
from raftnet.raft.membership import quorum
from raftnet.report.backlogs import Backlogs
from raftnet.report.rollcall import hears_a_quorum
from raftnet.report.statusview import IpOfServer, Refusal, duration
from raftnet.wire.memory import MemoryUse
from raftnet.wire.requests import NO_CLUSTER, UNKNOWN_AGE, MemberStatus, NodeStatus
from raftnet.wire.shards import ShardMap, View
from raftnet.wire.statistics import Limit, Statistics

_OUTSIDE_ROLES = ("founding", "joining")


class Look(NamedTuple):
    """Everybody asked once. The quoted types are those that `status` need not load."""

    servers: list[str]                          # given by whoever asks
    found: dict[str, NodeStatus | str]          # by address asked; a text: why it did not answer
    said: dict[str, str] = {}                   # what nodes without a cluster wait for, by address
    memory: "dict[str, MemoryUse]" = {}         # of nodes that tell it, by the address asked
    limits: dict[str, list[Limit]] = {}         # likewise
    statistics: dict[str, Statistics] = {}      # likewise
    has_credential: bool = False                # whoever asked did so over TLS
    views: dict[bytes, View] = {}               # of their store, by cluster id
    shard: int = 0                              # the one shard that this look is about, if any
    store: ShardMap | None = None               # the newest map that is known then
    figures: "Figures | None" = None            # of worker pools, if they were read
    backlogs: Backlogs = Backlogs()             # likewise
    baselines: dict[str, Statistics] = {}       # a few minutes older than `statistics`, if known
    absent_ms: dict[int, float] = {}            # by node id; see absences.py

    @property
    def answered(self) -> dict[str, NodeStatus]:
        """The nodes that answered, by the address asked."""
        return {a: s for a, s in self.found.items() if isinstance(s, NodeStatus)}

    def lists(self, address: str) -> bool:
        """Whether the servers include that key of `found`, perhaps through a host name."""
        return address in self.servers or isinstance(address, IpOfServer)


@dataclass(slots=True)
class Finding:
    """One thing that `why` says."""

    kind: str               # a short name, for programs
    text: str               # what is so
    advice: str = ""        # what to do
    wrong: bool = True      # False: worth knowing, but nothing stands still for it
    address: str | None = None      # of the node that it is about
    shard: int = 0          # the number of the shard that it is about, in a sharded store
    limit: str = ""         # the name of the limit that it is about

    @property
    def line(self) -> str:
        """For people. It is one line even if a text from a node has line breaks."""
        return " ".join((self.text + (f". {self.advice}" if self.advice else "")).splitlines())

    def as_object(self) -> dict:
        """For --json."""
        return {"kind": self.kind, "wrong": self.wrong, "text": self.text, "advice": self.advice,
                "address": self.address} | ({"shard": self.shard} if self.shard else {})


class ClusterView:
    """The cluster that most of those who answered belong to. Without any, `view` is None."""

    def __init__(self, look: Look):
        self.look = look
        self.cluster_id = _choose_cluster(look)
        ours = [status for status in look.answered.values()
                if status.cluster_id == self.cluster_id and status.members]
        leader = max((s for s in ours if s.role == "leader"), key=lambda s: s.term, default=None)
        if leader is not None and not hears_a_quorum(leader):
            leader = None
        self.leader: NodeStatus | None = leader     # one that hears a quorum
        self.view: NodeStatus | None = leader or max(       # whose members count
            ours, key=lambda s: (s.membership_index, s.commit_index, s.term), default=None)
        self.members = self.view.members if self.view else []
        self.voters = [member for member in self.members if member.voter]
        self.needed = quorum(len(self.voters), self.view.quorum_rule) if self.view else 0
        self.nodes: dict[int, NodeStatus] = {}      # members that answered, by node id
        self.outside: dict[str, NodeStatus] = {}    # of this cluster or none, and no members
        self.strangers: dict[str, NodeStatus] = {}  # of other clusters, by address asked
        self.claimed: dict[int, list[str]] = {}     # whence somebody said to be that node
        if self.view is not None:
            self._sort_out()

    def _sort_out(self) -> None:
        addresses = {member.node_id: member.address for member in self.members}
        for asked, status in self.look.answered.items():
            if status.cluster_id not in (self.cluster_id, NO_CLUSTER) \
                    and status.role not in _OUTSIDE_ROLES:
                self.strangers[asked] = status
                continue
            claimed = self.claimed.setdefault(status.node_id, [])
            if status.address not in claimed:       # else it was asked under two names
                claimed.append(status.address)
            if status.node_id not in addresses or status.cluster_id == NO_CLUSTER:
                self.outside[asked] = status
            elif status.node_id not in self.nodes \
                    or status.address == addresses[status.node_id]:
                self.nodes[status.node_id] = status

    # --- one member

    def member_at(self, address: str) -> MemberStatus | None:
        """The voter with that address, or else the first member there."""
        found = [member for member in self.members if member.address == address]
        return next((m for m in found if m.voter), found[0] if found else None)

    def runs(self, member: MemberStatus) -> bool:
        """Whether it answers, or somebody who answers hears it."""
        if member.node_id in self.nodes:
            return True
        views = [self.leader] if self.leader is not None else self.nodes.values()
        return any(other.node_id == member.node_id and other.reachable
                   for view in views for other in view.members)

    def silent_ms(self, member: MemberStatus) -> int | None:
        """Since the leader heard it, or without one whoever did last; None: none of them ever."""
        views = [self.leader] if self.leader is not None else self.nodes.values()
        ages = [other.silent_ms for view in views for other in view.members
                if other.node_id == member.node_id and other.silent_ms != UNKNOWN_AGE]
        return min(ages, default=None)

    def outage(self, member: MemberStatus) -> str:
        """Return how long the member has not responded, such as "for 5 s"."""
        silent_ms = self.silent_ms(member)
        if silent_ms is None:
            return f"since the {'leader' if self.leader else 'other nodes'} started"
        return f"for {duration(silent_ms)}"

    def why_missing(self, member: MemberStatus) -> str:
        """What is known of a member that does not run."""
        return f"{self.reason(member.address)}, no response {self.outage(member)}"

    def is_vouched_for(self, member: MemberStatus) -> bool:
        """Whether the leader has heard a member after this client began to miss it."""
        # A new leader counts every member as just heard, so only progress proves a reply.
        has_replied = bool(member.match_index or member.snapshot_bytes)
        return has_replied and member.silent_ms < self.look.absent_ms.get(member.node_id, 0)

    def doubt_about(self, voter: MemberStatus) -> str:
        """Return why the leader cannot count on a voter to store a write, or "" if it can."""
        status = self.nodes.get(voter.node_id)
        if voter.node_id == self.leader.node_id:
            return ""
        if not voter.reachable:
            return "does not respond to the leader"
        if voter.snapshot_size:
            return "is receiving a snapshot"
        if status is None:
            is_alive = self.is_vouched_for(voter) or self.refuses(voter.address)
            return "" if is_alive else "has stopped responding"
        if status.term != self.leader.term:
            return f"is in term {status.term}"
        return "" if status.leader else "does not follow it"

    def refuses(self, address: str) -> bool:
        """Whether a node runs there and does not accept this client's credential."""
        return isinstance(self.look.found.get(address), Refusal)

    def reason(self, address: str) -> str:
        """Why nobody, or nobody that was expected, answers there."""
        found = self.look.found.get(address)
        if isinstance(found, NodeStatus):
            return "a different node runs at this address"
        if isinstance(found, Refusal):
            return "the node rejects this client's credential"
        return "the node was not contacted" if found is None else found.removeprefix(f"{address}: ")

    # --- all of them

    @property
    def running_voters(self) -> list[MemberStatus]:
        """The voters that run."""
        return [member for member in self.voters if self.runs(member)]

    @property
    def heard_voters(self) -> list[MemberStatus]:
        """The voters that count just now: heard by the leader, without one those that run."""
        if self.leader is None:
            return self.running_voters
        return [member for member in self.voters if member.reachable]

    @property
    def confirmed_voters(self) -> list[MemberStatus]:
        """The voters that are known to follow the leader now; none without a leader."""
        return [voter for voter in self.voters if self.leader and not self.doubt_about(voter)]

    @property
    def has_quorum(self) -> bool:
        """Whether a leader and a quorum are confirmed. No verdict of health goes without that."""
        return self.leader is not None and len(self.confirmed_voters) >= self.needed

    @property
    def missed_from_here(self) -> list[MemberStatus]:
        """The members that the leader counts as reachable, and that do not answer this client."""
        return [member for member in (self.members if self.leader else ())
                if member.reachable and member.node_id not in self.nodes
                and not isinstance(self.look.found.get(member.address), NodeStatus | Refusal)]

    @property
    def suspects(self) -> list[MemberStatus]:
        """The members that may have died: the leader gives one up only after a timeout."""
        return [member for member in self.missed_from_here if not self.is_vouched_for(member)]

    @property
    def contact(self) -> str:
        """A node to be named in a command."""
        return (self.leader or self.view).address

    @property
    def server(self) -> str:
        """The address at which this client reached `contact`."""
        return next(asked for asked, status in self.look.answered.items() if status is self.view)

    @property
    def clusters(self) -> dict[bytes, list[str]]:
        """The addresses that answer for each cluster id: this cluster, and any other that is in the
        server list."""
        found: dict[bytes, list[str]] = {}
        for asked, status in self.look.answered.items() if self.view else ():
            if (status.cluster_id == self.cluster_id
                    or asked in self.strangers and self.look.lists(asked)):
                found.setdefault(status.cluster_id, []).append(asked)
        return found

    @property
    def split_text(self) -> str | None:
        """The failure to report if the server list names several clusters, else None."""
        clusters = self.clusters
        if len(clusters) < 2:
            return None
        return f"the servers belong to {len(clusters)} different clusters: " + ", ".join(
            f"{cluster_id.hex()[:8]} ({', '.join(asked)})"
            for cluster_id, asked in clusters.items())

    def contact_for(self, address: str) -> str:
        """A node that the one at that address may join; "": no other answers."""
        found = [self.contact, *(status.address for status in self.nodes.values())]
        return next((a for a in found if a != address), "")

    @property
    def hidden_leader(self) -> MemberStatus | None:
        """The leader that enough voters follow and hear, and that does not answer."""
        votes: dict[tuple[int, str], int] = {}
        for status in self.nodes.values():
            if not status.leader or status.leader == status.address:
                continue
            if any(m.address == status.leader and m.reachable for m in status.members):
                named = status.term, status.leader
                votes[named] = votes.get(named, 0) + 1
        if not votes:
            return None
        (_, address), count = max(votes.items())
        member = self.member_at(address)
        if member is None or member.node_id in self.nodes or count + 1 < self.needed:
            return None
        return member

    @property
    def deaf_pairs(self) -> list[tuple[str, str]]:
        """(a, b): both answer, and a does not hear b."""
        return [(status.address, member.address) for status in self.nodes.values()
                for member in status.members
                if member.node_id in self.nodes and not member.reachable
                and member.node_id != status.node_id]

    @property
    def moved(self) -> list[tuple[MemberStatus, NodeStatus]]:
        """Members that answer at another address than the members say."""
        return [(member, self.nodes[member.node_id]) for member in self.members
                if member.node_id in self.nodes
                and self.nodes[member.node_id].address != member.address
                and len(self.claimed[member.node_id]) == 1]


def _choose_cluster(look: Look) -> bytes:
    """The id of the cluster that `why` is about: it is the look's shard, or most members answer,
    or most are named."""
    weights: dict[bytes, list[int]] = {}
    for status in look.answered.values():
        if status.members and status.role not in _OUTSIDE_ROLES:
            view = look.views.get(status.cluster_id)
            weight = weights.setdefault(status.cluster_id,
                                        [view is not None and 0 < view.number == look.shard, 0, 0])
            weight[1] += any(m.node_id == status.node_id for m in status.members)
            weight[2] = max(weight[2], len(status.members))
    return max(weights, key=weights.get, default=NO_CLUSTER)
