"""Publisher: writes a pool's figures to one key for each of its queues (values/poolfigures.py).

No job waits for a write. Counts are totals, so the next write makes up for one that has failed. A
pool without an app publishes a queue only after it has had trouble there.
"""

import asyncio
import itertools
import json
import os
import time
from collections import defaultdict
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from raftnet.client.calls.execute import execute
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.endings import ACK
from raftnet.client.values.poolfigures import FUNCTION, UNKNOWN, failing
from raftnet.client.values.receipts import default_consumer
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.core.core import PoolCore
from raftnet.client.workers.core.jobs import Job
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.tally import Tally, outcome_of
from raftnet.errors import RaftnetError
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.queueresults import Outcome
from raftnet.wire.surveys import POOL_FOLDER, POOL_KEPT_MS

CHANGED_S, BUSY_S, RETRY_S, IDLE_S = 2, 6, 10, 30       # between two writes; each divides the last
LAST_WRITE_S = 2.0          # how long a pool that has settled all messages waits for its write
TASKS_MAX, RUNNING_MAX = 500, 1_000     # of one queue
_LARGE_BYTES = 64 * 1024    # a larger value is written only every BUSY_S
_REQUEST_BYTES, _REQUEST_KEYS = 512 * 1024, 500
_DONE = Outcome.DONE        # looking it up in its class is slow


@dataclass
class _Queue:
    is_published: bool
    tallies: dict[str, Tally] = field(default_factory=dict)
    running: list[Job] = field(default_factory=list)
    has_changed: bool = True
    pause_s: int = CHANGED_S


class Publisher:
    """`clock` returns the core's time. Nothing is counted before `start`."""

    def __init__(self, core: PoolCore, cluster: Cluster, clock: Callable[[], float]) -> None:
        self._core, self._cluster, self._clock = core, cluster, clock
        self._folder = POOL_FOLDER + os.urandom(4).hex().encode()
        self._about = {"name": default_consumer(), "started": round(time.time()),
                       "processes": core.settings.processes,
                       "concurrency": core.settings.concurrency}
        self._unnamed = UNKNOWN
        self._queues: dict[str, _Queue] = {}
        self._ended = defaultdict[tuple[str, str, str], list[float]](list)      # not yet tallied
        self._ticking: asyncio.Task[None] | None = None
        self._writes: dict[Hashable, asyncio.Task[None]] = {}       # by shard

    def start(self, has_app: bool) -> None:
        self._unnamed = UNKNOWN if has_app else FUNCTION
        self._queues = {name: _Queue(has_app) for name in self._core.settings.queues
                        if len(to_bytes(name)) <= JOB_QUEUE_BYTES_MAX}
        self._ticking = asyncio.create_task(self._run())

    def add(self, jobs: list[Job]) -> None:
        """Count jobs that have left the pool."""
        for job in jobs:
            if (queue := job.message.queue) not in self._queues or job.started is None:
                continue
            task, outcome = job.task, "done"
            if not (job.ending is ACK and job.outcome == _DONE and job.result is None):
                outcome = outcome_of(job)
                if job.cause is Cause.UNKNOWN_TASK:
                    task = UNKNOWN
                if outcome == "failed":
                    self._tally(queue, task).note_failure(job, self._clock())
            self._ended[queue, task, outcome].append(job.duration_s)

    def _tally(self, queue: str, task: str) -> Tally:
        tallies = self._queues[queue].tallies
        if not task or task not in tallies and len(tallies) >= TASKS_MAX:
            task = self._unnamed
        return tallies.get(task) or tallies.setdefault(task, Tally(self._clock()))

    async def _run(self) -> None:
        for second in itertools.count(0, CHANGED_S):
            self.tick(second)
            await asyncio.sleep(CHANGED_S)

    def tick(self, second: int | None) -> None:
        """Start the writes that are due in this second of the pool's life. None is its end."""
        self._collect()
        due = defaultdict[Hashable, list[str]](list)
        for name, queue in self._queues.items():
            pause_s = queue.pause_s if queue.has_changed else BUSY_S if queue.running else IDLE_S
            if queue.is_published and (second is None or second % pause_s == 0):
                due[self._cluster.shard_of(name)].append(name)
        for shard, names in due.items():
            if not (earlier := self._writes.get(shard)) or earlier.done() or second is None:
                self._writes[shard] = asyncio.create_task(
                    self._write(names, second is None, earlier))

    def _collect(self) -> None:
        now, running = self._clock(), defaultdict[str, list[Job]](list)
        for (name, task, outcome), durations in self._ended.items():
            (tally := self._tally(name, task)).add(outcome, durations, now)
            self._queues[name].has_changed = True
            self._queues[name].is_published |= task == "" and bool(failing(tally.periods(now)))
        self._ended.clear()
        for worker in self._core.workers:
            for job in worker.jobs.values():
                if job.started is not None:
                    running[job.message.queue].append(job)
        for name, queue in self._queues.items():
            queue.has_changed |= queue.running != running[name]
            queue.is_published |= any(job.message.lost for job in running[name])
            queue.running = running[name]

    async def _write(self, names: list[str], is_last: bool,
                     earlier: asyncio.Task[None] | None) -> None:
        if earlier is not None:
            await earlier
        while names:
            puts: dict[str, dict[str, Any]] = {}
            size = 0
            while names and size < _REQUEST_BYTES and len(puts) < _REQUEST_KEYS:
                queue = self._queues[name := names.pop()]
                size += len(value := self._encode(queue, is_last))
                queue.has_changed = False
                queue.pause_s = BUSY_S if len(value) > _LARGE_BYTES else CHANGED_S
                puts[name] = {"put": to_bytes(name) + self._folder, "value": value,
                              "ttl": POOL_KEPT_MS / 1000}
            try:
                await self._cluster.try_once(
                    partial(execute, operations=list(puts.values()), when=None))
            except RaftnetError:        # readers see that the pool is silent
                for name in puts:
                    self._queues[name].has_changed, self._queues[name].pause_s = True, RETRY_S

    def _encode(self, queue: _Queue, is_last: bool) -> bytes:
        now = self._clock()
        running = [(job.message.id, job.task or self._unnamed, job.message.deliveries,
                    round(now - (job.started or now), 1),
                    "stopping" if job.is_cancelled else "lost" if job.message.lost else "running")
                   for job in queue.running]
        return json.dumps(self._about | {
            "next_s": None if is_last else BUSY_S if running else IDLE_S, "busy": len(running),
            "running": sorted(running, key=lambda row: -row[3])[:RUNNING_MAX],
            "tasks": {task: tally.document(now) for task, tally in queue.tallies.items()}},
            ensure_ascii=False, separators=(",", ":")).encode(errors="replace")

    async def finish(self) -> None:
        """Write the final figures, and wait briefly for that."""
        if self._ticking is not None:
            self._ticking.cancel()
        self.tick(None)
        pending, end = set(self._writes.values()), self._clock() + LAST_WRITE_S
        while pending and self._clock() < end:
            _, pending = await asyncio.wait(pending, timeout=LAST_WRITE_S / 10)
            if self._cluster.is_unreachable:
                return

    def abandon(self) -> None:
        for task in filter(None, (self._ticking, *self._writes.values())):
            task.cancel()
