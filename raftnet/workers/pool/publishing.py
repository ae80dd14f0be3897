"""Publisher: writes a pool's figures to the keys of each of its queues (workers/activity/figures/).

No job waits for a write. A pool without an app publishes a queue only after most of its recent jobs
there have failed, or a running job has lost its lease or takes long.
"""

import asyncio
import itertools
import time
from collections import defaultdict
from collections.abc import Callable, Hashable
from functools import partial

from raftnet.client.calls.execute import execute
from raftnet.client.values.endings import ACK
from raftnet.client.values.receipts import default_consumer
from raftnet.errors import RaftnetError
from raftnet.wire.queueresults import Outcome
from raftnet.workers.activity.figures.keys import KeyIds
from raftnet.workers.activity.figures.poolfigures import FUNCTION, UNKNOWN
from raftnet.workers.activity.figures.queuefigures import (
    CHANGED_S,
    LAST_WRITE_S,
    QueueFigures,
    RunningJob,
    can_have_figures,
    take_write,
)
from raftnet.workers.activity.figures.tally import FAILURES
from raftnet.workers.attempts import Cause
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import Job
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.outcomes import failure_of, outcome_of

_DONE = Outcome.DONE  # an optimisation: looking up a member of an enum is slow
_LONG_JOB_S = 10  # the dashboard offers to stop a job only if its consumer is known to be a pool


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
        self._queues: dict[str, QueueFigures] = {}
        self._published: set[str] = set()  # the queues whose keys are written at all
        # The durations of the jobs that have ended since the last tick, by queue, task and outcome.
        # They are tallied in bulk, to keep `add` fast.
        self._ended: defaultdict[tuple[str, str, str], list[float]] = defaultdict(list)
        self._ticking: asyncio.Task[None] | None = None
        self._writes: dict[Hashable, asyncio.Task[None]] = {}  # the latest of each shard

    def start(self, has_app: bool) -> None:
        """Start counting and writing. Jobs that end before this call are not counted, nor are
        those of a queue whose name is too long for a key."""
        fallback_name = UNKNOWN if has_app else FUNCTION
        ids = KeyIds.random()
        self._queues = {
            name: QueueFigures(name, ids, fallback_name)
            for name in self._core.settings.queues
            if can_have_figures(name)
        }
        if has_app:
            self._published.update(self._queues)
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
                    self._queues[queue].note_failure(task, failure_of(job), self._clock())
            self._ended[queue, task, outcome].append(job.duration_s)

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

        due: defaultdict[Hashable, list[QueueFigures]] = defaultdict(list)  # by shard
        for name, queue in self._queues.items():
            is_due = second is None or queue.is_due(second)
            if name in self._published and is_due:
                due[self._cluster.shard_of(name)].append(queue)
        for shard, queues in due.items():
            earlier = self._writes.get(shard)
            if earlier is None or earlier.done() or is_last:
                self._writes[shard] = asyncio.create_task(self._write(queues, is_last, earlier))

    def _tally_ended_jobs(self) -> None:
        """Count the jobs that have ended since the last tick. In a pool without an app, start
        publishing a queue if most of its recent jobs have failed."""
        now = self._clock()
        for (name, task, outcome), durations in self._ended.items():
            queue = self._queues[name]
            queue.add(task, outcome, durations, now)
            if task == "" and queue.is_failing(task, now):
                self._published.add(name)
        self._ended.clear()

    def _note_running_jobs(self) -> None:
        """Update each queue's running jobs, and start publishing it if one has lost its lease or
        takes long."""
        running: defaultdict[str, list[RunningJob]] = defaultdict(list)  # by queue
        for worker in self._core.workers:
            for job in worker.jobs.values():
                if job.started is None:
                    continue
                message = job.message
                running[message.queue].append(
                    RunningJob(
                        message.id, job.task, message.deliveries, job.started, _state_of(job)
                    )
                )
                if message.lost or self._clock() - job.started >= _LONG_JOB_S:
                    self._published.add(message.queue)
        for name, queue in self._queues.items():
            queue.note_running(running[name])

    async def _write(
        self, queues: list[QueueFigures], is_last: bool, earlier: asyncio.Task[None] | None
    ) -> None:
        """Write the queues of one shard, after that shard's `earlier` write has ended."""
        if earlier is not None:
            await earlier
        while queues:
            write = take_write(queues, self._pool_fields, is_last, self._clock())
            try:
                await self._cluster.try_once(partial(execute, operations=write.puts, when=None))
            except RaftnetError:
                write.note_failure()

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


def _state_of(job: Job) -> str:
    if job.is_cancelled:
        return "stopping"
    if job.message.lost:
        return "lost"
    return "running"
