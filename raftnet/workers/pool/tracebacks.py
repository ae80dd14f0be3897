"""Tracebacks: stores one traceback for each queue and failure (activity/tracebacks.py).

A failure is an exception type together with the place where it was raised. No job waits for a
write, and a failed write is not retried. Each write is a separate request, which is sent before the
job's message is settled, so it is usually complete when the pool ends.
"""

import asyncio
from collections import defaultdict

from raftnet.client.calls import keys
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import to_bytes
from raftnet.errors import RaftnetError
from raftnet.wire.kvcommands import NO_CONDITION
from raftnet.workers.activity.tracebacks import failure_in, key_of, stored_value
from raftnet.workers.core.jobs import Job
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.log import PoolLog

KEPT_S = 14 * 86_400  # the time to live of a stored traceback
REFRESH_S = 60.0  # the same key is written at most this often
KEYS_MAX = 100  # a pool stores at most this many tracebacks for each queue
LAST_WRITES_S = 1.0  # how long a pool that has settled all messages waits for its writes


class Tracebacks:
    """The tracebacks that one pool has stored."""

    def __init__(self, cluster: Cluster, log: PoolLog) -> None:
        self._cluster = cluster
        self._log = log
        # The time of the last write, by queue and key.
        self._written: defaultdict[str, dict[bytes, float]] = defaultdict(dict)
        self._writes: dict[bytes, asyncio.Task[None]] = {}  # the writes in flight, by key
        self._has_warned = False

    def add(self, job: Job, frames: str) -> None:
        """Store a failed job's traceback, which has no exception texts, in the background. Do
        nothing if the same failure was stored within REFRESH_S, or the queue has too many."""
        assert job.ending is not None, "the job has ended"
        queue = job.message.queue
        failure = failure_in(to_bytes(job.ending.reason))
        if not failure:  # the reason names no file and line
            return
        key = key_of(to_bytes(queue), failure)
        if not key:  # the queue's name is too long
            return
        if key in self._writes or not self._admit(self._written[queue], key):
            return
        self._written[queue][key] = clock()
        self._writes[key] = asyncio.create_task(self._write(queue, key, stored_value(frames)))

    async def finish(self) -> None:
        """Wait briefly for the writes in flight, and abandon the rest."""
        if self._writes:
            await asyncio.wait(self._writes.values(), timeout=LAST_WRITES_S)
        self.abandon()

    def abandon(self) -> None:
        """Stop waiting for the writes in flight. The cluster may still execute them."""
        for write in self._writes.values():
            write.cancel()

    @staticmethod
    def _admit(written: dict[bytes, float], key: bytes) -> bool:
        """Return whether a key may be written now. If the queue has too many keys, an expired key
        is removed from `written` to make room."""
        if key in written:
            return clock() >= written[key] + REFRESH_S
        if len(written) == KEYS_MAX:
            oldest = min(written, key=lambda other: written[other])
            if clock() < written[oldest] + KEPT_S:
                return False
            del written[oldest]
        return True

    async def _write(self, queue: str, key: bytes, value: bytes) -> None:
        try:
            await self._cluster.try_once(lambda _: keys.put(key, value, KEPT_S, NO_CONDITION))
        except RaftnetError as error:
            if not self._has_warned:
                self._has_warned = True
                self._log.warn(f"{queue}: cannot store a traceback (reported only once): {error}")
        finally:
            self._written[queue][key] = clock()
            del self._writes[key]
