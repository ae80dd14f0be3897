"""Tracebacks: stores one traceback for each queue and failure (values/tracebacks.py).

Rules: no job waits for a write, and a write that fails is not retried. Each write is a request of
its own, which leaves before the job's message is settled. So it is usually done when the pool ends.
"""

import asyncio
from collections import defaultdict

from raftnet.client.calls import keys
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.tracebacks import failure_in, key_of, stored_value
from raftnet.client.workers.core.jobs import Job
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.log import PoolLog
from raftnet.errors import RaftnetError
from raftnet.wire.kvcommands import NO_CONDITION

KEPT_S = 14 * 86_400
REFRESH_S = 60.0
KEYS_MAX = 100              # of one queue
LAST_WRITES_S = 1.0         # how long a pool that has settled all messages waits for its writes


class Tracebacks:
    """The tracebacks that one pool has stored."""

    def __init__(self, cluster: Cluster, log: PoolLog) -> None:
        self._cluster = cluster
        self._log = log
        self._written = defaultdict[str, dict[bytes, float]](dict)      # by queue and key: when
        self._writes: dict[bytes, asyncio.Task[None]] = {}              # in flight, by key
        self._has_warned = False

    def add(self, job: Job) -> None:
        """Store the traceback of a failed job in the background, if that is due."""
        assert job.ending is not None, "the job has ended"
        queue, failure = job.message.queue, failure_in(to_bytes(job.ending.reason))
        key = failure and key_of(to_bytes(queue), failure)
        if key and key not in self._writes and self._is_due(self._written[queue], key):
            self._written[queue][key] = clock()
            self._writes[key] = asyncio.create_task(
                self._write(queue, key, stored_value(job.trace)))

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
    def _is_due(written: dict[bytes, float], key: bytes) -> bool:
        if key in written:
            return clock() >= written[key] + REFRESH_S
        if len(written) == KEYS_MAX:
            oldest = min(written, key=written.__getitem__)
            if clock() < written[oldest] + KEPT_S:
                return False
            del written[oldest]     # it has expired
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
