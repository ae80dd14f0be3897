"""SimulatedCluster: nodes, network, disks, clocks and clients in one process, out of one seed.

Two phases. Faults (faults.py, memberfaults.py), with the invariants checked after every event. Then
everything that can be healed is healed, and what must come of that within a bounded time is in
settling.py; then the histories are judged.

Addresses and identities are apart: `nodes` has who is at an address now, `lost` the node ids whose
data is gone, `holder` finds the node whose directory has an identity.
"""

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from raftnet.machine.machine import Machine
from raftnet.node.state import Start
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.membership import Membership
from raftnet.raft.types import Job
from raftnet.storage.store import Store
from raftnet.wire.frames import Kind
from tools.simulation import faults
from tools.simulation.caller import Caller
from tools.simulation.client import QUEUES, SimulatedClient
from tools.simulation.collector import collector_off
from tools.simulation.disk import SimulatedDisk
from tools.simulation.events import Scheduler
from tools.simulation.faults import Faults
from tools.simulation.invariants import InvariantError, Invariants
from tools.simulation.jobinvariants import JobInvariants
from tools.simulation.jobworkers import JobWorker
from tools.simulation.limits import (
    draw_config, draw_job_limits, draw_message_limits, draw_slices, draw_work_limits)
from tools.simulation.memberfaults import MOVE_ALL, MOVE_ALL_PERCENT
from tools.simulation.memory import SimulatedMemory
from tools.simulation.messageworkers import MessageWorker
from tools.simulation.network import NetworkProfile, SimulatedNetwork
from tools.simulation.node import SimulatedNode
from tools.simulation.operators import SimulatedOperator
from tools.simulation.pagerules import PageRules
from tools.simulation.receiveworkers import ReceiveWorker
from tools.simulation.settling import Settling
from tools.simulation.trace import Trace
from tools.simulation.watchers import SimulatedWatcher
from tools.simulation.workers import SimulatedWorker
from tools.simulation.workhistory import WorkHistory, renumber

_PORT = 5001
_RESTART_MS_MAX = 5_000
_EVENTS_A_MOMENT_MAX = 50_000   # more, and time would stand still: they cause each other
_USUAL_ROUND_TRIP_MS = 500
DURATION_MS = 30_000            # of the faults; longer on a slow network
# Networks as bad as people's, in the words of tc; the first is that of tools/demo.py.
SLOW_NETWORKS = (
    "delay 1000ms 50ms reorder 8% corrupt 5% duplicate 2% 5% loss 5%",
    "delay 1000ms 50ms reorder 8% corrupt 5% duplicate 2% 5% loss 5%",
    "delay 400ms 300ms loss 15% duplicate 5%",
    "delay 100ms 20ms loss 30%",
    "delay 20ms 5ms reorder 30% corrupt 2% duplicate 20% loss 10%")
_SLOW_PERCENT = 12          # of the seeds
_WORKLESS_PERCENT = 50      # of the seeds without jobs have plain clients only
_WORKERS_MAX = 4
_JOB_WORKERS = (1, 2, 2, 3)
_WATCHERS_MAX = 3
_TELL_MS = 5_000             # a watcher is told everything so soon
_STORED_PERCENT = 50        # of them have one or another of the faults around snapshots and files
_EMPTIED = "a wiped node never votes under its old id"
_SET_ASIDE = "a damaged node never votes or acknowledges under its old id"


@dataclass(slots=True)
class Profile:
    """What a seed draws, unless it is given: the network, and how often which faults come."""

    network: NetworkProfile = field(default_factory=NetworkProfile)
    fault_every_ms: int = 1_500
    faults: tuple[str, ...] = faults.KINDS


class SimulatedCluster:
    """A cluster of `count` founders, some clients and some workers, from one seed.

    `workers` None: drawn too. `with_jobs`: the workers also use groups, limits, results, topics and
    schedules, and wall clocks jump. Unless `with_messages` is false, they then also cancel, promote
    and list single messages. `tiny_pages`: the nodes page almost every body, and their page
    files fail if the profile has any faults. `beside` has a scheduler, network and trace to share.
    `with_memory`: in some seeds the nodes run short of memory. `with_receives`: workers with jobs
    also send RECEIVE and SETTLE; by default in two of five seeds. `with_bad_sectors`: in most
    seeds, files are also damaged under running nodes.
    """

    def __init__(self, seed: int, count: int = 3, clients: int = 3, profile: Profile | None = None,
                 network: NetworkProfile | None = None,
                 echo: Callable[[str], None] | None = None, workers: int | None = None,
                 with_tokens: bool = True, with_endings: bool | None = None,
                 with_jobs: bool = False, with_messages: bool = True, tiny_pages: bool = False,
                 beside=None, with_memory: bool = False, with_receives: bool | None = None,
                 with_bad_sectors: bool = False):
        self.seed = seed
        self.has_tiny_pages = tiny_pages
        self.paging_counts: Counter[str] = Counter()        # of all page files
        self.page_rules = PageRules(self.paging_counts)
        # Workers also change the table of tokens. With the other seeds, recorded runs stay equal.
        self.has_tokens = with_tokens and seed % 4 == 3
        # Workers also send RELEASE and REJECT. None: in the runs that have tokens.
        self.has_endings = self.has_tokens if with_endings is None else with_endings
        self.scheduler = beside.scheduler if beside else Scheduler(seed)
        self.chosen = random.Random(f"snapshots {seed}")    # other draws stay as they are
        self.config = draw_config(seed)
        draw_slices(self.config, seed)
        self.memory = SimulatedMemory(seed, self.config, lambda: self.scheduler.now_ms,
                                      lambda: self.faults.running) if with_memory else None
        workers = self._draw_workers(with_jobs) if workers is None else workers
        self.has_jobs = with_jobs and workers > 0
        if self.has_jobs:
            draw_job_limits(self.config, seed)
            draw_message_limits(self.config, seed)
        if workers:
            draw_work_limits(self.config, seed)
        self.job_invariants = JobInvariants(Machine(self.config.machine, self.config.wire))
        self.work_history = WorkHistory(self.config.machine)
        self.trace = beside.trace if beside else Trace(echo)
        self.profile = profile or self._draw_profile(with_bad_sectors)
        self.has_bad_sectors = not set(faults.SECTOR_KINDS).isdisjoint(self.profile.faults)
        if network is not None:
            self.profile.network = network
        self.network = (beside.network if beside
                        else SimulatedNetwork(self.scheduler, self.profile.network))
        # On a slow network everything takes longer, what goes wrong too.
        self.round_trip_ms = self.profile.network.round_trip_ms
        self.slowness = 1 + self.round_trip_ms // _USUAL_ROUND_TRIP_MS
        self.faults = Faults(self, self.profile.faults,
                             self.profile.fault_every_ms * self.slowness)
        self.invariants = Invariants(self._ran_within, self._committed)
        self.founders = count
        self.lost: set[int] = set()         # node ids whose data is gone
        self.is_stuck = False               # in the end no quorum of whole nodes was left
        self.speeds_differ = False          # wildly: some run at half or double
        self.nodes: dict[str, SimulatedNode] = {}       # by address
        self._ran_ms: dict[int, int] = {}   # by node id: when its last process ended
        self._addresses = 0                 # given so far
        addresses = [self.new_address() for _ in range(count)]
        for address in addresses:
            self.add(Start(address, founders=list(addresses)))
        self.clients = [SimulatedClient(self, number) for number in range(clients)]
        if with_receives is None:
            with_receives = with_messages and seed % 5 in (2, 4)
        job_worker = (ReceiveWorker if with_receives else MessageWorker if with_messages
                      else JobWorker)
        worker = job_worker if self.has_jobs else SimulatedWorker
        self.workers = [worker(self, number) for number in range(workers)]
        self.watchers = [SimulatedWatcher(self, number)
                         for number in range(self._draw_watchers() if workers else 0)]
        self.operators: list[SimulatedOperator] = []

    def _draw_workers(self, with_jobs: bool) -> int:
        chosen = random.Random(f"workers {self.seed}")      # the other draws stay as they are
        if with_jobs:
            return chosen.choice(_JOB_WORKERS)
        return 0 if chosen.randrange(100) < _WORKLESS_PERCENT else chosen.randint(1, _WORKERS_MAX)

    def _draw_profile(self, with_bad_sectors: bool) -> Profile:
        randint, chance = self.scheduler.randint, self.scheduler.chance
        delay = randint(0, 40) if chance(50) else 1
        network = NetworkProfile(delay, randint(0, delay), *(
            randint(0, 10) if chance(40) else 0 for _ in range(3)),
            corrupt=randint(0, 3) if chance(30) else 0)
        names = tuple(name for name in faults.KINDS if name not in faults.STORED_KINDS
                      and chance(60))
        every_ms = randint(300, 4_000)
        names += tuple(name for name in faults.STORED_KINDS
                       if self.chosen.randrange(100) < _STORED_PERCENT)
        if random.Random(f"moves {self.seed}").randrange(100) < MOVE_ALL_PERCENT:
            names += (MOVE_ALL,)
        if self.has_tiny_pages:
            names += random.Random(f"page faults {self.seed}").randint(0, 3) * faults.PAGE_KINDS
        if with_bad_sectors:
            names += random.Random(f"sectors {self.seed}").randint(0, 2) * faults.SECTOR_KINDS
        chosen = random.Random(f"network {self.seed}")  # the other draws stay as they are
        if chosen.randrange(100) < _SLOW_PERCENT:
            network = NetworkProfile.parse(chosen.choice(SLOW_NETWORKS))
        return Profile(network, every_ms, names)

    # --- what faults do with the nodes

    def new_address(self) -> str:
        """One that nobody has had."""
        self._addresses += 1
        return f"127.0.0.1:{_PORT + self._addresses - 1}"

    def add(self, start: Start) -> SimulatedNode:
        """A node with an empty directory, started soon."""
        node = SimulatedNode(self, start, self.config)
        self.nodes[start.address] = node
        self.scheduler.after(self.scheduler.randint(0, 200), lambda: self._start(node))
        return node

    def ask(self, kind: Kind, body: bytes, at: str = "") -> None:
        """An operator asks the leader, or the node `at`, for a change; not after the faults."""
        if self.faults.running:
            number = len(self.operators)
            self.operators.append(SimulatedOperator(self, number, kind, body, at))

    def lose(self, node_id: int, invariant: str) -> None:
        """The data of that identity is gone: a further promise of it breaks the invariant."""
        self.lost.add(node_id)
        self.invariants.promises.end(node_id, invariant)

    def empty(self, node: SimulatedNode, start: Start | None = None) -> None:
        """The directory of a node that does not run is emptied; it is started by `start`, or by one
        of the commands that people may give. An old copy beside its owner goes for good."""
        assert not node.running
        if node.old_copy and self.holder(node.node_id) is not None:
            self.retire(node)
            return
        if node.node_id:
            self.lose(node.node_id, _EMPTIED)
        self.note(node.address, "data directory wiped")
        node.disk = SimulatedDisk(node.address)
        node.old_copy = node.damaged = False
        node.damaged_pages = set()
        node.times_healed = 0
        node.node_id, node.last_membership = 0, (0, Membership(b"", ()))
        node.start = start or self._draw_start(node)

    def _draw_start(self, node: SimulatedNode) -> Start:
        contact = self.contact(node)
        how = self.scheduler.randint(0, 2)
        if how == 0 or not contact:
            return node.start           # the same command as ever
        if how == 1:
            return Start(node.address, join=contact)
        return Start(node.address, founders=[node.address])

    def retire(self, node: SimulatedNode) -> None:
        """A node that does not run is never started again."""
        assert not node.running
        self.note(node.address, "shut down permanently")
        if not node.old_copy:
            self.lost.add(node.node_id)
        del self.nodes[node.address]

    def move(self, node: SimulatedNode, contact: str) -> None:
        """A node that does not run will be started at another address."""
        assert not node.running
        del self.nodes[node.address]
        moved = node.address
        node.address = self.new_address()
        self.note(node.address, f"moved here from {moved}")
        node.start = Start(node.address, join=contact)
        self.nodes[node.address] = node

    # --- what nodes tell

    def note(self, place: str, what: str, kind: int = 0, body: bytes = b"") -> None:
        """An event for the trace."""
        self.trace.note(self.scheduler.now_ms, place, what, kind, body)

    def opened(self, node: SimulatedNode, store: Store) -> None:
        """A process has read its directory: what it promised must be there, or it found damage and
        is another node now. It knows nobody yet, so an old copy that was not noticed is taken
        away."""
        if not node.old_copy:
            healing = store.healing
            if healing is not None and healing.number != node.times_healed:
                self._gave_up(node, "it set its files aside")
                node.times_healed = healing.number
                self.lose(node.node_id, _SET_ASIDE)
                if store.node_id == node.node_id:
                    raise InvariantError(f"{_SET_ASIDE}: {node.address} kept its node id")
            self.invariants.reopened(node, store)
        elif store.healing is not None and store.node_id != node.node_id:
            # The copy was damaged too. Its files were set aside, so this is a new node.
            node.old_copy, node.times_healed = False, store.healing.number
        self.page_rules.opened(node, store)
        node.damaged = False
        for other in list(self.nodes.values()):
            if other is not node and other.old_copy:
                if other.running:
                    other.crash(power_loss=False)
                self.empty(other)

    def found_damage(self, node: SimulatedNode, what) -> None:
        """A node says that its files are damaged: right, if they are."""
        if not (node.damaged or node.damaged_pages or node.old_copy):
            raise InvariantError(f"acknowledged entries survive any crash: {node.address} reported "
                                 f"damage, but no damage was injected: {what}; "
                                 f"{self.trace.last(2)}")

    def _gave_up(self, node: SimulatedNode, what: str) -> None:
        self.found_damage(node, what)
        if not (node.damaged or node.old_copy):
            raise InvariantError(f"damaged pages cost no identity: {node.address}: {what}")

    def refused_to_start(self, node: SimulatedNode) -> None:
        """A damaged directory was noticed, and nobody is known who could heal it. It is emptied."""
        self._gave_up(node, "it refused to start")
        self.empty(node)

    def stopped_itself(self, node: SimulatedNode) -> None:
        """A node was told that its directory is an old copy: right, if it is one."""
        if not node.old_copy:
            raise InvariantError(f"only an outdated copy is rejected as outdated: {node.address} "
                                 "stopped, although its data directory is up to date: "
                                 f"{self.trace.last(1)}")
        self.empty(node)

    def ended(self, node: SimulatedNode) -> None:
        """A process ended: it is started again later."""
        self.invariants.forget_life(node)
        self.page_rules.ended(node)
        if not node.old_copy:
            self._ran_ms[node.node_id] = self.scheduler.now_ms
        self.scheduler.after(self.scheduler.randint(50, _RESTART_MS_MAX),
                             lambda: self._start(node))

    def jobs_durable(self, node: SimulatedNode, jobs: list[Job]) -> None:
        """A node's disk is done with these: their promises leave now."""
        self.invariants.durable(node, jobs)
        for job in jobs:
            if job.install is not None:
                self.page_rules.installed(node, job.install)

    def votes_durable(self, node: SimulatedNode, jobs: list[Job]) -> None:
        """A node's disk is full, but terms and votes of these are on it: their promises leave."""
        self.invariants.durable(node, [Job(job.number, job.hard_state, []) for job in jobs])

    def _draw_watchers(self) -> int:
        return random.Random(f"watchers {self.seed}").randint(0, _WATCHERS_MAX)

    @property
    def callers(self) -> list[Caller]:
        """Everybody who asks the cluster for something with a session."""
        return [*self.clients, *self.workers]

    def _committed(self, entry: Entry) -> None:
        self.work_history.committed(entry, self.scheduler.now_ms)
        if self.memory and self.job_invariants.machine.executor.throttle.is_on:
            self.memory.counts["throttled entries"] += 1
        if self.has_jobs:
            is_batch = entry.kind == EntryKind.BATCH
            leader = self.invariants.leader_of(entry.term).calendar if is_batch else None
            self.job_invariants.apply(entry, self.scheduler.now_ms, leader)

    def check(self, node: SimulatedNode) -> None:
        """After every event."""
        self.invariants.check(node)
        if self.has_tiny_pages:
            self.page_rules.check(node)

    def _start(self, node: SimulatedNode) -> None:
        if self.nodes.get(node.address) is not node or node.running:
            return
        if self.scheduler.now_ms < node.down_until_ms:
            self.scheduler.after(node.down_until_ms - self.scheduler.now_ms,
                                 lambda: self._start(node))
            return
        node.boot()

    # --- who is there

    @property
    def is_founded(self) -> bool:
        """Whether some node says so: before that, a loss may end the founding for good."""
        return any(n.running and n.state.why_not_serving() is None and not self.is_foreign(n)
                   for n in self.nodes.values())

    def is_foreign(self, node: SimulatedNode) -> bool:
        """Whether a running node belongs to another cluster: a lone founder does, at first."""
        return (node.state.raft is not None
                and node.state.cluster_id != self.invariants.cluster_id)

    def holder(self, node_id: int) -> SimulatedNode | None:
        """The node whose directory has that identity; None: nobody's."""
        for node in self.nodes.values():
            if node.node_id == node_id and not node.old_copy:
                return node
        return None

    def is_whole(self, node_id: int) -> bool:
        """Whether that identity has its vote and log. Damage counts before the node finds it."""
        if node_id in self.lost:
            return False
        holder = self.holder(node_id)
        return holder is not None and not holder.damaged

    def belongs(self, address: str) -> bool:
        """Whether a member is at that address, by its identity."""
        node = self.nodes.get(address)
        return (node is not None and not node.old_copy
                and self.invariants.membership.member(node.node_id) is not None)

    def contact(self, node: SimulatedNode) -> str:
        """The address of another node that runs and is a member; "": there is none."""
        membership = self.invariants.membership
        found = [n.address for n in self.nodes.values() if n.running and n is not node
                 and not n.old_copy and membership.member(n.node_id) is not None]
        return found[self.scheduler.randint(0, len(found) - 1)] if found else ""

    def memberships(self) -> list[Membership]:
        """The newest that is committed, if any is, and those after it in the log of any node."""
        invariants = self.invariants
        found = [invariants.membership] if invariants.membership_index else []
        for node in self.nodes.values():
            index, membership = node.last_membership
            if node.running and node.state.raft is not None:
                log = node.state.raft.log
                index, membership = log.membership_index, log.membership
            if (index > invariants.membership_index
                    and membership.cluster_id == invariants.cluster_id):
                found.append(membership)
        return found

    def may_lose(self, node: SimulatedNode) -> bool:
        """Whether the data of this node may be lost too: of each membership that may be in effect
        a quorum of whole voters must remain."""
        return self.is_founded and self._quorum_without(node.node_id)

    def can_decide(self) -> bool:
        """Whether a quorum of whole voters is left. It may not be where a directory was emptied in
        the moment in which a change of the members still counted on it."""
        return self._quorum_without(0)

    def _quorum_without(self, node_id: int) -> bool:
        return all(sum(v != node_id and self.is_whole(v) for v in membership.voters)
                   >= membership.quorum for membership in self.memberships())

    def _ran_within(self, node_id: int, duration_ms: int) -> bool:
        holder = self.holder(node_id)
        if holder is not None and holder.running:
            return True
        return (self.scheduler.now_ms - self._ran_ms.get(node_id, -duration_ms)) < duration_ms

    # --- a run

    def run_until(self, end_ms: int, steps: int | None = None) -> None:
        """Let everything up to that moment happen, or so many events in all."""
        scheduler = self.scheduler
        moment_ms, happened = scheduler.now_ms, scheduler.happened
        while (next_ms := scheduler.next_ms) is not None and next_ms <= end_ms and (
                steps is None or scheduler.happened < steps):
            scheduler.step()
            if scheduler.now_ms > moment_ms:
                moment_ms, happened = scheduler.now_ms, scheduler.happened
            elif scheduler.happened - happened > _EVENTS_A_MOMENT_MAX:
                raise InvariantError(f"liveness: more than {_EVENTS_A_MOMENT_MAX} events without "
                                     "the clock advancing")
        if steps is None:
            scheduler.now_ms = max(scheduler.now_ms, end_ms)

    @collector_off()
    def run(self, faults_ms: int = DURATION_MS, steps: int | None = None) -> None:
        """Both phases. Raises InvariantError."""
        self.scheduler.after(self.scheduler.randint(200, 3_000), self.faults.begin)
        self.run_until(faults_ms * self.slowness, steps)
        self.is_stuck = not Settling(self).run()
        if self.workers:
            self._judge_work()
        self.invariants.check_histories(self.clients, drained=not self.is_stuck)

    def _judge_work(self) -> None:
        """All that anybody was told, by the log; and what the nodes hold."""
        if self.watchers and not self.is_stuck:
            applied = self.invariants.highest_commit
            self.run_until(self.scheduler.now_ms + _TELL_MS + 4 * self.round_trip_ms)
            for watcher in self.watchers:
                watcher.look_back(applied)
        for node in self.nodes.values():
            # A lent machine may hold a part of the entry after its applied index.
            if node.running and not (self.is_foreign(node) or node.damaged_pages
                                     or node.state.machine.is_lent):
                self.work_history.look_into(node.address, node.state.machine,
                                            self.scheduler.now_ms)
        model = self.work_history.check()
        for client in self.clients:
            renumber(client.history, model.ids_of(QUEUES))
