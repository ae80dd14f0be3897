"""Pacing: lets the quick jobs of a prefetching pool share their acknowledgement request.

The fixed cost of a request and its log entry limits such a pool. Finished jobs therefore wait while
the previous request is in flight, or the workers still have prefetched messages to start. So that
no worker is left idle, they stop waiting when they are half of the pool's jobs or no job is left to
run, and after WAIT_S at the latest. They do not wait at all if the network or the disks are slow,
because the round trip then limits the pool. Batches of different kinds, such as those of two
shards, never wait for each other.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable

WAIT_S = 0.02           # the longest wait
QUICK_S = 0.003         # the longest job that waits
SLOW_S = 0.01           # if all recent requests took longer, no job waits
_RECENT = 64


class Pacing:
    """The waits of batches of finished jobs. `has_ready` says whether messages wait to start."""

    def __init__(self, has_ready: Callable[[], bool]) -> None:
        self._has_ready = has_ready
        self._tasks: dict[object, asyncio.Task[None]] = {}      # by kind: of the last batch
        self._waits: dict[object, asyncio.Event] = {}
        self._durations_s: deque[float] = deque(maxlen=_RECENT)     # of the last requests

    async def wait(self, kind: object, duration_s: float, missing: int) -> None:
        """Wait until the current task may send its batch, whose slowest job took `duration_s`.
        The batch may wait for `missing` more jobs."""
        self._end(kind)         # a previous batch that is still waiting is full
        task = asyncio.current_task()
        assert task is not None
        before, self._tasks[kind] = self._tasks.get(kind), task
        if before is not None and before.done():
            before = None
        if (duration_s <= QUICK_S and missing > 0 and (before or self._has_ready())
                and min(self._durations_s, default=0) <= SLOW_S):
            await self._wait_after(kind, before)
        sent_s = time.monotonic()
        task.add_done_callback(lambda _: self._durations_s.append(time.monotonic() - sent_s))

    async def _wait_after(self, kind: object, before: asyncio.Task[None] | None) -> None:
        ended = self._waits[kind] = asyncio.Event()
        if before is not None:
            before.add_done_callback(lambda _: None if self._has_ready() else ended.set())
        timer = asyncio.get_running_loop().call_later(WAIT_S, ended.set)
        await ended.wait()
        timer.cancel()

    def grown(self, kind: object, duration_s: float, missing: int) -> None:
        """Note that a job has joined a batch, and end the waits that are no longer worthwhile."""
        if missing <= 0:
            for each in list(self._waits):
                self._end(each)
        elif duration_s > QUICK_S:
            self._end(kind)

    def _end(self, kind: object) -> None:
        if kind in self._waits:
            self._waits.pop(kind).set()
