"""The threads in which async code sends blocking requests.

The loop's default executor belongs to the application, whose own calls may occupy it for minutes.
So no request may use `asyncio.to_thread`.
"""

import asyncio
import contextlib
import contextvars
import functools
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from typing import Any

from raftnet.client.blocking.threads import NoThreadError, start_thread
from raftnet.client.core.process import Process, this_process

THREADS_MAX = 32  # of a process that is no worker; further calls wait for one of them


class _BriefThreads(Executor):
    """An executor whose threads end as soon as no call is waiting.

    Unlike ThreadPoolExecutor, it leaves no idle threads in the application, and works while the
    interpreter exits. If it has no thread and cannot start one, the caller runs the call.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting = deque[tuple[Future[Any], Callable[[], Any]]]()
        self._thread_count = 0

    def submit(self, function: Any, /, *arguments: Any, **options: Any) -> Future[Any]:
        future = Future[Any]()
        with self._lock:
            self._waiting.append((future, functools.partial(function, *arguments, **options)))
            if self._thread_count >= THREADS_MAX:
                return future
            self._thread_count += 1
        try:
            # Not a daemon, so that a cancelled backup can still remove its unfinished file.
            start_thread(threading.Thread(target=self._work, name="raftnet request", daemon=False))
        except NoThreadError:
            with self._lock:
                if self._thread_count > 1:  # another thread will take the call
                    self._thread_count -= 1
                    return future
            self._work()
        return future

    def _work(self) -> None:
        """Run calls until none is waiting."""
        while True:
            with self._lock:
                if not self._waiting:
                    self._thread_count -= 1
                    return
                future, call = self._waiting.popleft()
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(call())
                except BaseException as error:  # noqa: BLE001  # the caller gets it
                    future.set_exception(error)


_executors: dict[Process, Executor] = {}  # the child of a fork lacks its parent's threads


def own_executor() -> Executor:
    """Return the executor for this process's blocking requests."""
    process = this_process()
    return _executors.get(process) or _executors.setdefault(process, _BriefThreads())


def set_own_executor(executor: Executor) -> None:
    """Replace the executor of this process. A worker needs more threads, and keeps them."""
    _executors[this_process()] = executor


async def in_own_thread[Result](function: Callable[..., Result], *arguments: Any) -> Result:
    """Like `asyncio.to_thread`, but never waits for a thread of the application."""
    loop = asyncio.get_running_loop()
    context = contextvars.copy_context()

    def call() -> Result:
        try:
            return context.run(function, *arguments)
        finally:
            # Under gevent, asyncio takes this thread for the loop's own, and would not wake it.
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(lambda: None)

    return await loop.run_in_executor(own_executor(), call)
