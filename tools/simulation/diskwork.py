"""DiskWork: what the disk's thread and the process that makes snapshots do, in simulated time.

It stands in the place of storage/worker.py and snapshotprocess.py: small jobs are done at once
where the disk is quick. Else those that wait together are done together, and before a step of a
compaction; a full disk is tried again after a while, together with what came meanwhile, and term
and vote may leave before. A snapshot that is ordered is made at some later moment, fails, or its
process dies and leaves half of a file. After the death of a fork, and for a check, the next process
replays the files. A crash ends any of this in the midst.
"""

import contextlib
from dataclasses import dataclass

from raftnet.errors import DamagedError, DiskFullError, StorageError
from raftnet.node.snapshots.capture import Capture
from raftnet.node.snapshots.rebuild import SnapshotOrder, make_snapshot
from raftnet.raft.types import HardState, Job
from tools.simulation.promises import InvariantError

_FULL_RETRY_MS = 500
_COPY_BYTES_MAX = 8_000         # of a step of a compaction; real ones copy a MiB
_MAKING_MS_MAX = 3_000
_FAILS_PERCENT = 6              # of the snapshots are not made ...
_DIES_PERCENT = 6               # ... or their process dies in the midst of it
_DISK_FAILS_PERCENT = 25        # of the forks beside page files, on a failing disk
_FORK_OPERATIONS_MAX = 18
_DIED = "its process died"
_FAILURES_IN_A_ROW_MAX = 3      # more could outlast the time that a cluster has to settle
_OPERATIONS_MAX = 6             # of the disk: within so many a crash comes,
_SWITCH_OPERATIONS_MAX = 36     # or so many where files take the place of others
_RENAME_OPERATIONS_MAX = 12     # until a snapshot that was made has its name durably
CHECKS, REPLAYS = "checks of the files", "snapshots made from the files"


@dataclass(slots=True)
class DiskProfile:
    """How slow a node's disk is; milliseconds a job."""

    low_ms: int = 0
    high_ms: int = 2


class DiskWork:
    """That of one life of a SimulatedNode, on the node's disk."""

    def __init__(self, node, quick: bool = False):
        self._node = node
        self._quick = quick             # in this life, while nothing slows the disk down
        self._jobs: list[Job] = []      # waiting for the disk
        self._batch: list[Job] = []     # done together, with one sync, at the moment
        self._refused: list[Job] = []   # for which there was no room
        self._due = 0                   # number of the event that goes on; older ones are void
        self._steps = False             # the event under way is only a compaction's
        self._failed = False            # an operation did: nothing more is done in this life
        self._order: SnapshotOrder | None = None    # being made
        self._capture: Capture | None = None        # None: it is made from the files
        self._fork_error: StorageError | None = None    # which the fork met in the node's pages
        self._failures = 0              # snapshots that failed in a row
        self._given: list[Job] = []     # in the turn under way
        self._ordered: SnapshotOrder | None = None      # likewise

    @property
    def idle(self) -> bool:
        """Whether nothing is being written."""
        return not self._batch and not self._refused and not self._steps

    @property
    def _installs(self) -> bool:
        return any(job.install is not None for job in self._batch)

    # --- the port `disk` of the Replica: what it asks for in a turn is begun behind that

    def write(self, jobs: list[Job]) -> int:
        """As in node/ports.py."""
        node = self._node
        node.cluster.invariants.gives(node, jobs)
        if self._is_quick(jobs):
            try:
                node.state.store.perform(jobs)
            except DiskFullError:
                pass                    # tried again, as those of a slow disk
            except StorageError:
                self._failed = True
                raise
            else:
                node.cluster.jobs_durable(node, jobs)
                return jobs[-1].number
        self._given += jobs
        return 0

    def _is_quick(self, jobs: list[Job]) -> bool:
        return (self._quick and self._node.disk_profile == DiskProfile()
                and self.idle and not (self._jobs or self._given)
                and not self._node.state.store.compacting
                and not any(job.chunk or job.install or job.compact for job in jobs))

    def make_snapshot(self, order: SnapshotOrder, capture: Capture | None) -> None:
        """As in node/ports.py. In place of a fork, the state is encoded now and written later."""
        self._ordered, self._capture, self._fork_error = order, capture, None
        if capture is not None:
            try:
                with self._node.pages.in_a_fork():
                    capture.pieces, capture.pages = list(capture.pieces), list(capture.pages)
            except StorageError as error:
                capture.pieces = capture.pages = ()
                kind = DamagedError if isinstance(error, DamagedError) else StorageError
                self._fork_error = kind(str(error))     # its traceback would hold pages

    def hurry(self) -> None:
        """It takes as long as it takes."""

    def begin(self) -> None:
        """What the turn wanted of the disk, and of another process."""
        jobs, self._given = self._given, []
        order, self._ordered = self._ordered, None
        self._jobs += jobs
        if self._jobs and not self._batch:
            self._begin()
        if order is not None:
            self._order = order
            node = self._node
            life = node.life
            # Another process: it goes on while this one is stopped, and ends with it.
            node.scheduler.after(node.cluster.chosen.randint(1, _MAKING_MS_MAX),
                                 lambda: node.life == life and node.running
                                 and self._make(order))

    # --- jobs and compaction

    def _begin(self) -> None:
        """All that waits is given to the disk, as DiskWorker does."""
        self._batch, self._jobs, self._refused = self._refused + self._jobs, [], []
        self._go_on()

    def _go_on(self) -> None:
        self._due += 1
        number, profile = self._due, self._node.disk_profile
        self._steps = not self._batch
        self._node.later(self._node.scheduler.randint(profile.low_ms, profile.high_ms),
                         lambda: number == self._due and self._done())

    def _done(self) -> None:
        """The disk has had its time: the jobs are done, and a step of a compaction."""
        node = self._node
        store = node.state.store
        if node.dies_installing and self._installs:
            node.dies_installing = False
            node.crash(power_loss=node.cluster.chosen.random() < 0.5)
            return
        switches = [job.compact.name for job in self._batch if job.compact is not None]
        if switches and node.cluster.has_tiny_pages:
            node.cluster.page_rules.switching(node, switches[-1])
        if switches and node.dies_switching:
            self._die_switching()
            return
        heard = bool(self._batch)
        self._steps = False
        try:
            if self._batch:
                self._perform()
            if store.compacting:
                heard |= store.compaction_step(node.cluster.chosen.randint(1, _COPY_BYTES_MAX))
        except StorageError as error:
            node.sectors.judge_stop(error)
            self._failed = True             # never tried again: a failed sync ends the process
            self._batch = []
            self._stop(str(error))
            return
        if self._jobs or (self._refused and store.compacting):
            self._begin()       # what is cut off the log may have made room
        elif store.compacting:
            self._go_on()
        elif self._refused:
            number = self._due
            node.later(_FULL_RETRY_MS, lambda: number == self._due and self._begin())
        if heard:
            node.state.due_ms = 0       # as when a thread wakes the loop
            node.pump()

    def _die_switching(self) -> None:
        """End the process within a few operations of the moment when a new snapshot is renamed."""
        node, chosen = self._node, self._node.cluster.chosen
        node.dies_switching, self._failed = False, True
        node.disk.fail_at(chosen.randint(1, _RENAME_OPERATIONS_MAX), chosen.random() < 0.5,
                          dies=True)
        with contextlib.suppress(StorageError):
            node.state.store.perform(self._batch)
        node.crash(power_loss=chosen.random() < 0.7)

    def _perform(self) -> None:
        """The batch; what it promised leaves in the turn that follows."""
        node, jobs = self._node, self._batch
        replica = node.replica
        try:
            replica.state.store.perform(jobs)
        except DiskFullError:
            self._batch, self._refused = [], jobs
            replica.set_disk_full(True)
            wanted = [job.hard_state for job in jobs if job.hard_state is not None]
            if _is_durable(wanted, replica.state.store.hard_state):
                node.cluster.votes_durable(node, jobs)
                replica.votes_durable(jobs[-1].number)
            return
        self._batch = []
        replica.set_disk_full(False)
        node.cluster.jobs_durable(node, jobs)
        replica.durable(jobs[-1].number)

    # --- snapshots

    def _make(self, order: SnapshotOrder) -> None:
        """The other process makes it now."""
        node = self._node
        chance = node.cluster.chosen.randrange(100)
        reason, may_fail = "", self._failures < _FAILURES_IN_A_ROW_MAX
        if may_fail and chance < _FAILS_PERCENT:
            reason = "simulated"
        elif may_fail and chance < _FAILS_PERCENT + _DIES_PERCENT:
            self._make_a_part(order)
            reason = _DIED
        else:
            failures = node.disk.failures
            self._plan_failure()
            try:
                self._run_process(order)
            except StorageError as error:
                reason = str(error)
                is_wanted = node.replica.snapshots.is_current(order)
                if is_wanted and node.disk.failures == failures:
                    self._judge_failure(order, error)
                if node.replica.snapshots.is_from_memory(order) and isinstance(error, DamagedError):
                    self._order = None
                    node.guard(lambda: self._stop(reason))
                    return
            else:
                if self._capture is None:
                    node.cluster.paging_counts[REPLAYS if order.name else CHECKS] += 1
        self._order, self._failures = None, self._failures + 1 if reason else 0
        node.guard(lambda: self._made(order, reason))

    def _plan_failure(self) -> None:
        """A failing disk would seldom hit the few operations in which a fork syncs its pages."""
        cluster, chosen = self._node.cluster, self._node.cluster.chosen
        if (cluster.has_tiny_pages and self._capture is not None and cluster.faults.running
                and "failing disk" in cluster.faults.kinds
                and chosen.randrange(100) < _DISK_FAILS_PERCENT):
            self._node.disk.fail_at(chosen.randint(1, _FORK_OPERATIONS_MAX), chosen.random() < 0.3)

    def _judge_failure(self, order: SnapshotOrder, error: StorageError) -> None:
        """No operation of the disk has failed, so only a few reasons are legitimate."""
        node = self._node
        if isinstance(error, DiskFullError) or error is self._fork_error:
            return      # SimulatedPageFiles has judged the fork's read
        if isinstance(error, DamagedError):
            node.cluster.found_damage(node, error)
        elif not (node.damaged or node.damaged_pages or node.old_copy or node.pages.missing()
                  or node.state.raft.log.snapshot_index > order.index):
            raise InvariantError("intact files can be snapshotted and checked: "
                                 f"{node.address}: {error}")

    def _stop(self, reason: str) -> None:
        self._node.cluster.note(self._node.address, f"stops: {reason}")
        self._node.crash(power_loss=False)

    def _run_process(self, order: SnapshotOrder) -> None:
        node = self._node
        with node.disk.other_process():
            if self._fork_error is not None:
                raise self._fork_error
            if self._capture is not None:
                self._capture.write(node.disk)
            else:
                make_snapshot(node.disk, node.config, order,
                              pages=node.new_page_files(is_temporary=True))

    def _made(self, order: SnapshotOrder, reason: str) -> None:
        snapshots = self._node.replica.snapshots
        if reason:
            snapshots.failed(order, reason, has_died=reason == _DIED)
        else:
            snapshots.made(order)
        self._node.turn_soon()

    def _make_a_part(self, order: SnapshotOrder) -> None:
        node, chosen = self._node, self._node.cluster.chosen
        node.disk.fail_at(chosen.randint(1, _SWITCH_OPERATIONS_MAX), chosen.random() < 0.5,
                          dies=True)
        try:
            self._run_process(order)
        except StorageError:
            pass        # as far as it came
        node.disk.fail_at(0)

    # --- the end

    def end_in_the_midst(self) -> None:
        """The process dies at a random operation of its disk work, or of the other process's."""
        node, scheduler = self._node, self._node.scheduler
        if self._order is not None and scheduler.chance(30):
            self._make_a_part(self._order)
        store = node.state.store if node.replica is not None else None
        if (store is None or self._failed or not (self._batch or store.compacting)
                or scheduler.chance(20 if self._installs else 50)):
            return
        most = _OPERATIONS_MAX
        if self._installs or any(job.compact is not None for job in self._batch):
            most = _SWITCH_OPERATIONS_MAX
        node.disk.fail_at(scheduler.randint(1, most), scheduler.chance(50))
        try:
            if self._batch:
                store.perform(self._batch)
            while not store.compaction_step():
                pass
        except StorageError:
            pass    # as far as it came; nobody hears of it
        self._batch = []

    def finish(self) -> None:
        """The process stops in order: what was given to the disk is done."""
        try:
            self._node.state.store.perform(self._refused + self._batch + self._jobs)
        except StorageError:
            pass    # as far as it came; nobody hears of it


def _is_durable(wanted: list[HardState], durable: HardState) -> bool:
    """Whether the last of the terms and votes that jobs want is on the disk."""
    return not wanted or wanted[-1] == durable
