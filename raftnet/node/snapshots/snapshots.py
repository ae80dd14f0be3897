"""Snapshots of one node: making them, cutting the log behind them, giving and receiving them.

A forked copy of the node writes a snapshot (capture.py). If the copy dies, a new process makes the
snapshot from the files (rebuild.py). That snapshot contains every body, so beside a backlog the
fork is tried again first. An order without a name only checks the files. The pages of a snapshot
are pinned from its order until its file is closed.

The log is cut only behind a durable snapshot. It keeps a tail for followers that are merely slow,
and is not cut while one of them installs (receiving.py), up to a bound.

Besides the size of the log, three parts ask for snapshots: footprint.py to shrink the files,
backlog.py to save new pages, and replay.py to keep the next start short. A snapshot that
refers to damaged pages or emptied files (sparsefiles.py) is replaced even without a newer entry.
The same holds if the snapshot or the log is damaged, and a damaged log keeps no tail.
"""

from contextlib import nullcontext

from raftnet.errors import ErrorCode
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.logs.actionlog import ERROR, WARNING
from raftnet.node.serving.gateway import Gateway
from raftnet.node.snapshots.backlog import Backlog
from raftnet.node.snapshots.capture import Capture
from raftnet.node.snapshots.footprint import Footprint
from raftnet.node.snapshots.rebuild import SnapshotOrder
from raftnet.node.snapshots.receiving import Receiver
from raftnet.node.snapshots.replay import Replay
from raftnet.node.snapshots.scrub import Scrub
from raftnet.node.snapshots.sparsefiles import SparseFiles
from raftnet.node.state import REPAIRING, NodeState
from raftnet.raft.entry import Entry
from raftnet.raft.types import Compaction, Job, Snapshot, SnapshotMeta
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.pagetable import SUSPECT_NAME
from raftnet.storage.records import HEADER_BYTES
from raftnet.storage.snapshot import MADE_PREFIX, SnapshotFile
from raftnet.wire.frames import Kind
from raftnet.wire.snapshots import (
    PART_BYTES_MAX, Part, Taken, encode_snapshot_part, encode_snapshot_taken)

_BEHIND_ENTRIES_MAX = 1_000     # of what is committed: as many as a turn applies out of the file
_BEHIND_BYTES_MAX = 32 << 20    # the same in bytes, because entries may be large
_WAITING_WEIGHT = 5             # of paged messages, so that they cost other traffic little
_FORKS_MAX = 3                  # that may die in a row beside a backlog
_FORK_RETRY_MS, _REPAIR_RETRY_MS = 1_000, 3_000
_FULL = "this node's disk is full: free up disk space"


class Snapshots:
    """The snapshots of one node."""

    def __init__(self, state: NodeState, gateway: Gateway):
        self._state = state
        self._gateway = gateway
        self._config = state.config.snapshot
        self._kept: dict[SnapshotFile, int] = {}    # replaced ones, and until when
        self.reset()

    def reset(self) -> None:
        """The node leaves its cluster: nothing of it is held any more."""
        for file in self._kept:
            file.close()
        self._kept.clear()
        self._used_ms: dict[int, int] = {}          # by index: when it was last offered or read
        self.footprint = Footprint(self._state)
        self.receiver = Receiver(self._state)
        self.replay = Replay(self._state, 0)
        self.scrub = Scrub(self._state)
        self._backlog = Backlog(self._state)
        self._sparse_files = SparseFiles(self._state)
        self._replace_ms: int | None = None         # from then on, a snapshot frees disk space
        self._dead_forks = 0                        # in a row
        self.needs_machine = False                  # one is due, but the machine is lent
        self._replayed_index = 0                    # of the snapshot that the order's process loads
        self._is_forked = False                     # whether a copy of this node makes the order
        self._number = 0                            # of those made in this life
        self._order: SnapshotOrder | None = None    # being made, or about to be
        self._ordered = False                       # handed out to be made
        self._made: SnapshotMeta | None = None      # of the order; the log is to be cut behind it
        self._cutting: Job | None = None            # the disk has been told to
        self._retry_ms = 0                          # after a failure: not before
        self._log_base_index = 0                    # of the log file, as last seen
        self._askers: list[tuple[object, int, int]] = []    # (client, request id, from this index)
        self._current: SnapshotFile | None = None

    def begin(self) -> None:
        """The node runs, with what its directory holds."""
        self._current = self._state.store.snapshot
        self._log_base_index = self._state.store.log_base_index
        self.replay = Replay(self._state, self.index)
        if self._current is not None:
            self._backlog.saved(self._current.meta.size - self._current.file_bytes)

    @property
    def is_idle(self) -> bool:
        """Whether none is being made, and the log is not being cut."""
        return self._order is None and not self._state.store.compacting

    @property
    def making(self) -> int:
        """Up to which entry a snapshot is being made; 0: none is."""
        return self._order.index if self._order is not None and self._order.name else 0

    @property
    def index(self) -> int:
        """The last entry that the durable snapshot contains; 0: there is none."""
        return self._current.meta.index if self._current is not None else 0

    # --- making one

    def tick(self) -> None:
        """Once a turn: go on with what is under way, and begin what is due."""
        state = self._state
        store = state.store
        if store.snapshot is not self._current:
            self._replaced_file()
        if store.log_base_index != self._log_base_index:
            self._log_base_index = store.log_base_index
            state.raft.log.compact(store.log_base_index)
        # In this order: it is begun before it counts as filed.
        if self._cutting is not None and self._cutting.filed and not store.compacting:
            self._cut()
        if self._kept:
            self._let_go()
        if state.disk_full and self._askers and self._order is None:
            self._refuse_askers(ErrorCode.DISK_FULL, _FULL)
        if state.damage.is_stuck and self._askers:
            self._refuse_askers(ErrorCode.NOT_READY, REPAIRING)
        if (state.now_ms >= self._sparse_files.due_ms and self._order is None
                and self._sparse_files.tick() and self._current and self._current.pages):
            self._replace_ms = 0
        self.receiver.go_on()
        self.scrub.tick()
        is_due = self._order is None and self._is_due()
        self.needs_machine = is_due and state.machine.is_lent
        if is_due and not self.needs_machine:
            self._decide()
        self._hand_out()
        self._cut_log()

    def look(self) -> None:
        """Compare the files with the state and the free space; call this about twice a second."""
        state = self._state
        self._release_pages()
        self._backlog.update(self._current, self._cost_bytes())
        self.footprint.update(self.is_idle, self._backlog.paged_bytes)
        self.replay.update(self.index, self._cost_bytes())
        if (self.is_idle and self.replay.needs_check(self.index)
                and not (state.machine.is_lent or state.disk_full or state.damage.pages)):
            self._begin_order("")
            state.due_ms = 0

    def _release_pages(self) -> None:
        state = self._state
        if state.pages is not None:
            # The disk's thread may have replaced the current snapshot just now.
            indexes = {file.meta.index for file in (*self._files(), state.store.snapshot)
                       if file is not None and file.pages}
            if self._order is not None:
                indexes |= {self._order.index, self._replayed_index}
            state.pages.release_except({*indexes, self.receiver.pinned_index})

    def _is_due(self) -> bool:
        state = self._state
        if state.is_stalled:
            return state.damage.wants_snapshot and self._must_replace()
        if (self._is_repair() or self._replace_ms is not None) and self._must_replace():
            return True
        is_wanted = (self.footprint.wants_snapshot or self._backlog.wants_snapshot
                     or self.replay.wants_snapshot)
        if not (self._askers or is_wanted) and state.store.log_bytes <= self._trigger_bytes:
            return False        # nearly always
        applied = state.machine.applied_index
        if (state.now_ms < self._retry_ms or state.disk_full
                or applied <= state.raft.log.snapshot_index):     # perhaps not on the disk yet
            return False
        if any(index > self.index for _, _, index in self._askers):
            return True
        commit, behind = state.raft.log.commit_index, state.store.bytes_behind
        if (commit - applied > _BEHIND_ENTRIES_MAX
                or behind(applied) - behind(commit) > _BEHIND_BYTES_MAX):
            return False    # as after a start: one of so little would be made for nothing
        # What came while one was made counts too, and so does all where a cut was not finished.
        store, config = state.store, self._config
        grown = store.bytes_behind(self.index)
        if (store.log_bytes - HEADER_BYTES - grown > max(config.tail_bytes, config.log_bytes_min)
                and not self._keeps_log(self.index)):
            grown = store.log_bytes
        return is_wanted or grown > self._trigger_bytes

    def _is_repair(self) -> bool:
        return self._state.damage.wants_snapshot or bool(self._state.store.damaged_files)

    def _must_replace(self) -> bool:
        state = self._state
        if self._is_repair():
            self._retry_ms = min(self._retry_ms, state.now_ms + _REPAIR_RETRY_MS)
        if state.now_ms < self._retry_ms or state.disk_full or self.receiver.pinned_index:
            return False
        if state.store.damaged_files:
            return state.machine.applied_index > 0
        if state.damage.wants_snapshot:
            return state.damage.snapshot is self._current
        if self._replace_ms is None:        # the disk's thread has just replaced the damaged file
            return False
        # Readers know a snapshot only by its index, so they must finish first.
        used_ms = self._used_ms.get(state.machine.applied_index)
        return state.now_ms >= self._replace_ms and (
            used_ms is None or state.now_ms >= used_ms + self._config.shrink_wait_ms)

    @property
    def _trigger_bytes(self) -> int:
        """How much of the log there may be behind the snapshot."""
        return max(self._config.log_bytes_min,
                   self._config.log_per_snapshot * self._cost_bytes(_WAITING_WEIGHT))

    def _cost_bytes(self, weight: int = 1) -> int:
        """The work of a snapshot, as the size of a file. A paged message takes few bytes in the
        file, but as long to encode as a small message."""
        current = self._current
        if current is None:
            return 0
        paged = weight * self._config.paged_message_bytes * self.footprint.messages
        return min(current.file_bytes + paged, current.meta.size)

    @property
    def _is_late(self) -> bool:
        """Whether the one that is being made should hurry: the log grows meanwhile."""
        return (self._order is not None and self._made is None
                and self._state.store.log_bytes > 2 * self._trigger_bytes)

    def _decide(self) -> None:
        state = self._state
        self._number += 1
        order = self._begin_order(f"{MADE_PREFIX}{state.store.start_count}-{self._number}")
        self._ordered = self._is_forked = True
        self.replay.ordered()
        self.footprint.ordered(order.index)
        self._backlog.saved(self._backlog.paged_bytes)
        state.actions.say("snapshot", "taking a snapshot up to entry %d; the log has %d bytes",
                          order.index, state.store.log_bytes)
        extents = [] if self._backlog.may_refer() else None
        capture = Capture(order, *state.raft.log.membership_at(order.index),
                          encode_state(state.machine, extents=extents),
                          () if extents is None else (extent.place for extent in extents))
        with nullcontext() if state.pages is None else state.pages.pinning(order.index):
            state.disk.make_snapshot(order, capture)

    def _begin_order(self, name: str) -> SnapshotOrder:
        state = self._state
        index = state.machine.applied_index
        self._order = SnapshotOrder(name, index, state.raft.log.term_at(index),
                                    state.machine.digest, state.cluster_id)
        self._ordered = self._is_forked = False
        self._replayed_index = self.index
        return self._order

    def _hand_out(self) -> None:
        state, order = self._state, self._order
        # What is applied may not be durable here yet, and it is made from the files.
        if (order is not None and not self._ordered
                and state.raft.log.stable_index >= order.index):
            self._ordered = True
            state.disk.make_snapshot(order, None)
        elif self._is_late:
            state.disk.hurry()

    def progress(self, text: str) -> None:
        """The process that makes one tells how far it is."""
        self._state.actions.say("snapshot progress", "%s", text)

    def is_current(self, order: SnapshotOrder) -> bool:
        """Whether that one is still wanted: not after this node has left its cluster."""
        return order is self._order

    def is_from_memory(self, order: SnapshotOrder) -> bool:
        """Whether that one is still wanted, and a fork of this node makes it."""
        return self.is_current(order) and self._is_forked

    def made(self, order: SnapshotOrder) -> None:
        """The file is there."""
        self._state.due_ms = 0
        if not self.is_current(order):
            return
        if not order.name:
            self._order = None
            self.replay.checked(self._replayed_index, "")
            return
        try:
            made = SnapshotFile.open(self._state.store.disk, order.name)
        except BAD_FILE_ERRORS as error:
            self.failed(order, str(error))
            return
        self._made = made.meta
        made.close()
        if self._is_forked or not self._has_backlog:
            self._replace_ms, self._dead_forks = None, 0
        else:       # it has copied the backlog; the wait doubles in case forks never work here
            self._replace_ms = self._state.now_ms + (
                self._config.retry_ms << max(0, self._dead_forks - _FORKS_MAX))
        self.footprint.made(self._made.size)
        self._state.actions.say("snapshot", "finished the snapshot up to entry %d: %d bytes",
                                self._made.index, made.file_bytes)

    @property
    def _has_backlog(self) -> bool:
        return self._backlog.paged_bytes > self._config.obsolete_bytes_min

    def failed(self, order: SnapshotOrder, reason: str, has_died: bool = False) -> None:
        """Handle a snapshot or a check that failed; the log is not compacted. `has_died` means that
        the process ended without a result, or could not start."""
        state = self._state
        state.due_ms = 0
        if not self.is_current(order):
            return
        if not self._is_forked:     # the process has read the files, which may be the cause
            state.damage.is_suspected |= state.store.disk.exists(SUSPECT_NAME)
            self.scrub.start()
        if not order.name:
            self._order = None
            if state.raft.log.snapshot_index == self._replayed_index:   # else an install came first
                self.replay.checked(self._replayed_index, reason)
            return
        if state.store.disk.exists(order.name):
            state.store.disk.remove(order.name)     # a part of it: it takes up space
        self._dead_forks += has_died and self._is_forked
        if has_died and self._is_forked and (
                state.damage.pages or state.store.damaged_files
                or self._has_backlog and self._dead_forks < _FORKS_MAX):
            self._order, self._replace_ms = None, 0
            self._retry_ms = state.now_ms + _FORK_RETRY_MS * self._dead_forks
            state.actions.say("snapshot", "%s; trying again", reason, level=WARNING)
            return
        if has_died and self._is_forked and order.index > self.index:
            self._ordered = self._is_forked = False
            state.actions.say("snapshot", "%s; making the snapshot from the files instead", reason,
                              level=WARNING)
            return
        self._order = None
        self._backlog.saved(0)
        self._fail(reason)

    def _fail(self, reason: str) -> None:
        state = self._state
        self._retry_ms = state.now_ms + self._config.retry_ms
        state.actions.say("snapshot", "snapshot failed: %s; the log was not compacted", reason,
                          level=ERROR)
        self._refuse_askers(ErrorCode.NO_SNAPSHOT, reason)

    def _refuse_askers(self, code: ErrorCode, reason: str) -> None:
        askers, self._askers = self._askers, []
        for client, request_id, _ in askers:
            self._state.refuse(client, request_id, code, reason)

    # --- cutting the log

    def _cut_log(self) -> None:
        state = self._state
        if self._made is None or self._cutting is not None:
            return
        meta, store, log = self._made, state.store, state.raft.log
        if meta.index < log.snapshot_index:
            self._void()        # an installed one is newer
            return
        if log.stable_index < meta.index:
            return              # applied, but not durable here yet
        if store.is_log_damaged:
            self._begin_cut(meta.index, log.in_memory_after(meta.index))
            return
        base_index = log.base_index if self._keeps_log(meta.index) else self._base(meta.index)
        installing = state.raft.installing_to()
        if installing and store.log_bytes < self._config.held_log_bytes_max:
            if not (self._askers or store.damaged_files):
                return
            base_index = log.base_index     # they get it now, and the log stays
        self._begin_cut(base_index, [])

    def _begin_cut(self, base_index: int, spares: list[Entry]) -> None:
        state = self._state
        self._cutting = Job(state.job_number, None, [], spares=spares,
                            compact=Compaction(self._order.name, self._made, base_index))
        state.disk.write([self._cutting])

    def _keeps_log(self, index: int) -> bool:
        """Return whether the whole log stays, because a member that was recently present needs more
        than its tail, and the log is smaller than the backlog that the member would get instead."""
        state, config, raft = self._state, self._config, self._state.raft
        if state.store.log_bytes >= self.footprint.limit_tail(
                min(self._backlog.paged_bytes, config.held_log_bytes_max)):
            return False
        tail_index = state.store.index_before(index, config.tail_bytes)
        return any(raft.log.base_index <= progress.match_index < tail_index
                   and progress.heard_within(config.absent_ms, raft.now_ms) if progress.was_heard
                   else state.now_ms - state.leader_known_ms < config.absent_ms
                   for progress in raft.progress.values())

    def _base(self, index: int) -> int:
        """Behind which entry the log is to begin: a tail stays, and more of it for followers that
        are heard and need it."""
        state, config, raft = self._state, self._config, self._state.raft
        limit = self.footprint.limit_tail
        base_index = state.store.index_before(index, limit(config.tail_bytes))
        needed = min([progress.match_index for node_id, progress in raft.progress.items()
                      if progress.heard_within(raft.timeout_of(node_id), raft.now_ms)],
                     default=index)
        if needed < base_index:
            base_index = max(needed, state.store.index_before(
                index, limit(max(config.tail_bytes, config.log_bytes_min))))
        return max(base_index, state.raft.log.base_index)

    def _cut(self) -> None:
        """The disk is through with it, or gave up."""
        state = self._state
        store = state.store
        failure, order = store.compaction_failed, self._order
        self._cutting = self._order = self._made = None
        if failure:
            self._fail(failure)
        elif order is not None and not store.is_log_damaged:
            state.actions.say("snapshot", "compacted the log: it now starts after entry %d and has "
                              "%d bytes", store.log_base_index, store.log_bytes)

    def _void(self) -> None:
        self._state.store.disk.remove(self._order.name)
        self._order = self._made = None

    def _replaced_file(self) -> None:
        """Another snapshot has taken the place of the one before."""
        state = self._state
        self._current = state.store.snapshot
        for old in state.store.take_replaced():
            if old.meta.index < self.index:
                self._kept[old] = self._kept_until(old)
                continue
            old.close()
            if state.pages is not None:
                state.pages.supersede(self.index)
        self._used_ms.clear()
        while len(self._kept) > self._config.kept_max:      # each takes its size of the disk
            self._kept.pop(oldest := min(self._kept, key=self._kept.get))
            oldest.close()
        meta = self._current.meta
        state.raft.snapshot_made(meta)
        self.receiver.forget_up_to(meta.index)
        waiting, self._askers = self._askers, []
        for client, request_id, index in waiting:
            if index <= meta.index:
                self._answer(client, request_id)
            else:
                self._askers.append((client, request_id, index))

    def _kept_until(self, old: SnapshotFile) -> int:
        """Return when to close a replaced snapshot. If it is large or pins page files, it stays
        only for a recent reader."""
        config, size = self._config, old.meta.size
        if not old.pages and size <= self.footprint.limit_tail(config.small_state_bytes):
            return self._state.now_ms + config.kept_ms
        return self._used_ms.get(old.meta.index, -config.kept_ms) + config.kept_ms

    def _let_go(self) -> None:
        for file in [f for f, until in self._kept.items() if self._state.now_ms >= until]:
            del self._kept[file]
            file.close()

    # --- giving one to followers and clients

    def fill(self, message: Snapshot) -> bool:
        """Put the bytes into a chunk for a follower; False if the snapshot is gone or damaged."""
        for file in self._files():
            if file.meta.identity == message.identity:
                message.data = self._read(file, message.offset, message.count) or b""
                return bool(message.data)
        return False

    def _files(self) -> list[SnapshotFile]:
        return [*([self._current] if self._current is not None else []), *self._kept]

    def _read(self, file: SnapshotFile, offset: int, count: int) -> bytes | None:
        """Return None if the file or a page is damaged. Finding that starts the repair."""
        state = self._state
        if file.damage or file is state.damage.snapshot or (
                state.pages is not None and not state.pages.verify(file.pages_from(offset, count))):
            state.due_ms = 0
            return None
        if file in self._kept:
            self._kept[file] = self._state.now_ms + self._config.kept_ms
        self._used_ms[file.meta.index] = self._state.now_ms
        try:
            return file.read_checked(offset, count)
        except BAD_FILE_ERRORS as error:
            state.store.mark_damaged(file, str(error))
            state.due_ms = 0
            return None

    def take(self, client, request_id: int) -> None:
        """A client wants one that has everything applied so far."""
        state = self._state
        applied = state.machine.applied_index
        is_usable = self._current not in (None, state.damage.snapshot) and not self._current.damage
        if is_usable and self.index >= applied:
            self._answer(client, request_id)
            return
        if not applied:     # and a node that was removed never hears what is committed
            state.refuse(client, request_id, ErrorCode.NOT_READY, "this node has not applied any "
                         "entries yet")
            return
        if state.disk_full:
            state.refuse(client, request_id, ErrorCode.DISK_FULL, _FULL)
            return
        if len(self._askers) >= self._config.askers_max:
            self._askers = [each for each in self._askers if self._gateway.is_live(each[0])]
        if len(self._askers) >= self._config.askers_max:
            state.refuse(client, request_id, ErrorCode.BUSY, f"{self._config.askers_max} clients "
                         "are already waiting for a snapshot (askers_max): retry when it is "
                         "finished")
        else:
            self._retry_ms = 0
            self._askers.append((client, request_id, applied))

    def _answer(self, client, request_id: int) -> None:
        meta = self._current.meta
        self._used_ms[meta.index] = self._state.now_ms
        self._state.answers.append((client, request_id, Kind.SNAPSHOT_TAKEN, (
            encode_snapshot_taken(Taken(meta.index, meta.term, meta.size, meta.checksum,
                                        meta.digest)))))

    def read(self, client, request_id: int, index: int, offset: int, count: int) -> int:
        """A client reads a part of one; the bytes of the answer."""
        state = self._state
        file = next((f for f in self._files() if f.meta.index == index), None)
        if file is None:
            state.refuse(client, request_id, ErrorCode.NO_SNAPSHOT,
                         f"this node has no snapshot up to entry {index}: take a new snapshot")
        elif offset > file.meta.size:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST,
                         f"offset {offset} is past the end of the snapshot, which has "
                         f"{file.meta.size} bytes")
        elif (data := self._read(file, offset,
                                 min(count, PART_BYTES_MAX, file.meta.size - offset))) is None:
            state.refuse(client, request_id, ErrorCode.NO_SNAPSHOT, "this snapshot is damaged, "
                         "and the node is repairing it: take a new snapshot")
        else:
            state.answers.append((client, request_id, Kind.SNAPSHOT_PART, (
                encode_snapshot_part(Part(index, file.meta.size, offset, data)))))
            return len(data)
        return 0

    # --- receiving one

    @property
    def is_busy(self) -> bool:
        """Whether slices wait to be worked on: the next turn should follow at once."""
        return self.receiver.is_busy

    def installed(self, meta: SnapshotMeta) -> Machine:
        """The core begins at it: the machine that was built, in the place of the one before."""
        self.footprint.installed()
        machine, places = self.receiver.take_machine(meta)
        self._state.store.expect_pages(places)
        self._backlog.saved(sum(place.size for place in places))
        return machine
