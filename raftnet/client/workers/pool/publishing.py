"""Publisher: writes a pool's figures to the keys of each of its queues (client/figures/).

No job waits for a write. Counts are totals, so the next write makes up for one that has failed. A
pool without an app publishes a queue only after most of its recent jobs there have failed, or a
running job has lost its lease.
"""

import asyncio
import itertools
import time
from collections import defaultdict
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from raftnet.client.calls.execute import execute
from raftnet.client.figures.keys import FigureKeys, KeyIds
from raftnet.client.figures.tally import FAILURES, Tally
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.endings import ACK
from raftnet.client.values.poolfigures import FUNCTION, UNKNOWN, failing
from raftnet.client.values.receipts import default_consumer
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.core.core import PoolCore
from raftnet.client.workers.core.jobs import Job
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.outcomes import failure_of, outcome_of
from raftnet.errors import RaftnetError
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.queueresults import Outcome
from raftnet.wire.surveys import POOL_KEPT_MS

# The time between two writes of a queue. A queue is written when the pool's age is a multiple of
# its interval. Each interval divides IDLE_S, so that the queues share their requests.
CHANGED_S = 2               # its figures have changed
BUSY_S = 6                  # it has running jobs, or its totals are very large
RETRY_S = 10                # its last write has failed
IDLE_S = 30

LAST_WRITE_S = 2.0          # how long a pool that has settled all messages waits for its write
TASKS_MAX = 500             # further tasks of a queue are counted together under one name
RUNNING_MAX = 1_000         # the running jobs that are listed for each queue
_LARGE_BYTES = 64 * 1024    # a queue with larger totals is written only every BUSY_S
_REQUEST_BYTES = 512 * 1024     # a request of this size takes no further queue
_REQUEST_QUEUES = 250           # each has up to two keys
_DONE = Outcome.DONE        # an optimisation: looking up a member of an enum is slow


@dataclass
class _Queue:
    """The figures of one queue, and when to write them."""

    keys: FigureKeys
    is_published: bool      # whether its keys are written at all
    tallies: dict[str, Tally] = field(default_factory=dict)     # by task
    running: list[Job] = field(default_factory=list)            # as of the last tick
    has_changed: bool = True            # since the last write
    changed_interval_s: int = CHANGED_S     # the interval while `has_changed`

    @property
    def interval_s(self) -> int:
        """The current time between two writes."""
        if self.has_changed:
            return self.changed_interval_s
        if self.running:
            return BUSY_S
        return IDLE_S


class _RunningRow(NamedTuple):
    """A running job, with its fields in the published order."""

    id: int
    task: str
    attempt: int
    age_s: float
    state: str


class Publisher:
    """The figures of one pool. `clock` returns the core's time."""

    def __init__(self, core: PoolCore, cluster: Cluster, clock: Callable[[], float]) -> None:
        self._core = core
        self._cluster = cluster
        self._clock = clock
        self._pool_fields = {
            "name": default_consumer(),
            "started": round(time.time()),
            "processes": core.settings.processes,
            "concurrency": core.settings.concurrency,
        }
        # The task name for jobs that have none, and for the tasks beyond TASKS_MAX.
        self._fallback_name = UNKNOWN
        self._queues: dict[str, _Queue] = {}
        # The durations of the jobs that have ended since the last tick, by queue, task and outcome.
        # They are tallied in bulk, to keep `add` fast.
        self._ended: defaultdict[tuple[str, str, str], list[float]] = defaultdict(list)
        self._ticking: asyncio.Task[None] | None = None
        self._writes: dict[Hashable, asyncio.Task[None]] = {}       # the latest of each shard

    def start(self, has_app: bool) -> None:
        """Start counting and writing. Jobs that end before this call are not counted, nor are
        those of a queue whose name is too long for a key."""
        self._fallback_name = UNKNOWN if has_app else FUNCTION
        ids = KeyIds.random()
        self._queues = {name: _Queue(FigureKeys(name, ids), is_published=has_app)
                        for name in self._core.settings.queues
                        if len(to_bytes(name)) <= JOB_QUEUE_BYTES_MAX}
        self._ticking = asyncio.create_task(self._run())

    def add(self, jobs: list[Job]) -> None:
        """Count jobs that have left the pool."""
        for job in jobs:
            queue = job.message.queue
            if queue not in self._queues or job.started is None:
                continue
            task = job.task
            # An optimisation for the usual case. If the job has acknowledged its message itself, it
            # may still have failed, but then its ending is an unpickled copy of ACK.
            if job.ending is ACK and job.outcome == _DONE and job.result is None:
                outcome = "done"
            else:
                outcome = outcome_of(job)
                if job.cause is Cause.UNKNOWN_TASK:
                    task = UNKNOWN
                if outcome in FAILURES:
                    self._tally(queue, task).note_failure(failure_of(job), self._clock())
            self._ended[queue, task, outcome].append(job.duration_s)

    def _published_name(self, queue: str, task: str) -> str:
        """Return the name under which a task is counted. Jobs without a task, and the tasks beyond
        TASKS_MAX, share one."""
        tallies = self._queues[queue].tallies
        has_no_room = task not in tallies and len(tallies) >= TASKS_MAX
        if not task or has_no_room:
            return self._fallback_name
        return task

    def _tally(self, queue: str, task: str) -> Tally:
        """Return the Tally of a task, which is created at its first use."""
        tallies = self._queues[queue].tallies
        task = self._published_name(queue, task)
        if task not in tallies:
            tallies[task] = Tally(self._clock())
        return tallies[task]

    async def _run(self) -> None:
        for second in itertools.count(0, CHANGED_S):
            self.tick(second)
            await asyncio.sleep(CHANGED_S)

    def tick(self, second: int | None) -> None:
        """Start the writes that are due when the pool is `second` seconds old. With None, the pool
        is ending, and all published queues are written. Otherwise a shard is skipped while its
        earlier write is in flight."""
        is_last = second is None
        self._tally_ended_jobs()
        self._note_running_jobs()

        due: defaultdict[Hashable, list[str]] = defaultdict(list)       # the queues, by shard
        for name, queue in self._queues.items():
            is_due = second is None or second % queue.interval_s == 0
            if queue.is_published and is_due:
                due[self._cluster.shard_of(name)].append(name)
        for shard, names in due.items():
            earlier = self._writes.get(shard)
            if earlier is None or earlier.done() or is_last:
                self._writes[shard] = asyncio.create_task(self._write(names, is_last, earlier))

    def _tally_ended_jobs(self) -> None:
        """Count the jobs that have ended since the last tick. In a pool without an app, start
        publishing a queue if most of its recent jobs have failed."""
        now = self._clock()
        for (name, task, outcome), durations in self._ended.items():
            tally = self._tally(name, task)
            tally.add(outcome, durations, now)
            queue = self._queues[name]
            queue.keys.add(self._published_name(name, task), outcome, durations, now)
            queue.has_changed = True
            if task == "" and failing(tally.periods(now)):
                queue.is_published = True
        self._ended.clear()

    def _note_running_jobs(self) -> None:
        """Update each queue's running jobs, and start publishing it if one has lost its lease."""
        running_by_queue: defaultdict[str, list[Job]] = defaultdict(list)
        for worker in self._core.workers:
            for job in worker.jobs.values():
                if job.started is not None:
                    running_by_queue[job.message.queue].append(job)
        for name, queue in self._queues.items():
            running = running_by_queue[name]
            if running != queue.running:
                queue.has_changed = True
            if any(job.message.lost for job in running):
                queue.is_published = True
            queue.running = running

    async def _write(self, names: list[str], is_last: bool,
                     earlier: asyncio.Task[None] | None) -> None:
        """Write the named queues of one shard, after that shard's `earlier` write has ended."""
        if earlier is not None:
            await earlier
        while names:
            queues, values = self._take_values(names, is_last)
            puts = [{"put": key, "value": value, "ttl": POOL_KEPT_MS / 1000}
                    for key, value in values.items()]
            try:
                await self._cluster.try_once(partial(execute, operations=puts, when=None))
            except RaftnetError:        # readers see that the pool is silent
                for queue in queues:
                    queue.keys.note_failed_write()
                    queue.has_changed = True
                    queue.changed_interval_s = RETRY_S

    def _take_values(self, names: list[str],
                     is_last: bool) -> tuple[list[_Queue], dict[bytes, bytes]]:
        """Remove as many queues from `names` as fit into one request. Return these queues, which
        count as written from now on, and their values by key."""
        queues: list[_Queue] = []
        values: dict[bytes, bytes] = {}
        size = 0
        while names and size < _REQUEST_BYTES and len(queues) < _REQUEST_QUEUES:
            queue = self._queues[names.pop()]
            queue_values = self._encode(queue, is_last)
            queues.append(queue)
            values |= queue_values
            size += sum(map(len, queue_values.values()))
            queue.has_changed = False
            if queue.keys.totals_bytes > _LARGE_BYTES:
                queue.changed_interval_s = BUSY_S
            else:
                queue.changed_interval_s = CHANGED_S
        return queues, values

    def _encode(self, queue: _Queue, is_last: bool) -> dict[bytes, bytes]:
        """Return the values to write for a queue, by key."""
        now = self._clock()
        running = [self._running_row(job, now) for job in queue.running]
        running.sort(key=lambda row: row.age_s, reverse=True)
        # `next_s` tells readers the longest time until the next write.
        if is_last:
            next_s = None
        elif running:
            next_s = BUSY_S
        else:
            next_s = IDLE_S
        pool_fields = self._pool_fields | {
            "next_s": next_s,
            "busy": len(running),
            "running": running[:RUNNING_MAX],
        }
        return queue.keys.values(pool_fields, queue.tallies, now)

    def _running_row(self, job: Job, now: float) -> _RunningRow:
        message = job.message
        if job.is_cancelled:
            state = "stopping"
        elif message.lost:
            state = "lost"
        else:
            state = "running"
        age_s = round(now - (job.started or now), 1)
        task = job.task or self._fallback_name
        return _RunningRow(message.id, task, message.deliveries, age_s, state)

    async def finish(self) -> None:
        """Write the final figures, and wait briefly for that, unless no node can be reached."""
        if self._ticking is not None:
            self._ticking.cancel()
        self.tick(second=None)
        pending = set(self._writes.values())
        deadline = self._clock() + LAST_WRITE_S
        while pending and self._clock() < deadline:
            _, pending = await asyncio.wait(pending, timeout=LAST_WRITE_S / 10)
            if self._cluster.is_unreachable:
                return

    def abandon(self) -> None:
        """Start no more writes, and stop waiting for the writes in flight."""
        if self._ticking is not None:
            self._ticking.cancel()
        for write in self._writes.values():
            write.cancel()
