"""For running workers of commits 962a945 and 05513d5, which import this at their first async job.
Their pool enforces the time limit by killing them."""

import asyncio
from typing import Any

from raftnet.client.workers.loops import loop_of_imports


class AsyncJobs:
    """The last argument is the function that reports the end of a job."""

    def __init__(self, *arguments: Any) -> None:
        self._finish = arguments[-1]
        self._runner = asyncio.Runner(loop_factory=loop_of_imports)
        self.close = self._runner.close

    def run_one(self, message: object, coroutine: Any) -> None:
        async def run() -> None:
            value, error = None, None
            try:
                value = await coroutine
            except BaseException as found:  # noqa: BLE001  # sys.exit() must not end the process
                error = found
            self._finish(message, value, error, None)

        self._runner.run(run())
