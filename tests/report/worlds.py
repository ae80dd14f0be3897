"""Random sets of nodes, and an oracle that says whether a write would succeed.

A *world* has the true state of each node. The oracle reads only that, and uses no code of raftnet.
`why` gets only the statuses that the nodes would report, which may be out of date.
"""

import random
from dataclasses import dataclass
from enum import Enum, auto

from raftnet.raft.membership import QuorumRule
from raftnet.report.clusterview import Look
from raftnet.wire.requests import MemberStatus, NodeStatus

TERM = 5
OURS = b"c" * 16


class Fate(Enum):
    """What runs at an address."""

    LEADING = auto()
    FOLLOWING = auto()
    FIREWALLED = auto()  # follows the leader, but the client cannot reach it
    STALE_LEADER = auto()  # still leads in the term before
    STALE_FOLLOWER = auto()  # still follows in the term before
    CUT_OFF = auto()  # has lost its leader
    JOINING = auto()  # has an empty data directory
    FOREIGN = auto()  # is the only node of another cluster
    FOREIGN_REST = auto()  # is all that is left of another cluster
    SILENT = auto()
    DEAD = auto()


FOLLOWERS = {
    Fate.LEADING: (Fate.FOLLOWING, Fate.FIREWALLED),
    Fate.STALE_LEADER: (Fate.STALE_FOLLOWER,),
}
ANSWERS_AS_MEMBER = (*FOLLOWERS, Fate.FOLLOWING, Fate.STALE_FOLLOWER, Fate.CUT_OFF)
ANSWERS_AS_FOREIGN = (Fate.FOREIGN, Fate.FOREIGN_REST)
FAULTS = [fate for fate in Fate if fate not in (*FOLLOWERS, Fate.FOLLOWING)]
OUTSIDERS = (Fate.JOINING, *ANSWERS_AS_FOREIGN, Fate.SILENT, Fate.DEAD)


@dataclass
class World:
    """Nodes are numbered from 0: first the voters, then the learners, then other addresses."""

    fates: list[Fate]
    voters: int
    members: int
    listed: list[int]  # the client's servers
    has_larger_quorum: bool = False
    is_noticed: bool = True  # the faults are older than an election timeout
    has_new_leader: bool = False  # it counts every member as just heard

    # --- the oracle

    @property
    def is_healthy(self) -> bool:
        """Whether all members work, and the client is given only their addresses."""
        fates = self.fates[: self.members]
        do_all_follow = fates.count(Fate.FOLLOWING) == self.members - 1
        return Fate.LEADING in fates and do_all_follow and max(self.listed) < self.members

    @property
    def quorum(self) -> int:
        if self.has_larger_quorum:
            return min(self.voters, (self.voters + 1) // 2 + 1)
        return self.voters // 2 + 1

    def write_succeeds(self) -> bool | None:
        """Whether a new client could write. None means that it may use either of two clusters."""
        met = [self.fates[node] for node in self.listed]
        foreign = [fate for fate in met if fate in ANSWERS_AS_FOREIGN]
        meets_member = any(fate in ANSWERS_AS_MEMBER for fate in met)
        if len(foreign) + meets_member > 1:
            return None
        if not meets_member:
            return foreign == [Fate.FOREIGN]
        voters = self.fates[: self.voters]
        return any(
            leader in voters and 1 + sum(map(voters.count, followers)) >= self.quorum
            for leader, followers in FOLLOWERS.items()
        )

    # --- what the nodes say

    def look(self, elapsed_ms: int) -> Look:
        """Ask the listed nodes and those that they name, `elapsed_ms` after the first look."""
        found = {}
        wanted = list(self.listed)
        for node in wanted:
            if address(node) not in found:
                answer = found[address(node)] = self._answer(node, elapsed_ms)
                if isinstance(answer, NodeStatus):
                    wanted += [int(member.address[2:]) - 1 for member in answer.members]
        return Look([address(node) for node in self.listed], found)

    def _answer(self, node: int, elapsed_ms: int) -> NodeStatus | str:
        fate = self.fates[node] if node < len(self.fates) else Fate.DEAD
        if fate is Fate.DEAD:
            return f"{address(node)}: connection refused"
        if fate in (Fate.SILENT, Fate.FIREWALLED):
            return f"{address(node)}: no reply"
        if fate in ANSWERS_AS_MEMBER:
            return self._member_status(node, elapsed_ms)
        status = _status(node, node_id=100 + node)
        if fate is Fate.JOINING:
            status.cluster_id, status.role, status.term = bytes(16), "joining", 0
            status.founded = False
            return status
        status.cluster_id = bytes([node + 1]) * 16
        status.members = [MemberStatus(status.node_id, status.address, True, True, 100, 0)]
        if fate is Fate.FOREIGN:
            status.role, status.leader = "leader", status.address
        else:
            status.members += [MemberStatus(n, address(n), True, False) for n in (50, 51)]
        return status

    def _member_status(self, node: int, elapsed_ms: int) -> NodeStatus:
        fate = self.fates[node]
        status = _status(node, node_id=node + 1)
        is_stale = fate in (Fate.STALE_LEADER, Fate.STALE_FOLLOWER)
        leader = Fate.STALE_LEADER if is_stale else Fate.LEADING
        status.term -= is_stale
        if self.has_larger_quorum:
            status.quorum_rule = QuorumRule.HALF_ROUNDED_UP_PLUS_ONE
        if fate is leader:
            status.role = "leader"
        if fate is not Fate.CUT_OFF and leader in self.fates:
            status.leader = address(self.fates.index(leader))
        elif fate is not Fate.CUT_OFF and not self.is_noticed:
            status.leader = address(0)  # which has just failed
        together = () if fate is Fate.CUT_OFF else (leader, *FOLLOWERS[leader])
        for other in range(self.members):
            member = MemberStatus(other + 1, address(other), other < self.voters, True, 100, 5)
            member.stays = not member.voter
            if other != node and self.fates[other] not in together:
                member.silent_ms = 20 + elapsed_ms
                if self.is_noticed:
                    member.reachable = False
                    member.silent_ms += 60_000
                elif self.has_new_leader:
                    member.match_index, member.silent_ms = 0, 20
            status.members.append(member)
        return status


def address(node: int) -> str:
    return f"h:{node + 1}"


def _status(node: int, node_id: int) -> NodeStatus:
    """Return the status of a follower that knows no leader and no members."""
    indexes = dict.fromkeys(("commit_index", "applied_index", "last_index", "stable_index"), 100)
    return NodeStatus(
        OURS,
        node_id,
        boot=1,
        role="follower",
        term=TERM,
        snapshot_index=0,
        digest=7,
        founded=True,
        quorum_rule=QuorumRule.MAJORITY,
        address=address(node),
        leader="",
        version="test",
        members=[],
        **indexes,
    )


def random_world(seed: int) -> World:
    """Return a world with no faults, a few, or many."""
    chance = random.Random(seed)
    voters = chance.choice((1, 2, 3, 3, 3, 4, 5, 5))
    members = voters + chance.choice((0, 0, 1, 2))
    fates = [Fate.LEADING] + [Fate.FOLLOWING] * (members - 1)
    fault_share = chance.choice((0.0, 0.2, 0.5, 0.9))
    faults = chance.sample(FAULTS, chance.randint(1, 3))  # a few kinds, so that each can prevail
    for node in range(members):
        if chance.random() < fault_share:
            fates[node] = chance.choice(faults)
    if fault_share and chance.random() < 0.25:
        fates[chance.randrange(voters)] = Fate.STALE_LEADER
    fates += chance.choices(OUTSIDERS, k=chance.choice((0, 0, 1, 2)))
    return World(
        fates,
        voters,
        members,
        listed=chance.sample(range(len(fates)), chance.randint(1, len(fates))),
        has_larger_quorum=chance.random() < 0.2,
        is_noticed=chance.random() < 0.5,
        has_new_leader=chance.random() < 0.3,
    )
