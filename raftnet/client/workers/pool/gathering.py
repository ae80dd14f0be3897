"""Gathering: lets idle workers share the request that acknowledges their jobs and leases the next.

If jobs take less time than a request, the nodes' work per log entry limits a pool. The first worker
to finish therefore waits briefly for the others, which then stay in step. Only a pool that does not
prefetch does this, so a crash still repeats at most the jobs that the workers can run at once.
"""

import asyncio

GATHER_S = 0.003        # the longest wait, and the longest job that waits
_PAUSE_S = 0.1          # without waiting, after the others took too long
_ENOUGH_JOBS = 8        # more jobs in one request would save little


class Gathering:
    """The wait of one batch of finished jobs for the pool's other jobs."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._done: asyncio.Future[None] | None = None
        self._paused_until = 0.0

    async def wait(self, duration_s: float, finished: int, held: int) -> None:
        """Wait for the other jobs if that is worthwhile. Of the `held` jobs of the pool,
        `finished` are in the batch, and the first of them took `duration_s`."""
        if (duration_s > GATHER_S or finished >= min(held, _ENOUGH_JOBS) or self._done is not None
                or self._loop.time() < self._paused_until):
            return
        self._done = self._loop.create_future()
        timer = self._loop.call_later(GATHER_S, self._give_up)
        try:
            await self._done
        finally:
            timer.cancel()
            self._done = None

    def grown(self, finished: int, held: int) -> None:
        """End the wait if the batch is now complete."""
        if finished >= min(held, _ENOUGH_JOBS):
            self._end()

    def _give_up(self) -> None:
        self._paused_until = self._loop.time() + _PAUSE_S
        self._end()

    def _end(self) -> None:
        if self._done is not None and not self._done.done():
            self._done.set_result(None)
