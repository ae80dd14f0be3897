"""History: records the jobs that a pool has finished, for `--history` (activity/history/).

No job waits for a write, and a failed write is not retried. Each queue has its own asyncio task, so
that a shard that is down does not delay the queues of other shards.
"""

import asyncio
import contextlib
import math
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from raftnet.client.values.endings import CANCELLED
from raftnet.client.values.receipts import default_consumer
from raftnet.errors import RaftnetError
from raftnet.wire import envelope
from raftnet.wire.queueresults import Outcome
from raftnet.workers.activity.history.batches import append, trim
from raftnet.workers.activity.history.records import MESSAGE_BYTES, Record, encode_batch
from raftnet.workers.channel import Summary
from raftnet.workers.core.jobs import Job
from raftnet.workers.failures import NOTICE
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.log import PoolLog
from raftnet.workers.pool.outcomes import outcome_of, reason_of

INTERVAL_S = 2.0  # how long records are collected before a write
LAST_WRITE_S = 3.0  # how long a pool that has settled all messages waits for its writes
WARN_INTERVAL_S = 600.0  # between two warnings about missing records
_QUEUE_INTERVAL_S = 0.1  # a pool writes less often if many of its queues have records
_PAUSE_S_MAX = 0.01  # after a conflict; it is random, so that the pools do not meet again
_BATCH_CHARACTERS = 64 * 1024  # of the JSON of a batch, estimated
_RECORD_CHARACTERS = 100  # of a record, beside its message, reason and steps
_STEP_CHARACTERS = 100
_REQUEST_BYTES = 512 * 1024  # a request of this size takes no further batch
_UNWRITTEN_MAX = 500  # batches of one queue; further records are dropped


class Retention(NamedTuple):
    """The options --history and --history-size."""

    kept_ms: int
    bytes_max: int


@dataclass
class _Unwritten:
    """The records of one queue that wait for its next write."""

    batches: list[bytes] = field(default_factory=list)  # the full ones, encoded
    records: list[Record] = field(default_factory=list)  # of the next batch
    characters: int = 0  # of `records`


class History:
    """The records of one pool. `clock` returns the core's time."""

    def __init__(
        self, retention: Retention, cluster: Cluster, log: PoolLog, clock: Callable[[], float]
    ) -> None:
        self._retention = retention
        self._cluster = cluster
        self._log = log
        self._clock = clock
        self._pool_name = default_consumer()
        self._summaries: dict[Job, Summary] = {}  # of jobs that are still in the pool
        self._unwritten: dict[str, _Unwritten] = {}  # by queue
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._warned_at = -math.inf
        self._finishing = asyncio.Event()

    def note_summary(self, job: Job, summary: Summary) -> None:
        """Keep what a worker has said about a job, until the job's message is settled."""
        self._summaries[job] = summary

    def add(self, jobs: list[Job]) -> None:
        """Record those of the settled jobs that have run, and will not run again."""
        clock_start = time.time() - self._clock()
        for job in jobs:
            summary = self._summaries.pop(job, None)
            if job.task == NOTICE:  # it has a failed job's arguments, and would read "done"
                continue
            if job.started is not None and _is_final(job):
                ended = clock_start + job.started + job.duration_s
                self._add_record(job.message.queue, self._record(job, ended, summary))

    def _record(self, job: Job, ended: float, summary: Summary | None) -> Record:
        message = job.message
        outcome = outcome_of(job)
        reason = ""
        if outcome == "failed":
            reason = reason_of(job)
        body = message.data
        if body.startswith(envelope.MARK):  # SQS's attributes would displace the body
            body = envelope.unwrap(body).body
        record = Record(
            id=message.id,
            task=job.task,
            message=body[:MESSAGE_BYTES].decode("utf-8", "surrogateescape"),
            size=len(body),
            group=message.group or "",
            outcome=outcome,
            reason=reason,
            attempts=message.deliveries,
            pool=self._pool_name,
            sent_ms=round(1000 * (message.sent or 0)),
            ended_ms=round(1000 * ended),
            duration_us=round(1_000_000 * job.duration_s),
        )
        if summary is None:
            return record
        if outcome == "done" and not summary.has_run:
            return record._replace(outcome="skipped")
        return record._replace(steps=summary.steps, steps_omitted=summary.steps_omitted)

    def _add_record(self, queue: str, record: Record) -> None:
        if queue not in self._unwritten:
            self._unwritten[queue] = _Unwritten()
            if queue not in self._tasks:
                self._tasks[queue] = asyncio.create_task(self._keep_writing(queue))
        unwritten = self._unwritten[queue]
        unwritten.records.append(record)
        unwritten.characters += (
            _RECORD_CHARACTERS
            + len(record.message)
            + len(record.reason)
            + _STEP_CHARACTERS * len(record.steps)
        )
        if unwritten.characters >= _BATCH_CHARACTERS:
            self._close_batch(queue, unwritten)

    def _close_batch(self, queue: str, unwritten: _Unwritten) -> None:
        if len(unwritten.batches) == _UNWRITTEN_MAX:
            self._warn(queue, "its writes are too slow")
        elif unwritten.records:
            unwritten.batches.append(encode_batch(unwritten.records, self._retention.kept_ms))
        unwritten.records = []
        unwritten.characters = 0

    async def _keep_writing(self, queue: str) -> None:
        """Write a queue's records at intervals, until an interval brings none."""
        while queue in self._unwritten:
            interval_s = max(INTERVAL_S, _QUEUE_INTERVAL_S * len(self._tasks))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(interval_s):
                    await self._finishing.wait()
            unwritten = self._unwritten.pop(queue)
            self._close_batch(queue, unwritten)
            await self._write(queue, unwritten.batches)
        del self._tasks[queue]

    async def _write(self, queue: str, batches: list[bytes]) -> None:
        """Append the batches to the history, and then delete what is beyond its size limit."""
        kept_ms, bytes_max = self._retention
        try:
            while batches:
                await self._cluster.try_once(
                    partial(
                        append,
                        queue=queue,
                        values=_take_request(batches),
                        kept_ms=kept_ms,
                        pause_s=random.uniform(0, _PAUSE_S_MAX),
                    )
                )
        except RaftnetError as error:
            self._warn(queue, str(error))
        # This also runs while memory is short, so that a lower limit can free memory.
        with contextlib.suppress(RaftnetError):
            await self._cluster.try_once(partial(trim, queue=queue, bytes_max=bytes_max))

    def _warn(self, queue: str, cause: str) -> None:
        if self._clock() >= self._warned_at + WARN_INTERVAL_S:
            self._warned_at = self._clock()
            self._log.warn(f"{queue}: jobs continue, but are missing from the history: {cause}")

    async def finish(self) -> None:
        """Write the remaining records now, and wait briefly for that."""
        self._finishing.set()
        if self._tasks and not self._cluster.is_unreachable:
            await asyncio.wait(self._tasks.values(), timeout=LAST_WRITE_S)
        self.abandon()

    def abandon(self) -> None:
        """Give up the records that are not written yet."""
        for task in self._tasks.values():
            task.cancel()


def _is_final(job: Job) -> bool:
    """Return whether the cluster has confirmed that the job's message has left its queue."""
    if job.is_acknowledged or job.outcome == Outcome.DEAD_LETTERED:
        return True
    return job.ending == CANCELLED and job.outcome == Outcome.DONE


def _take_request(batches: list[bytes]) -> list[bytes]:
    """Remove and return the first batches, as many as one request should have."""
    taken = []
    size = 0
    while batches and size < _REQUEST_BYTES:
        taken.append(batches.pop(0))
        size += len(taken[-1])
    return taken
