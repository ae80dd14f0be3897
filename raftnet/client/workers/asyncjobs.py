"""Runs the async jobs of a worker that was started from commit 962a945 or 05513d5.

Such a worker imports this module at its first async job, which may be after an upgrade. No time
limit is applied here, because the worker's pool enforces the limit by killing the process.
Workers of this release use worker/asyncjobs.py.
"""

import asyncio
from typing import Any

from raftnet.client.workers.loops import loop_of_imports


class AsyncJobs:
    """An event loop that runs one job at a time.

    Only the constructor's last argument is used: the function that reports the end of a job.
    """

    def __init__(self, *arguments: Any) -> None:
        self._finish = arguments[-1]
        self._runner = asyncio.Runner(loop_factory=loop_of_imports)
        self.close = self._runner.close

    def run_one(self, message: object, coroutine: Any) -> None:
        """Run a job's coroutine to its end, and report its value or its exception."""

        async def run() -> None:
            value = None
            error = None
            try:
                value = await coroutine
            except BaseException as raised:  # noqa: BLE001  # sys.exit() must not end the process
                error = raised
            self._finish(message, value, error, None)

        self._runner.run(run())
