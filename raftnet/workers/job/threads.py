"""The threads in which a worker process runs plain jobs and the calls of `asyncio.to_thread`."""

import contextvars
import functools
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from raftnet.client.core.logs import warn


class WholeJob(functools.partial[Any]):
    """Marks a call that runs a whole plain job, unlike a call that a running job submits.

    Until such a call has a thread, its job has not started.
    """


class Executor(ThreadPoolExecutor):
    """An executor in which a call waits for an existing thread if no further thread can start.

    ThreadPoolExecutor would raise an exception, and run the call later all the same.
    """

    lacks_threads = False  # whether the start of a thread has ever failed

    def submit(self, function: Any, /, *arguments: Any, **options: Any) -> Future[Any]:
        """Schedule a call. Raises RuntimeError if there is no thread at all to wait for.

        A WholeJob is accepted even then, because the worker returns that job to its queue.
        """
        future = super().submit(function, *arguments, **options)
        if self._threads or isinstance(function, WholeJob):
            return future
        if future.cancel():
            raise RuntimeError("the worker cannot start any thread: raise its limits")
        return future  # too late to cancel: another caller has just started a thread

    def _adjust_thread_count(self) -> None:
        """Start a thread if one is needed, and warn once if that fails. The base class calls it."""
        try:
            # The thread serves all jobs, so it must not inherit the variables of the calling one.
            contextvars.Context().run(super()._adjust_thread_count)
        except RuntimeError:
            if not self.lacks_threads:
                warn(
                    f"a worker cannot start more than {threading.active_count()} threads, so it "
                    "runs fewer jobs at once: lower --concurrency, or raise its limit on memory "
                    "(ulimit -d, -v) or on processes (ulimit -u, pids.max)"
                )
            self.lacks_threads = True
