"""Runs jobs on the one event loop of a worker process, or in threads that it awaits.

Rules: a job is cancelled when the pool stops it. It is reported as finished only when the tasks,
threads and processes that it started have ended too. If that takes too long, the pool kills the
process. Those tasks are not cancelled here, because they may serve a connection that jobs share.
"""

import asyncio
import contextlib
import functools
import inspect
import os
import threading
import traceback
import weakref
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from typing import Any

from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.workers import forwarding, outages
from raftnet.client.workers.asyncstop import AsyncStop
from raftnet.client.workers.attempts import Cause, ending_of
from raftnet.client.workers.channel import (
    PROBE,
    STARTED_ASYNC,
    Blocker,
    Channel,
    Startup,
)
from raftnet.client.workers.control import Control
from raftnet.client.workers.functions import Function
from raftnet.client.workers.loops import in_thread, loop_of_imports
from raftnet.client.workers.threads import Executor, WholeJob
from raftnet.client.workers.worker import helpers, ownership
from raftnet.client.workers.worker.isolation import start_thread
from raftnet.client.workers.worker.ownership import Job

Finish = Callable[[LeasedMessage, object, BaseException | None], None]
_BLOCKED_S = 0.3            # a loop that runs no callback for so long counts as blocked
_POLL_S = 0.05
_HELPERS_S = 0.5            # for the helpers of a cancelled job that has its process to itself
_THREAD_WAIT_S = 1.0        # then a job that has no thread goes back to its queue
_SPARE_THREADS = 32         # asyncio's default executor has at most so many
_NOTHING = contextlib.nullcontext()


class AsyncJobs:
    """The event loop of a worker process. `begin` reports the start of a job and returns its time
    limit, and `finish` reports its end. An app uses AsyncStop itself."""

    def __init__(self, channel: Channel, startup: Startup, is_app: bool, is_async: bool,
                 begin: Callable[[int, LeasedMessage], float | None], finish: Finish) -> None:
        self._channel = channel
        self._begin = begin
        self._is_timing = startup.version < 3       # an older pool sends no Stop
        self._is_alone = startup.concurrency == 1
        self._in_threads = not (is_app or is_async or self._is_alone)
        self._needs_stop = not (is_app or self._in_threads)
        self._limited: dict[int, tuple[Control, asyncio.Task[Any]]] = {}        # by delivery
        self._finish = finish
        self._runner = asyncio.Runner(loop_factory=loop_of_imports)
        self.loop = self._runner.get_loop()
        self._running: set[asyncio.Task[None]] = set()
        self._owners = weakref.WeakKeyDictionary[Any, int]()        # task -> delivery
        threads = startup.concurrency + _SPARE_THREADS if is_app or self._in_threads else None
        if threads or startup.time_limit_s or not getattr(self.loop, "_default_executor", None):
            self.loop.set_default_executor(_Executor(threads, helpers.EXECUTOR))
        self.loop.set_task_factory(
            functools.partial(self._create_task, self.loop.get_task_factory()))
        ownership.start_tracking()

    def serve(self, function: Function, received: Iterator[Any]) -> None:
        """Start a task for each message. The loop keeps running between jobs."""
        if self._in_threads:
            function = functools.partial(_in_thread, function)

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
        self.loop.run_until_complete(self._run(message, lambda _: coroutine))

    def close(self) -> None:
        """Cancel the remaining tasks and close the loop."""
        self._runner.close()

    def expire(self, delivery: int) -> None:
        """Cancel a job at its time limit. Any thread may call this."""
        def cancel() -> None:
            if (found := self._limited.pop(delivery, None)) is not None:
                control, task = found
                control.causes.append(Cause.TIME_LIMIT)
                task.cancel()

        self.loop.call_soon_threadsafe(cancel)

    async def _run(self, message: LeasedMessage, function: Function) -> None:
        job, error, value, control = Job(message.delivery), None, None, message._control
        ownership.current.set(job)
        forwarding.delivery.set(job.delivery)
        outages.begin_job(message)
        task: Any = asyncio.current_task()
        self._owners[task] = job.delivery
        limit_s = self._begin(STARTED_ASYNC, message)
        timer = limit_s and self._is_timing and self.loop.call_later(limit_s, self.expire,
                                                                     job.delivery)
        self._limited[job.delivery] = control, task
        try:
            with AsyncStop(control, task) if self._needs_stop else _NOTHING:
                value = await function(message)
        except BaseException as found:  # noqa: BLE001  # also sys.exit() and cancellation
            error = found
        self._limited.pop(job.delivery, None)
        if job.whole_call is not None and job.whole_call.cancelled():
            control.exception_cause = Cause.NOT_STARTED
            control.ending_without_start = ending_of(Cause.NOT_STARTED)
        if timer:
            timer.cancel()
        if control.causes:
            await self._await_helpers(job, control.causes, error is not None)
        self._finish(message, value, error)

    async def _await_helpers(self, job: Job, causes: list[Cause], has_failed: bool) -> None:
        is_cancelled, end = has_failed and Cause.CANCELLED in causes, self.loop.time() + _HELPERS_S
        while (is_cancelled or Cause.TIME_LIMIT in causes) and job.is_active():
            if is_cancelled and self._is_alone and self.loop.time() > end:
                helpers.end_all()
            await asyncio.sleep(_POLL_S)

    def _create_task(self, earlier: Any, loop: asyncio.AbstractEventLoop, coroutine: Any,
                     **options: Any) -> asyncio.Task[Any]:
        task = (earlier(loop, coroutine, **options) if earlier
                else asyncio.Task(coroutine, loop=loop, **options))
        if (job := ownership.current.get()) is not None:
            self._owners[task] = job.delivery
            job.add(task)
        return task

    def _find_blocker(self) -> int:
        """Return the delivery number of the job that blocks the loop, or 0."""
        has_run = threading.Event()
        self.loop.call_soon_threadsafe(has_run.set)
        task = None if has_run.wait(_BLOCKED_S) else asyncio.current_task(self.loop)
        return 0 if task is None else self._owners.get(task, 0)


async def _in_thread(function: Function, message: LeasedMessage) -> object:
    found = await in_thread(function, message)
    if inspect.iscoroutine(found) and (task := asyncio.current_task()):
        with AsyncStop(message._control, task):
            return await found
    return found


class _Executor(Executor):
    """The executor of `asyncio.to_thread`. Cancelling a job does not stop its calls."""

    def submit(self, function: Any, /, *arguments: Any, **options: Any) -> Future[Any]:
        future = super().submit(function, *arguments, **options)
        if (job := ownership.current.get()) is not None:
            job.add(future)
            if isinstance(function, WholeJob):
                job.whole_call = future
                if self.lacks_threads:      # cancelling has no effect once the call has begun
                    asyncio.get_running_loop().call_later(_THREAD_WAIT_S, future.cancel)
        return future
