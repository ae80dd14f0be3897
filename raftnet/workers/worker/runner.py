"""Runner: calls the function for each message of a worker process, and reports to the pool.

With a concurrency of 1, a plain function runs here, in the main thread. All other jobs run on the
event loop of asyncjobs.py, which reports their start and end through the Runner. channel.py defines
the reports and the versions of the channel.

`_receive_messages`, `_call`, `_report_start` and `_finish` run for every job. As an optimisation,
their usual paths are not split into further functions.
"""

import importlib
import inspect
import os
import threading
import time
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.lazyimports import finish_own_imports
from raftnet.client.core.logs import warn
from raftnet.client.values.endings import (
    ACK,
    CANCELLED,
    TASK_CALLERS,
    has_failed,
    is_request,
)
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.results import JobResult
from raftnet.wire.queueresults import Outcome
from raftnet.workers.activity.history.records import STEPS_MAX, steps_of
from raftnet.workers.application import Application
from raftnet.workers.attempts import DEFAULT_POLICY, FOR_POOL, Cause, is_clean_exit
from raftnet.workers.channel import (
    EXITED,
    STARTED,
    SUCCEEDED,
    Aborted,
    Channel,
    Failed,
    Loaded,
    Settled,
    Startup,
    Stop,
    Summary,
    Usage,
    message_of,
)
from raftnet.workers.functions import Function
from raftnet.workers.job import outages
from raftnet.workers.job.control import Control
from raftnet.workers.job.databaselibraries import has_database_library
from raftnet.workers.job.interrupting import Interrupter, interruptibly
from raftnet.workers.worker import helpers, isolation
from raftnet.workers.worker.frames import format_twice
from raftnet.workers.worker.signalcounter import SignalCounter

if TYPE_CHECKING:
    from raftnet.workers.worker.asyncjobs import AsyncJobs

_NAME_MAX = 100  # characters of a task's name in the log
_USAGE_INTERVAL_S = 5.0  # between two reports of the CPU time
_WORKER_MODULES = ("raftnet.workers.",)


class Runner:
    """Runs the jobs of this process."""

    def __init__(
        self, channel: Channel, client: Client, function: Function, startup: Startup
    ) -> None:
        self._channel = channel
        self._client = client
        self._function = function
        self._startup = startup
        self._app: Application | None = None  # None if the pool serves a single function
        self._is_async = False  # whether the function is async; False for an app
        if isinstance(function, Application):
            self._app = function
        else:
            self._is_async = _is_async(function, startup.concurrency)

        self._signal_counter = SignalCounter()  # decides on EXITED
        self._async_jobs: AsyncJobs | None = None  # created when it is first needed
        # The messages that this process has received and not yet finished, by delivery number.
        self._unfinished: dict[int, LeasedMessage] = {}
        self._interrupter = Interrupter()  # raises a cancel or a soft limit inside a plain job
        self._usage_baseline = _read_clocks()  # the start of the period for the next Usage
        self._last_job_ended_at = 0.0

        channel.on_stop = self._on_stop
        if self._app is not None:
            self._app.event_loop = lambda: self._get_async_jobs().loop

    def run(self) -> None:
        """Send Loaded, and run jobs until the channel ends or this process must be replaced."""
        if self._is_async or self._startup.concurrency > 1:
            async_jobs = self._get_async_jobs()
            self._report_loaded()
            if self._app:
                async_jobs.serve(self._app.run_async, self._receive_messages())
            else:
                async_jobs.serve(self._function, self._receive_messages())
            return

        isolation.start_thread(self._channel.watch, ())
        self._report_loaded()
        for message in self._receive_messages():
            self._call(message)
            if message._control.was_interrupted and has_database_library():
                return  # the job may have left a transaction open; the pool starts a new worker

    def _report_loaded(self) -> None:
        """Import all that the end of a job needs, because a job may leave no descriptor free."""
        importlib.import_module("pathlib")  # for ending_after
        finish_own_imports()
        self._channel.send(Loaded())

    def close(self) -> None:
        if self._async_jobs is not None and not self._channel.is_forked:
            self._async_jobs.close()
        self._signal_counter.close()

    def _get_async_jobs(self) -> AsyncJobs:
        """Return the process's AsyncJobs. The first call creates it, with its event loop."""
        if self._async_jobs is None:
            # Imported late, because asyncio is slow to load.
            from raftnet.workers.worker.asyncjobs import AsyncJobs

            self._async_jobs = AsyncJobs(
                self._channel,
                self._startup,
                is_app=self._app is not None,
                is_async=self._is_async,
                begin=self._report_start,
                finish=self._finish,
            )
        return self._async_jobs

    # --- from the pool

    def _receive_messages(self) -> Iterator[Any]:
        """Yield each message from the pool, ready for its job to start. Also yield each PROBE.

        An Aborted is not yielded, but passed to the app.
        """
        for value in self._channel:
            if type(value) is not tuple:  # an Aborted or a PROBE; messages are plain tuples
                if type(value) is Aborted and self._app is not None:
                    self._app.note_aborted(*value)
                else:
                    yield value
                continue

            message = message_of(value)
            # This lets the client find the message if the job settles it by its receipt.
            self._client._client_state.handed_over[message.id, message.delivery] = message
            message.client = self._client
            message._on_settled = self._report_settled
            message._in_pool = True
            control = Control()
            control.pool_wakes_parents = self._app is not None
            message._control = control

            if not self._unfinished and clock() > self._last_job_ended_at + _USAGE_INTERVAL_S:
                # The process has been idle for long. Leave that time out of the next Usage.
                self._usage_baseline = _read_clocks()
            self._unfinished[message.delivery] = message
            counter = self._signal_counter
            control.has_no_signal = partial(counter.has_none_since, counter.count())
            yield message

    def _on_stop(self, stop: Stop) -> None:
        """Pass the pool's stop request to its job. This runs in the thread that reads the Stop."""
        message = self._unfinished.get(stop.delivery)
        if message is None:  # the job has ended already
            return
        if stop.cause is Cause.LOST:
            if not message.settled:
                message.lost = True  # the job sees this as `cancelled`
        elif stop.cause is Cause.TIME_LIMIT:
            # A time limit can interrupt only an asyncio task. Otherwise the pool kills the process.
            if self._async_jobs is not None:
                self._async_jobs.expire(stop.delivery)
        else:  # a cancel, a soft limit or a shutdown
            message._control.stop(stop.cause)

    # --- running a job in the main thread

    def _call(self, message: LeasedMessage) -> None:
        """Run one job in the main thread, and report its start and its end."""
        control = message._control
        self._interrupter.begin(control)
        self._report_start(STARTED, message)
        outages.begin_job(message)
        earlier_threads = threading.enumerate()
        try:
            if self._app:  # an app calls `interruptibly` itself, around the task's function
                value = self._function(message)
            else:
                value = interruptibly(self._function, message)
        except BaseException as error:  # noqa: BLE001  # sys.exit() must not end the process
            self._interrupter.end(control)
            if Cause.CANCELLED in control.causes and not self._channel.is_forked:
                _exit_if_helpers_remain(earlier_threads)
            self._finish(message, value=None, error=error)
            return

        self._interrupter.end(control)
        if inspect.iscoroutine(value):
            self._get_async_jobs().run_one(message, value)
        else:
            self._finish(message, value, error=None)

    # --- to the pool

    def _report_start(self, kind: int, message: LeasedMessage) -> None:
        """Report a job's start as STARTED or STARTED_ASYNC."""
        if self._app is None:
            self._channel.send((kind, message.delivery))
            return

        name, policy = self._app.describe(message)
        name = name[:_NAME_MAX]
        if not name.isprintable():  # the name comes from the message, and is shown in the log
            escaped_name = ascii(name)[1:-1]  # without the quotes
            name = escaped_name[:_NAME_MAX]

        limit_s = policy.time_limit_s or self._startup.time_limit_s
        if policy.call_limit_s:  # one call's own limit can only shorten the time limit
            if limit_s:
                limit_s = min(policy.call_limit_s, limit_s)
            else:
                limit_s = policy.call_limit_s

        if policy != DEFAULT_POLICY:
            self._channel.send((kind, message.delivery, name, limit_s, *policy[:FOR_POOL]))
        else:
            self._channel.send((kind, message.delivery, name, limit_s))

    def _report_settled(self, message: LeasedMessage) -> None:
        """Report that a job has settled its message itself."""
        ending = message._ending or ACK
        outcome = message._outcome
        if outcome is None:
            outcome = Outcome.STALE
        self._channel.send(Settled(message.delivery, ending, outcome))

    def _finish(self, message: LeasedMessage, value: object, error: BaseException | None) -> None:
        """Report the end of a job, which has returned `value` or raised `error`."""
        if self._channel.is_forked:
            # The job has forked, and this is the child. It must exit, and not take further jobs.
            raise error or SystemExit
        isolation.flush_output()
        control = self._unfinished.pop(message.delivery)._control
        control.has_ended = True
        self._last_job_ended_at = clock()
        if self._last_job_ended_at > self._usage_baseline.wall_s + _USAGE_INTERVAL_S:
            self._report_usage()
        if self._startup.keeps_history:
            self._report_summary(message)

        if Cause.TIME_LIMIT in control.causes:  # a failure, even if the job has returned
            self._report_failure(message, error)
            return
        if error is not None:
            # sys.exit(0) is no failure, unless a signal handler may have called it.
            if is_clean_exit(error) and control.has_no_signal():
                self._channel.send((EXITED, message.delivery))
            else:
                self._report_failure(message, error)
            return

        result = None
        if value is not None and control.result_json:
            result = JobResult(control.result_json)
        elif value is not None and message.is_job:
            result = JobResult.of(value)
        if result is None and not control.is_child:
            self._channel.send((SUCCEEDED, message.delivery))
        else:
            result_fields = result or ()
            self._channel.send((SUCCEEDED, message.delivery, control.is_child, *result_fields))

    def _report_summary(self, message: LeasedMessage) -> None:
        """Report the steps of a workflow, or that the job's task was not called."""
        control = message._control
        if control.has_run and not control.entries:
            return
        if message._ending is not None and message._ending.verb == "release":
            return  # the job continues later
        steps = steps_of(control.entries or {}, time.time())
        newest = steps[-STEPS_MAX:]
        self._channel.send(
            Summary(message.delivery, control.has_run, newest, len(steps) - len(newest))
        )

    def _report_usage(self) -> None:
        """Report the CPU time since the baseline, and start a new period."""
        start = self._usage_baseline
        end = _read_clocks()
        self._usage_baseline = end
        self._channel.send(Usage(end.cpu_s - start.cpu_s, end.wall_s - start.wall_s))

    def _report_failure(self, message: LeasedMessage, error: BaseException | None) -> None:
        """Report a failed job, in a form that the pool's version understands.

        If the job has exceeded its time limit, also tell the app.
        """
        report = self._describe_failure(message, error)
        if self._app is not None and message._control.forced_cause is Cause.TIME_LIMIT:
            task_name, _ = self._app.describe(message)
            self._app.note_aborted(
                task_name, message.id, message.queue, message.deliveries, report.ending.reason
            )

        self._channel.send(report)

    def _describe_failure(self, message: LeasedMessage, error: BaseException | None) -> Failed:
        """Return the report for a failed job: its cause, its ending, and any traceback to log.

        `error` is None if the job has returned, but only after its time limit.
        """
        control = message._control
        if error is None:
            return Failed(
                message.delivery,
                control.cause,
                control.ending(message, error=None),
                trace="",
                is_retry=False,
            )

        # Drop raftnet's frames, so that the reason and the traceback begin in the user's code. For
        # an app, the frames of raftnet.tasks stay until the ending is made, because `ending_after`
        # recognises a task by them.
        if self._app:
            _drop_frames(error, _WORKER_MODULES)
        else:
            _drop_frames(error, TASK_CALLERS)
        ending = control.ending(message, error)
        _drop_frames(error, TASK_CALLERS)

        error_name = type(error).__name__
        if error_name == "BdbQuit":  # the job has started pdb, which found no input
            warn(isolation.DEBUGGING_ADVICE)

        if ending == CANCELLED or control.ending_without_start:
            # Cancelled and CancelledError are expected here, so they need no traceback.
            has_trace = "Cancelled" not in error_name
        else:
            # No traceback for a Reject, a Retry without `from`, or a release, as for full memory.
            has_trace = has_failed(error) and ending.verb != "release"
        if not has_trace:
            return Failed(message.delivery, control.cause, ending, trace="", is_retry=False)
        is_retry = is_request(error)  # as after `raise Retry() from error`
        trace, frames = format_twice(error)
        return Failed(message.delivery, control.cause, ending, trace, is_retry, frames)


def _is_async(function: Function, concurrency: int) -> bool:
    """Return whether to call the function inside the event loop.

    A decorator may put a plain wrapper around an async function. The wrapper either returns the
    coroutine, or runs it with `asyncio.run`, which fails inside a loop. With a concurrency of 1,
    calling it outside the loop works for both kinds. With more, the jobs have to share the loop, so
    the wrapper is taken to be of the first kind.
    """
    candidates = [function, type(function).__call__]  # an object may have an async __call__
    if concurrency > 1:
        candidates.append(inspect.unwrap(function))
    return any(inspect.iscoroutinefunction(candidate) for candidate in candidates)


def _exit_if_helpers_remain(earlier_threads: list[threading.Thread]) -> None:
    """End this process if a cancelled job may have left a thread or a process running."""
    if helpers.has_new_threads(earlier_threads) or helpers.has_processes():
        helpers.end_all()


def _drop_frames(error: BaseException, module_prefixes: tuple[str, ...]) -> None:
    """Drop the frames of these modules from the start of the exception's traceback."""
    entry = error.__traceback__
    while entry is not None:
        module_name = entry.tb_frame.f_globals.get("__name__")
        if not f"{module_name}.".startswith(module_prefixes):
            break
        entry = entry.tb_next
    BaseException.with_traceback(error, entry)  # an assignment fails if `error` is immutable


def _read_clocks() -> Usage:
    """Return the CPU time that this process and its children have used, and the current time."""
    times = os.times()
    cpu_s = sum((times.user, times.system, times.children_user, times.children_system))
    return Usage(cpu_s, wall_s=clock())
