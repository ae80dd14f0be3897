"""Applier: committed entries reach the replicated state, and whoever waits for them is answered.

Entries are applied in order, each once. A turn applies for a limited time only, as a node that
applies sends nothing meanwhile. The next turn goes on with what is left.

A single entry may hold work for seconds (machine/cost.py). That is done in the background, while
the loop goes on: the node votes, stores entries, sends heartbeats and tells its status. Until it is
done nobody else uses the machine: requests are held, reads and watches wait (`Machine.is_lent`).

After a start the old entries come from the log file. An installed snapshot puts another machine in
the place of the one before; so does leaving a cluster.
"""

from collections import deque
from collections.abc import Callable, Iterator

from raftnet.machine.dismantle import give_back
from raftnet.machine.machine import Machine
from raftnet.node.auth.connectionrights import ConnectionRights
from raftnet.node.logs.progresslog import executed_text
from raftnet.node.logs.raftevents import log_membership
from raftnet.node.membership.memberrequests import MembershipRequests
from raftnet.node.ports import Task
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.locklines import LockLines
from raftnet.node.serving.recentchanges import Held
from raftnet.node.serving.watches import Watches
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import NodeState
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.membership import decode_membership
from raftnet.raft.types import SnapshotMeta

_MEMBERSHIP = int(EntryKind.MEMBERSHIP)


class Applier:
    """What one node applies to its machine."""

    def __init__(self, state: NodeState, gateway: Gateway, watches: Watches, lock_lines: LockLines,
                 snapshots: Snapshots, requests: MembershipRequests, access: ConnectionRights,
                 clock: Callable[[], float]):
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self._lock_lines = lock_lines
        self._snapshots = snapshots
        self._requests = requests
        self._access = access
        self._slice_s = state.config.gateway.apply_slice_ms / 1000
        self._work_max = state.config.gateway.apply_work_max
        # What the background applies, and what it has put into the ring of the watches for that.
        self._under_way: tuple[Entry, Task, list[Held]] | None = None
        self._waiting: deque[Entry] = deque()           # out of the file, to be applied next
        self._from_file: tuple[int, int] | None = None  # (first, last) that come after these
        self._narrated = 0              # the index up to which a line was said for many
        self._clock = clock             # seconds of any origin; see Replica
        # Entries up to this one are older than this process: queues do not count what they bring.
        # 0: there are none, or none any more.
        self._old_to = 0
        self._counting: Iterator[None] = iter(())       # begins to count, step by step
        self._take_over(state.machine, state.store.last_index)

    def _take_over(self, machine: Machine, old_to: int) -> None:
        """The background gives back what the machine drops. Its queues are to count events behind
        that entry."""
        background = self._state.background     # and not `self`: that would be a cycle
        machine.executor.give_back = lambda dropped: background.run(lambda: give_back(dropped))
        self._old_to = self._state.counted_after = old_to
        if old_to:
            machine.executor.queues.is_counting = False
            self._counting = machine.executor.queues.begin_counting()

    def apply(self) -> None:
        """Apply what is committed, for a slice of time. Whoever asked is answered."""
        state, clock = self._state, self._clock
        if state.machine.is_lent and (self._under_way is None or not self._end_task()):
            return
        if state.is_stalled:
            return
        if self._snapshots.needs_machine:       # before it is lent again
            state.due_ms = 0
            return
        log = state.raft.log
        until = clock() + self._slice_s
        if self._old_to and not self._begin_counting(until):
            state.due_ms = 0
            return
        while True:
            if self._waiting:
                self._apply(self._waiting.popleft())
            elif self._from_file is not None:
                self._read()
                continue
            elif log.applied_index < log.commit_index:
                entry = log.next_to_apply()
                if entry is None:
                    self._from_file = log.hand_to_apply_from_file()
                    continue
                self._apply(entry)
            else:
                return
            if self._under_way is not None and not self._end_task():
                return                      # the end of the task begins a turn
            if clock() > until:
                state.due_ms = 0            # the next turn goes on
                return

    def _begin_counting(self, until: float) -> bool:
        """Once all old entries are applied, let the queues count from zero; False: the next turn
        goes on with that."""
        if self._state.machine.applied_index >= self._old_to:
            for _ in self._counting:
                if self._clock() > until:
                    return False
            self._old_to = 0
        return True

    def _end_task(self) -> bool:
        """Whether the background has applied its entry: then who asked is answered."""
        entry, task, held = self._under_way
        if task.done:
            self._under_way = None
            if task.error is not None:
                raise task.error
            self._apply(entry, held)
        return task.done

    def _apply_beside(self, entry: Entry) -> None:
        """Have the background do what is left of it."""
        machine, hold, held = self._state.machine, self._watches.hold, []

        def work() -> None:
            changes = machine.go_on()
            held.extend(hold(machine.shards.first_index + entry.index, changes))
        self._under_way = entry, self._state.background.run(work), held

    @property
    def is_cut(self) -> bool:
        """Whether entries wait because a turn had applied for long enough."""
        raft = self._state.raft
        return (raft is not None and not self._state.is_stalled
                and self._state.machine.applied_index < raft.log.commit_index)

    def _read(self) -> None:
        """Old entries, which a start has yet to apply: they are not all kept in memory."""
        state = self._state
        first, last = self._from_file
        entries = state.store.read_entries(first, state.config.raft.append_bytes_max, last)
        assert entries, "what is durable and above the base is in the file"
        # Of a million of them a line each, though only counted, would cost more than half as much
        # as applying them.
        self._narrated = entries[-1].index
        state.actions.say("apply", "applying entries %d to %d from the log file", first,
                          self._narrated)
        self._waiting += entries
        self._from_file = (self._narrated + 1, last) if self._narrated < last else None

    def _apply(self, entry: Entry, held: list[Held] | None = None) -> None:
        """Apply it and answer who waits for it, or have the background do the work first."""
        state = self._state
        index, kind = entry.index, entry.kind
        applied = state.machine.apply(entry, self._work_max)
        if applied is None:
            self._apply_beside(entry)
            return
        if state.serving_term:
            self._gateway.applied(index, entry.term, applied, state.now_ms)
            if self._gateway.later or self._gateway.costly.waiting:
                state.due_ms = 0
        if self._access.is_required:
            self._access.follow_removals()
        if applied.changes:
            self._watches.changed(state.machine.shards.first_index + index, applied.changes, held)
            if self._lock_lines.by_key:
                self._lock_lines.changed(applied.changes)
        if state.machine.shards.has_changed:
            self._watches.follow_map()
            self._lock_lines.check_all()
            state.due_ms = 0            # the server starts the mover
        if kind == _MEMBERSHIP:
            state.founded = state.founded or decode_membership(entry.payload).founded
            self._requests.membership_committed(index)
            state.peers_changed = True
            state.due_ms = 0
        if index > self._narrated:
            state.actions.say("executed entries", executed_text, state, entry)

    def installed(self, meta: SnapshotMeta) -> None:
        """The log begins at a snapshot that came from the leader: so does the state."""
        state = self._state
        self.reset(self._snapshots.installed(meta))
        state.founded = state.founded or meta.membership.founded
        state.actions.say("install", "installed %s snapshot up to entry %d",
                          "a member's" if state.is_stalled else "the leader's", meta.index)
        self.membership_appended()
        self._requests.membership_committed(meta.membership_index)

    def membership_appended(self) -> None:
        """The newest membership in the log, committed or not, is another one."""
        state = self._state
        state.peers_changed = True
        state.check_state_version(state.raft.membership)
        log_membership(state)

    def reset(self, machine: Machine) -> None:
        """The state is that of another machine from now on."""
        state = self._state
        state.machine, self._from_file, self._under_way = machine, None, None
        self._take_over(machine, machine.applied_index)
        self._waiting.clear()
        self._narrated = 0
        self._gateway.reset(machine)
        self._watches.reset(machine)
        self._lock_lines.check_all()
        self._access.follow_removals(is_new_machine=True)
