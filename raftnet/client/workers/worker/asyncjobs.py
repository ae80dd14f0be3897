"""Runs the jobs of an async function on the one event loop of a worker process.

Rules: a job is cancelled when the pool stops it. It is reported as finished only when the tasks,
threads and processes that it started have ended too. If that takes too long, the pool kills the
process. Those tasks are not cancelled here, because they may serve a connection that jobs share.
"""

import asyncio
import contextlib
import contextvars
import functools
import os
import sys
import threading
import traceback
import weakref
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.workers import forwarding
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.channel import (
    PROBE,
    STARTED_ASYNC,
    Blocker,
    Channel,
    Startup,
    Stop,
)
from raftnet.client.workers.functions import Function
from raftnet.client.workers.loops import loop_of_imports
from raftnet.client.workers.sessions import session_members
from raftnet.client.workers.worker.isolation import start_thread

Finish = Callable[[LeasedMessage, object, BaseException | None, Cause | None], None]
_BLOCKED_S = 0.3            # a loop that runs no callback for so long counts as blocked
_POLL_S = 0.05
_EXECUTOR = "asyncio"       # the prefix of the default executor's thread names
_PROCESS_EVENTS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"}


class _Job:
    """The tasks, executor calls, threads and processes that one job has started."""

    def __init__(self, delivery: int) -> None:
        self.delivery = delivery
        self.futures: set[asyncio.Future[Any] | Future[Any]] = set()
        self.has_processes = False
        self._earlier_threads = set(threading.enumerate())

    def add(self, future: "asyncio.Future[Any] | Future[Any]") -> None:
        self.futures.add(future)
        future.add_done_callback(self.futures.discard)

    def is_active(self) -> bool:
        """Return whether any of them may still be running. Every new thread counts as its own."""
        threads = [thread for thread in set(threading.enumerate()) - self._earlier_threads
                   if not thread.name.startswith(_EXECUTOR)]
        if self.futures or threads:
            return True
        return self.has_processes and session_members(os.getpid()) != {os.getpid()}


_current: contextvars.ContextVar[_Job | None] = contextvars.ContextVar("raftnet job", default=None)


class AsyncJobs:
    """The event loop of a worker process. `threads` is the size of its default executor. `begin`
    reports the start of a job and returns its time limit, and `finish` reports its end."""

    def __init__(self, channel: Channel, startup: Startup, threads: int | None,
                 begin: Callable[[int, LeasedMessage], float | None], finish: Finish) -> None:
        self._channel = channel
        self._begin = begin
        self._is_timing = startup.version < 3       # an older pool sends no Stop
        self._is_watching = False
        self._scopes: dict[int, asyncio.Timeout] = {}       # of the running jobs, by delivery
        self._finish = finish
        self._runner = asyncio.Runner(loop_factory=loop_of_imports)
        self.loop = self._runner.get_loop()
        self._running: set[asyncio.Task[None]] = set()
        self._owners = weakref.WeakKeyDictionary[Any, int]()        # task -> delivery
        self._is_tracking = False       # whether the tasks and processes of jobs are noted
        channel.on_stop = self._on_stop
        if startup.time_limit_s is not None or threads is not None:
            self.loop.set_default_executor(_Executor(threads, _EXECUTOR))

    def serve(self, function: Function, received: Iterator[Any]) -> None:
        """Start a task for each message. The loop keeps running between jobs."""
        def read() -> None:
            for value in received:
                if value == PROBE:
                    self._channel.send(Blocker(self._find_blocker()))
                else:
                    self.loop.call_soon_threadsafe(start, value)
            self.loop.call_soon_threadsafe(self.loop.stop)

        def start(message: LeasedMessage) -> None:
            task = self.loop.create_task(self._run(message, function))
            self._running.add(task)
            task.add_done_callback(end)

        def end(task: asyncio.Task[None]) -> None:
            self._running.discard(task)
            try:
                task.result()
            except BaseException:  # noqa: BLE001  # the job was not reported, and the pool waits
                traceback.print_exc()
                os._exit(1)

        start_thread(read, ())
        while True:
            try:
                return self.loop.run_forever()
            except (SystemExit, KeyboardInterrupt):     # in a task; the job that awaits it fails
                if self._channel.is_forked:
                    raise

    def run_one(self, message: LeasedMessage, coroutine: Awaitable[object]) -> None:
        """Run the coroutine that a plain function has returned."""
        if not self._is_watching:
            self._is_watching = True
            start_thread(self._channel.watch, ())
        self.loop.run_until_complete(self._run(message, lambda _: coroutine))

    def close(self) -> None:
        """Cancel the remaining tasks and close the loop."""
        self._runner.close()

    def _on_stop(self, stop: Stop) -> None:
        def cancel() -> None:
            if (scope := self._scopes.pop(stop.delivery, None)) is not None:
                scope.reschedule(0)

        if stop.cause is not Cause.SHUTDOWN:        # then the job may use its grace time to finish
            self.loop.call_soon_threadsafe(cancel)

    async def _run(self, message: LeasedMessage, function: Function) -> None:
        job, error, value = _Job(message.delivery), None, None
        _current.set(job)
        forwarding.delivery.set(job.delivery)
        self._owners[asyncio.current_task()] = job.delivery
        limit_s = self._begin(STARTED_ASYNC, message)
        limit = self._scopes[job.delivery] = asyncio.timeout(limit_s if self._is_timing else None)
        if limit_s is not None and not self._is_tracking:
            self._is_tracking = True
            self.loop.set_task_factory(
                functools.partial(self._create_task, self.loop.get_task_factory()))
            sys.addaudithook(_note_process)
        with contextlib.suppress(TimeoutError):
            async with limit:
                try:
                    value = await function(message)
                except BaseException as found:  # noqa: BLE001  # also sys.exit() and cancellation
                    error = found
        self._scopes.pop(job.delivery, None)
        while limit.expired() and job.is_active():
            await asyncio.sleep(_POLL_S)
        self._finish(message, value, error, Cause.TIME_LIMIT if limit.expired() else None)

    def _create_task(self, earlier: Any, loop: asyncio.AbstractEventLoop, coroutine: Any,
                     **options: Any) -> asyncio.Task[Any]:
        task = (earlier(loop, coroutine, **options) if earlier
                else asyncio.Task(coroutine, loop=loop, **options))
        if (job := _current.get()) is not None:
            self._owners[task] = job.delivery
            job.add(task)
        return task

    def _find_blocker(self) -> int:
        """Return the delivery number of the job that blocks the loop, or 0."""
        has_run = threading.Event()
        self.loop.call_soon_threadsafe(has_run.set)
        task = None if has_run.wait(_BLOCKED_S) else asyncio.current_task(self.loop)
        return 0 if task is None else self._owners.get(task, 0)


class _Executor(ThreadPoolExecutor):
    """The executor of `asyncio.to_thread`. Cancelling a job does not stop its calls."""

    def submit(self, function: Any, /, *arguments: Any, **options: Any) -> Future[Any]:
        future = super().submit(function, *arguments, **options)
        if (job := _current.get()) is not None:
            job.add(future)
        return future


def _note_process(event: str, _: object) -> None:
    """Note that the current job starts a process. This is an audit hook."""
    if event in _PROCESS_EVENTS and (job := _current.get()) is not None:
        job.has_processes = True
