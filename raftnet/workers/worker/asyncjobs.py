"""Runs jobs on the one event loop of a worker process, or in threads that the loop awaits.

A job's asyncio task is cancelled when the pool stops the job. The job is then reported as finished
only when its *helpers* have ended too: the tasks, threads and processes that it has started. If
that takes too long, the pool kills the process. Helper tasks are not cancelled here, because they
may serve a connection that jobs share.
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

from raftnet.client.aio.threads import THREADS_MAX, set_own_executor
from raftnet.client.values.receipts import LeasedMessage
from raftnet.workers import forwarding
from raftnet.workers.attempts import Cause, ending_of
from raftnet.workers.channel import PROBE, STARTED_ASYNC, Blocker, Channel, Startup
from raftnet.workers.functions import Function
from raftnet.workers.job import outages
from raftnet.workers.job.asyncstop import AsyncStop
from raftnet.workers.job.control import Control
from raftnet.workers.job.loops import in_thread, loop_of_imports
from raftnet.workers.job.threads import Executor, WholeJob
from raftnet.workers.worker import helpers, ownership
from raftnet.workers.worker.isolation import start_thread
from raftnet.workers.worker.ownership import Job

# Called with a job's message, its return value and its exception.
Finish = Callable[[LeasedMessage, object, BaseException | None], None]

_BLOCKED_S = 0.3  # a loop that runs no callback for so long counts as blocked
_HELPERS_POLL_S = 0.05
_HELPERS_GRACE_S = 0.5  # for the helpers of a cancelled job that has its process to itself
_THREAD_WAIT_S = 1.0  # a job that has no thread after this time goes back to its queue
_SPARE_THREADS = 32  # for `asyncio.to_thread`; asyncio's own executor has at most so many
_NO_STOP = contextlib.nullcontext()


class AsyncJobs:
    """The event loop of a worker process, and the jobs that run on it.

    `is_app` and `is_async` say whether the pool's function is an app, or an async function. `begin`
    reports the start of a job and returns its time limit, and `finish` reports the end of a job.
    """

    def __init__(
        self,
        channel: Channel,
        startup: Startup,
        is_app: bool,
        is_async: bool,
        begin: Callable[[int, LeasedMessage], None],
        finish: Finish,
    ) -> None:
        self._channel = channel
        self._report_start = begin
        self._report_end = finish
        self._runs_one_job_at_a_time = startup.concurrency == 1
        is_plain_function = not is_app and not is_async
        self._runs_jobs_in_threads = is_plain_function and not self._runs_one_job_at_a_time
        # An app and `_run_in_thread` use AsyncStop themselves.
        self._needs_async_stop = not is_app and not self._runs_jobs_in_threads

        # The jobs that `expire` can still cancel, by delivery number.
        self._expirable: dict[int, tuple[Control, asyncio.Task[Any]]] = {}
        # The loop keeps only weak references to tasks, so this set keeps the jobs' tasks alive.
        self._job_tasks: set[asyncio.Task[None]] = set()
        self._delivery_by_task = weakref.WeakKeyDictionary[Any, int]()  # also of helper tasks

        self._runner = asyncio.Runner(loop_factory=loop_of_imports)
        self.loop = self._runner.get_loop()
        self._install_executor(startup, is_app)
        _install_request_executor(startup, is_app)
        previous_factory = self.loop.get_task_factory()
        self.loop.set_task_factory(functools.partial(self._create_task, previous_factory))
        ownership.start_tracking()

    def _install_executor(self, startup: Startup, is_app: bool) -> None:
        """Make a _TrackingExecutor the loop's default executor.

        An executor that the user's modules have set is kept, unless the pool serves an app, runs
        plain jobs in threads, or has a time limit.
        """
        if is_app or self._runs_jobs_in_threads:
            max_threads = startup.concurrency + _SPARE_THREADS
        elif startup.time_limit_s or not getattr(self.loop, "_default_executor", None):
            max_threads = None  # the default of ThreadPoolExecutor
        else:
            return
        executor = _TrackingExecutor(max_threads, thread_name_prefix=helpers.EXECUTOR)
        self.loop.set_default_executor(executor)

    def serve(self, function: Function, received: Iterator[Any]) -> None:
        """Start a task for each message in `received`, and return when `received` ends.

        The loop keeps running between jobs. `received` blocks, so it is read in another thread,
        which can also answer a PROBE while a job blocks the loop.
        """
        if self._runs_jobs_in_threads:
            function = functools.partial(_run_in_thread, function)

        def read_channel() -> None:
            for value in received:
                if value == PROBE:
                    self._channel.send(Blocker(self._find_blocker()))
                else:
                    self.loop.call_soon_threadsafe(start_job, value)
            self.loop.call_soon_threadsafe(self.loop.stop)

        def start_job(message: LeasedMessage) -> None:
            task = self.loop.create_task(self._run_job(message, function))
            self._job_tasks.add(task)
            task.add_done_callback(on_task_done)

        def on_task_done(task: asyncio.Task[None]) -> None:
            """Forget the task, and exit the process if `_run_job` itself has failed."""
            self._job_tasks.discard(task)
            try:
                task.result()
            except BaseException:  # noqa: BLE001  # the pool would wait forever for a report
                traceback.print_exc()
                os._exit(1)

        start_thread(read_channel, ())
        while True:
            try:
                self.loop.run_forever()
                return
            except SystemExit, KeyboardInterrupt:
                # asyncio stops the loop if a task raises one of these. Only the job that awaits the
                # task should fail, so the loop is started again. A job's forked child does exit.
                if self._channel.is_forked:
                    raise

    def run_one(self, message: LeasedMessage, coroutine: Awaitable[object]) -> None:
        """Run the coroutine that a plain function has returned."""
        self.loop.run_until_complete(self._run_job(message, lambda _: coroutine))

    def close(self) -> None:
        """Cancel the remaining tasks and close the loop."""
        self._runner.close()

    def expire(self, delivery: int) -> None:
        """Cancel a job at its time limit. Any thread may call this."""

        def cancel() -> None:
            if delivery not in self._expirable:  # the job has ended, or has expired already
                return
            control, task = self._expirable.pop(delivery)
            control.causes.append(Cause.TIME_LIMIT)
            task.cancel()

        self.loop.call_soon_threadsafe(cancel)

    async def _run_job(self, message: LeasedMessage, function: Function) -> None:
        """Run one job in the current task, and report its start and its end."""
        job = Job(message.delivery)
        control = message._control
        task: Any = asyncio.current_task()
        ownership.current.set(job)
        forwarding.delivery.set(job.delivery)
        outages.begin_job(message)
        self._delivery_by_task[task] = job.delivery

        self._report_start(STARTED_ASYNC, message)
        self._expirable[job.delivery] = (control, task)

        value = None
        error = None
        try:
            stop = AsyncStop(control, task) if self._needs_async_stop else _NO_STOP
            with stop:
                value = await function(message)
        except BaseException as raised:  # noqa: BLE001  # also sys.exit() and cancellation
            error = raised

        self._expirable.pop(job.delivery, None)
        if job.whole_call is not None and job.whole_call.cancelled():
            # A plain job never got a thread, so its message is released without using an attempt.
            control.exception_cause = Cause.NOT_STARTED
            control.ending_without_start = ending_of(Cause.NOT_STARTED)
        if control.causes:  # the job was told to stop
            await self._await_helpers(job, control.causes, has_failed=error is not None)
        self._report_end(message, value, error)

    async def _await_helpers(self, job: Job, causes: list[Cause], has_failed: bool) -> None:
        """Wait for the helpers of a job that a cancel or its time limit has ended.

        A job that has returned despite a cancel does not count as cancelled. If a cancelled job has
        the process to itself, exit the process when its helpers take too long.
        """
        is_cancelled = has_failed and Cause.CANCELLED in causes
        if not is_cancelled and Cause.TIME_LIMIT not in causes:
            return
        # After a time limit, the pool soon kills the process anyway.
        may_exit = is_cancelled and self._runs_one_job_at_a_time
        deadline = self.loop.time() + _HELPERS_GRACE_S
        # Without `may_exit`, this waits until the helpers end or the pool kills the process.
        while job.has_running_helpers():
            if may_exit and self.loop.time() > deadline:
                helpers.end_all()  # exits the process, so it does not return
            await asyncio.sleep(_HELPERS_POLL_S)

    def _create_task(
        self, previous_factory: Any, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any
    ) -> asyncio.Task[Any]:
        """The loop's task factory: create a task, and record which job has started it."""
        if previous_factory:
            task = previous_factory(loop, coroutine, **options)
        else:
            task = asyncio.Task(coroutine, loop=loop, **options)
        job = ownership.current.get()
        if job is not None:
            self._delivery_by_task[task] = job.delivery
            job.add(task)
        return task

    def _find_blocker(self) -> int:
        """Return the delivery number of the job that blocks the loop, or 0 if no job does.

        This runs in another thread. If the loop does not run a callback within _BLOCKED_S, the job
        that owns the loop's current task is the blocker.
        """
        callback_has_run = threading.Event()
        self.loop.call_soon_threadsafe(callback_has_run.set)
        if callback_has_run.wait(_BLOCKED_S):
            return 0
        task = asyncio.current_task(self.loop)
        if task is None:
            return 0
        return self._delivery_by_task.get(task, 0)


def _install_request_executor(startup: Startup, is_app: bool) -> None:
    """Give blocking requests their own threads, because the jobs may occupy all the others."""
    max_threads = startup.concurrency + THREADS_MAX
    executor = _TrackingExecutor(max_threads, thread_name_prefix=f"{helpers.EXECUTOR} requests")
    set_own_executor(executor)
    if is_app:  # start one thread now, before the jobs can reach the system's limit on threads
        with contextlib.suppress(RuntimeError):
            executor.submit(lambda: None)


async def _run_in_thread(function: Function, message: LeasedMessage) -> object:
    """Call a plain function in a thread. If it returns a coroutine, await that on the loop."""
    value = await in_thread(function, message)
    if inspect.iscoroutine(value):
        task = asyncio.current_task()
        if task is not None:
            with AsyncStop(message._control, task):
                return await value
    return value


class _TrackingExecutor(Executor):
    """The executor of plain jobs and of `asyncio.to_thread`, or that of blocking requests.

    It records each call in its job, because cancelling a job does not stop the job's calls.
    """

    def submit(self, function: Any, /, *arguments: Any, **options: Any) -> Future[Any]:
        """Schedule a call, and record it in the current job, if there is one."""
        future = super().submit(function, *arguments, **options)
        job = ownership.current.get()
        if job is None:
            return future
        job.add(future)
        if isinstance(function, WholeJob):
            job.whole_call = future
            if self.lacks_threads:
                # Cancel the call if it gets no thread in time, so that `_run_job` releases the
                # message. Cancelling has no effect once the call has begun.
                asyncio.get_running_loop().call_later(_THREAD_WAIT_S, future.cancel)
        return future
