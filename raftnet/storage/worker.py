"""DiskWorker: writes and syncs, so that the loop never waits for a disk that is slow.

Two threads share the work. One runs the loop, the other does what the disk takes long for. While
syncs are quick the loop's thread does small jobs itself (`write`), which saves two changes of
thread each. Where one of them takes long after all, the other thread goes on with the loop, and
this one with the disk: they have changed places.

Rules: jobs are done in their order; those that wait together are done together, with one sync; the
loop hears of the end by `progress`. Between jobs a compaction goes on, a step at a time. A full
disk is tried again until there is room, together with what came meanwhile, since term and vote may
become durable without room. Any other failure is final: `failure` is set, nothing more is written,
and the process must end. Nothing counts as durable before it is sure that the files still have
their names (filecheck.py); a look in the last tenth of a second is enough for that.
"""

import math
import queue
import signal
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from raftnet.errors import DiskFullError, StorageError
from raftnet.raft.types import HardState, Job
from raftnet.storage.filecheck import FileCheck
from raftnet.storage.floorpace import FloorPace
from raftnet.storage.store import Store
from raftnet.wire.durations import QUICK_S, Durations

FULL_RETRY_S = 0.5
# Of entries: more are written beside the loop, which hears the next of many requests meanwhile.
SMALL_BYTES = 6 * 1024
USUAL_S_MAX = 0.002             # what the loop waits for itself, usually
STUCK_S = 0.05                  # a job that takes so long costs the loop's thread the loop
SLOW_FOR_S = 5.0                # after that, all is written beside the loop for so long
_SIGNALS_S = 0.5                # a signal that comes just before a wait does not end it: wait anew
_WATCH_S = 0.05                 # between two looks whether the loop waits for the disk
_TRUSTED_S = 0.1                # so long a look at the names of the files counts
_USUAL_SHARE = 0.1              # of the newest job in the usual time
LOST = -1                       # of `write`
_LOOK, _WATCH = object(), object()      # among the jobs


class Progress(NamedTuple):
    """How far the disk has come."""

    done: int = 0                   # the last job that is durable
    voted: int = 0                  # the last one whose term and vote are; >= done
    full: bool = False              # the disk had no room at the last try
    failure: StorageError | None = None
    floor_synced: bool = False      # a sync of the floor has just ended, and jobs waited for it


class DiskWorker:
    """That of one Store. It tells all that the loop is to know as one `progress`, each time a new
    one: so no reader sees a part of what has happened, and none relies on the order of writes. The
    loop takes it once a turn."""

    def __init__(self, store: Store, wake: Callable[[], None], presence: FileCheck | None = None):
        self._store = store
        self._presence = presence       # None: of files that nobody else can reach
        self._looking = False           # `look` was called, and the thread has not begun to
        self._named_s = 0.0             # the names count as right until then
        self._floor_pace = FloorPace()
        self._wake = wake
        self._jobs: queue.SimpleQueue = queue.SimpleQueue()     # for the other thread
        # How many of these, looks too; who runs the loop counts what is given. `_owed`: begun.
        self._given = self._taken = self._owed = 0
        self._usual_s = 0.0             # that a job takes
        self.syncs = Durations(1_000_000)       # how long the jobs took that were done together
        self.free_bytes: int | None = None      # of the disk, as `look` found; None: not known
        self.size_bytes: int | None = None
        self._beside_until_s = math.inf     # until then the loop does nothing itself
        # The loop: who holds `_baton` runs it, and gives it up while it does jobs itself.
        self._loop: Callable[[], bool] | None = None
        self._baton = threading.Lock()
        self._since_s = 0.0             # when it began with them; 0: there are none
        self._done_here = 0             # how often it did
        self._watched = False           # the other thread looks how long that takes
        self._left: list[Job] = []      # for which there was no room, when it lost the loop
        self._loop_ended: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()
        self._stopped = threading.Event()
        self.progress = Progress()
        self._start("disk", runs_loop=False)

    @property
    def done(self) -> int:
        """As Progress has it now; and so on."""
        return self.progress.done

    @property
    def voted(self) -> int:
        return self.progress.voted

    @property
    def full(self) -> bool:
        return self.progress.full

    @property
    def failure(self) -> StorageError | None:
        return self.progress.failure

    # --- the loop's side

    def write(self, jobs: list[Job]) -> int:
        """Do these behind all others. The number of the last one where the loop's thread has done
        them; 0 where `progress` will tell. LOST: that took long, and the other thread runs the
        loop now; this one must return to where it came from."""
        began_s = time.monotonic()
        if began_s < self._beside_until_s or self._given != self._taken or not _are_small(jobs):
            for job in jobs:
                self.submit(job)
            return 0
        self._since_s = began_s             # before `_watched` is looked at
        self._done_here += 1
        if not self._watched:
            self._watched = True
            self._jobs.put(_WATCH)
        self._baton.release()
        left: list[Job] = []
        now_s = began_s
        try:
            self._store.perform(jobs)
            now_s = self._check_names()
        except DiskFullError:
            left = jobs                     # the other thread tries again
        except Exception as error:
            self._fail(error)
        self._note_time(now_s - began_s, now_s)
        keeps_loop = self._baton.acquire(False)
        self._since_s = 0.0
        if keeps_loop:
            for job in left:
                self.submit(job)
            return 0 if left or self.progress.failure is not None else jobs[-1].number
        self._left, self._owed = left, 1    # the other thread counted it
        if not left and self.progress.failure is None:
            self.progress = Progress(jobs[-1].number, jobs[-1].number)
        self._wake()
        return LOST

    def _note_time(self, took_s: float, now_s: float) -> None:
        self._usual_s += (took_s - self._usual_s) * _USUAL_SHARE
        syncs = self.syncs
        syncs.count += 1
        syncs.total += took_s
        if took_s > QUICK_S:
            syncs.note_slow(took_s)
            self._floor_pace.note_job(took_s, now_s)
        if took_s >= STUCK_S or self._usual_s > USUAL_S_MAX:
            self._beside_until_s = now_s + SLOW_FOR_S

    def submit(self, job: Job) -> None:
        """Put a job behind the others of the other thread."""
        self._given += 1
        self._jobs.put(job)

    def look(self) -> None:
        """Look whether the files are still there and as they were, and how much room there is;
        behind the jobs that wait. Also raises the floor in `meta`, if that is due."""
        if not self._looking:
            self._looking = True
            self._given += 1
            self._jobs.put(_LOOK)

    def run(self, loop: Callable[[], bool]) -> None:
        """Run the loop until it ends, and raise what ended it. `loop()` returns True at the end,
        and False once `write` gave LOST: then it is called again, by the other thread."""
        self._loop = loop
        self._beside_until_s = 0.0
        self._baton.acquire()
        self._start("loop", runs_loop=True)
        while True:
            try:
                error = self._loop_ended.get(timeout=_SIGNALS_S)
                break
            except queue.Empty:
                pass
        if error is not None:
            raise error

    def stop(self, timeout_s: float) -> bool:
        """Do what waits, then end; whether all was done in time. A compaction stays undone."""
        self._jobs.put(None)
        return self._stopped.wait(timeout_s) and self.failure is None and not self.full

    # --- the two threads

    def _start(self, name: str, runs_loop: bool) -> None:
        # Python hears signals in the main thread: the system must not wake another one for them.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        threading.Thread(target=self._take_turns, args=(runs_loop,), name=name, daemon=True).start()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _take_turns(self, runs_loop: bool) -> None:
        """Do one or the other, until either ends."""
        while True:
            if runs_loop:
                assert self._loop is not None
                try:
                    if self._loop():
                        self._loop_ended.put(None)
                        return
                except BaseException as error:
                    self._loop_ended.put(error)
                    return
            else:
                try:
                    if not self._work():
                        break
                except Exception as error:
                    self._fail(error)
                    self._wake()
                    break
            runs_loop = not runs_loop
        self._stopped.set()

    def _fail(self, error: Exception) -> None:
        """Work for the disk ended so: the node must end, and the loop does it."""
        if isinstance(error, StorageError):
            reason = error if self._presence is None else self._presence.explain(error)
        else:       # a bug of ours
            reason = StorageError(f"the disk thread failed: {error!r}")
            threading.excepthook(threading.ExceptHookArgs(
                (type(error), error, error.__traceback__, threading.current_thread())))
        self._tell(failure=reason)

    def _tell(self, **changes) -> None:
        """Only who works for the disk writes it."""
        self.progress = self.progress._replace(**changes)

    def _work(self) -> bool:
        """Do what the loop's thread does not; True: it waits for the disk, and this one is to run
        the loop now."""
        waiting, self._left = self._left, []        # those of a try that found no room
        last = False
        if not waiting:
            self._settle()
        while not last:
            came = self._next_jobs(bool(waiting))
            if came is None:
                return True
            last, looks = None in came, _LOOK in came
            jobs = [job for job in came if isinstance(job, Job)]
            waiting += jobs
            self._owed += len(jobs) + came.count(_LOOK)
            if waiting:
                before, began_s = self.progress, time.monotonic()
                if self._perform(waiting):
                    waiting = []
                now_s = time.monotonic()
                self._note_time(now_s - began_s, now_s)
                if not waiting and not looks:
                    self._settle()      # first: the loop may do the next job itself
                if self.progress != before:
                    self._wake()
            if not last and self._store.compacting:
                self._check()
                if self._store.compaction_step():
                    self._wake()
            if self._presence is not None and (last or looks):
                self._looking = False       # first: who asks from now on is heard
                self._presence.check_contents()
                self.free_bytes, self.size_bytes = self._presence.free_and_total_bytes()
                self._raise_floor()
            if not waiting:
                self._settle()
        return False

    def _raise_floor(self) -> None:
        began_s = time.monotonic()
        if self._floor_pace.is_due(began_s):
            self._store.raise_floor(self._tell_floor_synced)
            self._floor_pace.note_floor(began_s, time.monotonic())

    def _tell_floor_synced(self) -> None:
        """The time that jobs spend waiting for the floor must not make them overdue. The loop hears
        of each sync, so that it still notices a disk that hangs in one."""
        if not self._jobs.empty():
            self._tell(floor_synced=True)
            self._wake()

    def _settle(self) -> None:
        """All that was given is done, where no compaction goes on."""
        if not self._store.compacting:
            self._taken += self._owed
            self._owed = 0

    def _check(self) -> None:
        if self._presence is not None:
            self._presence.check()

    def _check_names(self) -> float:
        """Before jobs count as durable: whether the files are there, unless that was looked at just
        now. The time."""
        now_s = time.monotonic()
        if now_s >= self._named_s:
            self._named_s = now_s + _TRUSTED_S
            self._check()
        return now_s

    def _next_jobs(self, again: bool) -> list | None:
        """What was submitted; None: the loop waits for the disk. Waits for it, a while only where
        jobs are to be tried `again`, and not at all where a compaction is under way."""
        came: list = []
        try:
            if again:
                # A compaction makes room, or ends for want of it: do not keep it waiting.
                came.append(self._jobs.get(timeout=0 if self._store.compacting else FULL_RETRY_S))
            elif not self._store.compacting:
                seen = self._done_here
                came.append(self._jobs.get(timeout=_WATCH_S if self._watched else None))
        except queue.Empty:
            return came if again or not self._takes_loop(seen) else None
        while not self._jobs.empty():
            came.append(self._jobs.get())
        return came

    def _takes_loop(self, seen: int) -> bool:
        """Whether the loop's thread has waited for the disk for long: then this one runs the loop.
        `seen`: what `_done_here` was some time ago."""
        since_s = self._since_s
        if since_s:
            now_s = time.monotonic()
            if now_s - since_s < STUCK_S or not self._baton.acquire(False):
                return False
            self._given += 1            # what the other one is doing
            self._beside_until_s = now_s + SLOW_FOR_S
            return True
        if seen == self._done_here:     # nothing is written just now
            self._watched = False
            # The loop may have begun meanwhile, and seen that it is watched.
            self._watched = self._since_s > 0
        return False

    def _perform(self, jobs: list[Job]) -> bool:
        """Whether all are durable; False: there is no room. Raises StorageError."""
        for job in jobs:
            if job.install is not None or job.compact is not None:
                self._check()       # or files of another directory would be replaced
        try:
            self._store.perform(jobs)
            self._check_names()
        except DiskFullError:
            self._check()
            voted = self.voted
            if self._store.hard_state == _promised(jobs, self._store.hard_state):
                voted = jobs[-1].number
            self._tell(full=True, voted=voted)
            return False
        # Both at once: a job that waited for room must not look overdue.
        self.progress = Progress(jobs[-1].number, jobs[-1].number)
        return True


def _are_small(jobs: list[Job]) -> bool:
    """Whether the loop may wait for these, where the disk is quick."""
    size = 0
    for job in jobs:
        if job.chunk is not None or job.install is not None or job.compact is not None:
            return False
        for entry in job.entries:
            size += len(entry.data)
    return size <= SMALL_BYTES


def _promised(jobs: list[Job], hard_state: HardState) -> HardState:
    """Term and vote as the last of these jobs wants them; `hard_state` where none changes them."""
    for job in reversed(jobs):
        if job.hard_state is not None:
            return job.hard_state
    return hard_state
