"""Pacing: lets the quick jobs of a prefetching pool share their acknowledgement request.

The fixed cost of a request and its log entry limits such a pool. Finished jobs therefore wait while
the previous request is in flight, or the workers still have prefetched messages to start. So that a
slow network does not leave workers idle, they stop waiting when they are half of the pool's jobs or
no job is left to run, and after WAIT_S at the latest. Batches of different kinds, such as those of
two shards, never wait for each other.
"""

import asyncio
from collections.abc import Callable

WAIT_S = 0.02           # the longest wait
QUICK_S = 0.003         # the longest job that waits


class Pacing:
    """The waits of batches of finished jobs. `has_ready` says whether messages wait to start."""

    def __init__(self, has_ready: Callable[[], bool]) -> None:
        self._has_ready = has_ready
        self._tasks: dict[object, asyncio.Task[None] | None] = {}   # by kind: of the last batch
        self._waits: dict[object, asyncio.Event] = {}

    async def wait(self, kind: object, duration_s: float, missing: int) -> None:
        """Wait until the current task may send its batch, whose slowest job took `duration_s`.
        The batch may wait for `missing` more jobs."""
        self._end(kind)         # a previous batch that is still waiting is full
        before, self._tasks[kind] = self._tasks.get(kind), asyncio.current_task()
        if before is not None and before.done():
            before = None
        if duration_s > QUICK_S or missing <= 0 or not (before or self._has_ready()):
            return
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
