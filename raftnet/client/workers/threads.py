"""The threads in which a worker process runs plain jobs and the calls of `asyncio.to_thread`."""

import functools
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from raftnet.client.core.logs import warn


class WholeJob(functools.partial[Any]):
    """The call of a plain job. Until it has a thread, the job has not started."""


class Executor(ThreadPoolExecutor):
    """If no further thread can start, a call waits for one of the existing threads.
    ThreadPoolExecutor would raise an exception, and run the call later all the same."""

    lacks_threads = False

    def submit(self, function: Any, /, *arguments: Any, **options: Any) -> Future[Any]:
        future = super().submit(function, *arguments, **options)
        if not self._threads and not isinstance(function, WholeJob) and future.cancel():
            raise RuntimeError("the worker cannot start any thread: raise its limits")
        return future

    def _adjust_thread_count(self) -> None:
        try:
            super()._adjust_thread_count()
        except RuntimeError:
            if not self.lacks_threads:
                warn(f"a worker cannot start more than {threading.active_count()} threads, so it "
                     "runs fewer jobs at once: lower --concurrency, or raise its limit on memory "
                     "(ulimit -d, -v) or on processes (ulimit -u, pids.max)")
            self.lacks_threads = True
