"""Settling: the second phase of a simulation. Everything heals; what must come of it, in time.

Rules: every node runs and is reached. Then a leader is there, every client and every operator is
answered, due schedules tick, all members whose data is whole are equal, emptied and healed nodes
are members again and no two members share an address, logs are cut, learners are voters unless they
stay learners, a target that can be reached is reached, and whoever was removed knows it. Nodes
find the damaged pages of their snapshots by themselves, and free the pages that are dead. Finally,
neither a follower that was cut off for a while nor a removed node that starts again may depose the
leader. None of this is required if no quorum of undamaged nodes is left;
SimulatedCluster.can_decide says when that happens. Nor is it if a message has no good copy left.

What only a person can do is done here too: a node that asks somebody who belongs no more, or that
founded a cluster of itself where no member was, is emptied and told whom to ask.
"""

from collections.abc import Callable
from functools import partial

from raftnet.machine.snapshot.state import encode_state
from raftnet.node.membership.phases import Phase
from raftnet.node.state import Start
from raftnet.raft.membership import Membership
from raftnet.wire.frames import Kind
from raftnet.wire.snapshots import encode_take_snapshot
from tools.simulation.diskwork import DiskProfile
from tools.simulation.network import NetworkProfile
from tools.simulation.node import SimulatedNode
from tools.simulation.operators import SimulatedOperator
from tools.simulation.pagerules import LOST, unreadable, what_is_lost, what_leaks
from tools.simulation.promises import InvariantError
from tools.simulation.snapshotrules import why_too_long

_HEAL_LIMIT_MS = 40_000
_SLOWNESS_REMEMBERED = 5        # times as long: timeouts that were measured on a slow network
_SETTLE_MS = 100
_HELP_EVERY_MS = 3_000
# A settled leader's follower is cut off for so long, and has so long to come back.
_ABSENCE_MS, _RETURN_MS = 3_000, 1_000
_TIMEOUTS = 2               # and as many election timeouts


class _Stuck(Exception):
    """No quorum of whole nodes is left."""


class Settling:
    """Of one cluster, after its faults."""

    def __init__(self, cluster):
        self._cluster = cluster
        self._scheduler = cluster.scheduler
        self._help_ms = 0
        # A slow network stays as it is in half of the runs.
        self._stays_slow = cluster.slowness > 1 and cluster.seed % 2 == 0

    def run(self) -> bool:
        """False where no quorum of whole nodes is left. Raises InvariantError."""
        cluster = self._cluster
        self.heal()
        try:
            self._await(self._who_is_waiting)
            if cluster.has_jobs:
                self._end_schedules()
            self._drain()
            self.converge()
            if cluster.has_tiny_pages:
                self._await_freed_pages()
            self._await(self._who_is_owed_an_answer)
            self._cut_off_a_follower()
        except _Stuck:
            cluster.note("", "no quorum of intact nodes is left")
            return False
        return True

    def heal(self) -> None:
        """Repair all faults. A shard needs only this and `converge`."""
        cluster = self._cluster
        cluster.note("", "all faults are repaired")
        cluster.faults.end()
        cluster.network.heal()
        if not self._stays_slow:
            cluster.network.profile = NetworkProfile()
            cluster.round_trip_ms = cluster.network.profile.round_trip_ms
        # What is lost or damaged is lost for good here, and sent again on a real connection.
        cluster.network.profile.loss = cluster.network.profile.corrupt = 0
        for node in list(cluster.nodes.values()):
            node.disk_profile = DiskProfile()
            node.disk.full = False
            node.disk.fail_at(0)
            node.down_until_ms = 0
            node.dies_switching = False
            if node.running and node.paused:
                node.resume()
        for node in list(cluster.nodes.values()):
            if not node.running and cluster.nodes.get(node.address) is node:
                node.boot()
        for caller in [*cluster.callers, *cluster.watchers]:
            caller.stopping = True
        for operator in cluster.operators:
            operator.give_up()

    def converge(self) -> None:
        """Wait until all members have the same state."""
        self._await(lambda: self._who_has_damaged_pages() or self._what_is_missing())
        self._check_states()

    def _who_is_waiting(self) -> str:
        is_idle = all(caller.idle for caller in self._cluster.callers)
        return "" if is_idle else "a client is still waiting for a reply"

    def _end_schedules(self) -> None:
        """Wait until the leader has tried each due schedule, and then remove all schedules."""
        ticks, since_ms = self._cluster.job_invariants.ticks, self._scheduler.now_ms

        def what_is_missing() -> str:
            leader = self._leader()
            if leader is None:
                return "there is no single leader"
            overdue = ticks.overdue(leader.calendar, since_ms)
            return f"the leader does not tick {overdue}" if overdue else ""

        self._await(what_is_missing)
        while ticks.plans:
            self._cluster.workers[0].unschedule(list(ticks.plans))
            self._await(self._who_is_waiting)

    def _drain(self) -> None:
        drainer = self._cluster.clients[0]
        while True:
            before = len(drainer.received)
            drainer.drain()
            self._await(lambda: "" if drainer.idle else "the queue is not empty")
            if len(drainer.received) == before:
                break

    def _await_freed_pages(self) -> None:
        """A snapshot also pins the pages that were alive outside the machine when it was ordered.
        So a node that seems to leak gets a newer entry, and takes another snapshot."""
        cluster = self._cluster
        for node in list(cluster.nodes.values()):
            if cluster.invariants.membership.member(node.node_id) is not None:
                self._await(partial(self._what_leaks, node))
        self._await(self._who_is_waiting)

    def _what_leaks(self, node: SimulatedNode) -> str:
        if not node.running:
            return f"{node.address} is not running"
        cluster, leak = self._cluster, what_leaks(node)
        if leak and cluster.clients[0].idle and node.replica.snapshots.is_idle and not (
                node.replica.snapshots._kept):
            cluster.clients[0].drain()
            cluster.operators.append(SimulatedOperator(
                cluster, len(cluster.operators), Kind.TAKE_SNAPSHOT, encode_take_snapshot(True),
                node.address))
        return leak

    def _await(self, what_is_missing: Callable[[], str]) -> None:
        """Until nothing is missing."""
        cluster, scheduler = self._cluster, self._scheduler
        limit_ms = _HEAL_LIMIT_MS * (1 if self._cluster.slowness == 1 else
                                     _SLOWNESS_REMEMBERED + self._stays_slow * cluster.slowness)
        end = scheduler.now_ms + limit_ms
        while (missing := what_is_missing()):
            if not cluster.can_decide():
                raise _Stuck
            if scheduler.now_ms >= end:
                members = [cluster.holder(m.node_id) for m in cluster.invariants.membership.members]
                if lost := what_is_lost([node for node in members if node is not None]):
                    cluster.note("", f"no good copy is left of {lost}")
                    cluster.paging_counts[LOST] += 1
                    raise _Stuck
                raise InvariantError(f"liveness: {limit_ms} ms passed, and {missing}")
            if scheduler.now_ms >= self._help_ms:
                self._help_ms = scheduler.now_ms + _HELP_EVERY_MS
                self._help_who_asks_in_vain()
            cluster.run_until(scheduler.now_ms + _SETTLE_MS)

    # --- what must come of it

    def _leader(self) -> SimulatedNode | None:
        """The only one, if there is one."""
        found = [n for n in self._cluster.nodes.values() if n.running and n.state.leads
                 and not self._cluster.is_foreign(n)]
        return found[0] if len(found) == 1 else None

    def _what_is_missing(self) -> str:
        """"": nothing; else in words."""
        cluster = self._cluster
        leader = self._leader()
        if leader is None:
            return "there is no single leader"
        log = leader.state.raft.log
        membership = log.membership
        if log.membership_index > log.commit_index:
            return "a membership change is in progress"
        applied = leader.state.machine.applied_index, leader.state.machine.digest
        for node in cluster.nodes.values():
            if not node.running:
                return f"{node.address} is not running"
            replica = node.replica
            if replica.state.phase is not Phase.RUNNING or cluster.is_foreign(node):
                return f"{node.address} has not joined the cluster"
            if replica.state.machine.is_lent:
                return f"{node.address} is still applying an entry"
            if membership.member(node.node_id) is None:
                if not replica.state.is_removed and self._reaches_a_member(node, membership):
                    return f"{node.address} does not know that it was removed"
            elif (replica.state.machine.applied_index, replica.state.machine.digest) != applied:
                return f"{node.address} does not have the leader's state"
            elif node.sectors.bad_name:
                return f"{node.address} has not replaced its damaged {node.sectors.bad_name}"
            elif (too_long := why_too_long(node)):
                return too_long
        return self._what_is_missing_of(membership)

    def _what_is_missing_of(self, membership: Membership) -> str:
        cluster = self._cluster
        if len({m.address for m in membership.members}) < len(membership.members):
            return "two members share an address"
        for member in membership.members:
            holder = cluster.holder(member.node_id)
            if holder is None:
                continue        # only a person can remove it
            if holder.address != member.address:
                return f"the node at {holder.address} is still listed at {member.address}"
            if not member.voter and not member.stays:
                return f"{member.address} is still a learner"
        if membership.target and all(self._may_become_a_member(a) for a in membership.target):
            return f"the target membership {membership.target} has not been reached"
        return ""

    def _check_states(self) -> None:
        """Equal nodes have equal states, to the byte; some of them came out of snapshots."""
        leader = self._leader()
        state = b"".join(encode_state(leader.state.machine))
        for node in self._cluster.nodes.values():
            machine = node.state.machine
            if (machine.applied_index == leader.state.machine.applied_index
                    and not node.damaged_pages and b"".join(encode_state(machine)) != state):
                raise InvariantError(f"equal states at equal applied index: {node.address} and "
                                     f"{leader.address} differ at index {machine.applied_index}")

    def _may_become_a_member(self, address: str) -> bool:
        """Whether somebody is there, and no removed node, which only a person can empty."""
        node = self._cluster.nodes.get(address)
        return node is not None and not (node.running and node.state.raft is not None
                                         and node.state.is_removed)

    def _who_is_owed_an_answer(self) -> str:
        owed = [o.name for o in self._cluster.operators if o.is_owed_an_answer]
        return f"no reply has reached {', '.join(owed)}" if owed else ""

    def _reaches_a_member(self, node: SimulatedNode, membership: Membership) -> bool:
        """Whether where a removed node looks for members is one."""
        addresses = {m.address for m in node.state.raft.membership.members}
        return any(m.address in addresses and self._cluster.holder(m.node_id) is not None
                   for m in membership.members)

    # --- what a person does

    def _who_has_damaged_pages(self) -> str:
        """A node verifies only its snapshot's pages by itself. It may never read other damaged
        pages, so a restart drops those."""
        for node in self._cluster.nodes.values():
            if node.damaged_pages and self._cluster.belongs(node.address):
                snapshot = node.state.store.snapshot if node.running else None
                if node.running and not (snapshot and unreadable(node.disk, snapshot.pages)):
                    node.crash(power_loss=False)
                return f"{node.address} has not repaired its damaged pages"
        return ""

    def _help_who_asks_in_vain(self) -> None:
        cluster = self._cluster
        membership = cluster.invariants.membership
        if not membership.members:
            return
        for node in list(cluster.nodes.values()):
            if node.running and self._asks_in_vain(node, membership):
                contact = cluster.contact(node)
                if contact:
                    cluster.note(node.address, "cannot reach the cluster; restarting it with a new "
                                 "contact")
                    node.crash(power_loss=False)
                    cluster.empty(node, Start(node.address, join=contact))
                    node.boot()

    def _asks_in_vain(self, node: SimulatedNode, membership: Membership) -> bool:
        """Whether nobody who belongs to the cluster will ever hear it."""
        cluster, replica = self._cluster, node.replica
        wanted = membership.members_at(node.address) or node.address in membership.target
        if replica.state.raft is not None:
            # A lone founder leaves its own cluster, unless it took in another newcomer; and that
            # one, if its founder was emptied again before it sent an entry, waits for ever.
            # It also stays if its first entries have left its cache, because it cannot tell that
            # they hold no data. Only the simulator's tiny memory limits evict so few entries.
            raft = replica.state.raft
            return cluster.is_foreign(node) and (
                not wanted or len(raft.membership.members) != 1 or raft.log.memory_from > 1)
        asking = replica.state.asking
        healing = replica.state.store.healing
        if healing is not None and wanted:
            contacts = list(healing.contacts)
        elif asking is None:
            contacts = replica.state.founders.addresses
        elif healing is None and node.start.join == asking.contact or wanted:
            contacts = [asking.contact]
        else:
            return True     # a founder, and who heals, returns only to where a member was
        return not any(cluster.belongs(address) for address in contacts
                       if address != node.address)

    # --- a settled leader stays

    def _cut_off_a_follower(self) -> None:
        """Who was away too long to have a leader must not cost the others theirs (thesis 9.6), and
        who was removed must not either when it begins anew."""
        cluster = self._cluster
        self._await(lambda: self._what_is_missing() or (
            "" if all(n.disk_idle for n in cluster.nodes.values()) else "a disk is still busy"))
        leader = self._leader()
        membership = leader.state.raft.membership
        voters = [m for m in membership.members if m.voter and cluster.is_whole(m.node_id)]
        others = [m.address for m in voters if m.address != leader.address]
        if len(others) <= membership.quorum - 1 or cluster.speeds_differ:
            # Without one of them the leader has no quorum, and must step down; and a clock at
            # double speed is out of patience before one at half speed sends a heartbeat.
            return
        away = others[self._scheduler.randint(0, len(others) - 1)]
        term = leader.state.raft.current_term
        cluster.note(away, "is cut off from the others")
        for other in cluster.nodes:
            cluster.network.cut(away, other)
            cluster.network.cut(other, away)
        for node in list(cluster.nodes.values()):
            if membership.member(node.node_id) is None:
                node.crash(power_loss=False)
        # Long enough that its timeout passes, whatever that is.
        timeout_ms = cluster.nodes[away].state.raft.election_timeout_ms
        cluster.run_until(self._scheduler.now_ms + _ABSENCE_MS + _TIMEOUTS * timeout_ms)
        cluster.note(away, "is reconnected")
        cluster.network.heal()
        cluster.run_until(self._scheduler.now_ms + _RETURN_MS + timeout_ms)
        leads = leader.running and leader.state.leads
        if not leads or leader.state.raft.current_term != term:
            raise InvariantError("a returning node does not depose a stable leader: "
                                 f"{leader.address} lost the leadership of term {term} when {away} "
                                 "reconnected")
