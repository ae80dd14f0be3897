"""Runner: calls the function for each message of a worker process, and reports to the pool."""

import inspect
import os
import pathlib  # noqa: F401  # for ending_after, as a failed job may leave no file descriptor
import threading
import traceback
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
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
from raftnet.client.workers import outages
from raftnet.client.workers.application import Application
from raftnet.client.workers.attempts import (
    DEFAULT_POLICY,
    FOR_POOL,
    Cause,
    is_clean_exit,
)
from raftnet.client.workers.channel import (
    EXITED,
    STARTED,
    SUCCEEDED,
    Aborted,
    Channel,
    Failed,
    Finished,
    Loaded,
    Retried,
    Settled,
    Startup,
    Stop,
    Usage,
    message_of,
)
from raftnet.client.workers.control import Control
from raftnet.client.workers.databaselibraries import has_database_library
from raftnet.client.workers.functions import Function
from raftnet.client.workers.interrupting import Interrupter, interruptibly
from raftnet.client.workers.worker import helpers, isolation
from raftnet.wire.queueresults import Outcome

if TYPE_CHECKING:
    from raftnet.client.workers.worker.asyncjobs import AsyncJobs

_NAME_MAX = 100             # characters of a task's name in the log
_USAGE_S = 5.0              # between two reports of the CPU time
_OWN = ("raftnet.client.workers.",)


def _is_async(function: Function, concurrency: int) -> bool:
    """Return whether to call the function inside the event loop. A plain wrapper around an async
    function may run a loop of its own, which is possible without concurrency."""
    return any(map(inspect.iscoroutinefunction, (
        function, type(function).__call__, inspect.unwrap(function) if concurrency > 1 else None)))


def _drop_frames(error: BaseException, modules: tuple[str, ...]) -> None:
    """Drop the frames of these modules from the start of the traceback."""
    frames = error.__traceback__
    while frames and f"{frames.tb_frame.f_globals.get('__name__')}.".startswith(modules):
        frames = frames.tb_next
    BaseException.with_traceback(error, frames)     # the exception may be immutable


def _usage() -> Usage:
    return Usage(sum(os.times()[:4]), clock())


class Runner:
    """The jobs of this process."""

    def __init__(self, channel: Channel, client: Client, function: Function,
                 startup: Startup) -> None:
        self._channel = channel
        self._client = client
        self._function = function
        self._app = function if isinstance(function, Application) else None
        self._startup = startup
        self._is_async = self._app is None and _is_async(function, startup.concurrency)
        self._signals = isolation.SignalCounter() if startup.version > 1 else None
        self._async_jobs: AsyncJobs | None = None
        self._running: dict[int, LeasedMessage] = {}
        self._interrupter = Interrupter()
        self._is_newest = startup.version > 2
        self._measured, self._ended_at = _usage(), 0.0
        channel.on_stop = self._on_stop
        if self._app is not None:
            self._app.event_loop = lambda: self._on_loop().loop

    def run(self) -> None:
        if self._is_async or self._startup.concurrency > 1:
            jobs = self._on_loop()
            self._channel.send(Loaded())
            jobs.serve(self._app.run_async if self._app else self._function, self._receive())
            return
        isolation.start_thread(self._channel.watch, ())
        self._channel.send(Loaded())
        for message in self._receive():
            self._call(message)
            if message._control.was_interrupted and has_database_library():
                return      # it may have left a transaction open; the pool starts a new process

    def close(self) -> None:
        if self._async_jobs is not None and not self._channel.is_forked:
            self._async_jobs.close()
        if self._signals is not None:
            self._signals.close()

    def _on_loop(self) -> "AsyncJobs":
        if self._async_jobs is None:
            from raftnet.client.workers.worker.asyncjobs import (
                AsyncJobs,  # slow to load
            )
            self._async_jobs = AsyncJobs(self._channel, self._startup, self._app is not None,
                                         self._is_async, self._report_start, self._finish)
        return self._async_jobs

    def _receive(self) -> Iterator[Any]:
        for value in self._channel:
            if type(value) is not tuple:
                if type(value) is Aborted and self._app is not None:
                    self._app.note_aborted(*value)
                else:
                    yield value
                continue
            message = message_of(value)
            self._client._client_state.handed_over[message.id, message.delivery] = message
            message.client, message._on_settled = self._client, self._settled
            message._in_pool, message._control = True, Control()
            message._control.pool_wakes_parents = self._is_newest and self._app is not None
            if not self._running and clock() > self._ended_at + _USAGE_S:
                self._measured = _usage()       # the idle time does not count
            self._running[message.delivery] = message
            if self._signals is not None:
                message._control.has_no_signal = partial(self._signals.has_none_since,
                                                         self._signals.count())
            yield message

    def _on_stop(self, stop: Stop) -> None:
        if (message := self._running.get(stop.delivery)) is None:
            return
        if stop.cause is Cause.LOST:
            message.lost |= not message.settled
        elif stop.cause is not Cause.TIME_LIMIT:
            message._control.stop(stop.cause)
        elif self._async_jobs is not None:      # else the process is being killed
            self._async_jobs.expire(stop.delivery)

    def _report_start(self, kind: int, message: LeasedMessage) -> float | None:
        """Report that a job starts, and return its time limit."""
        if self._app is None or self._startup.version == 1:
            self._channel.send((kind, message.delivery))
            return self._startup.time_limit_s
        name, policy = self._app.describe(message)
        name = name[:_NAME_MAX]
        limit_s = policy.time_limit_s or self._startup.time_limit_s
        if policy.call_limit_s:
            limit_s = min(policy.call_limit_s, limit_s or policy.call_limit_s)
        more = policy[:FOR_POOL] if policy != DEFAULT_POLICY and self._is_newest else ()
        self._channel.send((kind, message.delivery, name if name.isprintable()
                            else ascii(name)[1:-1][:_NAME_MAX], limit_s, *more))
        return limit_s

    def _call(self, message: LeasedMessage) -> None:
        self._interrupter.begin(control := message._control)
        self._report_start(STARTED, message)
        outages.begin_job(message)
        threads = threading.enumerate()
        try:
            found = self._function(message) if self._app else interruptibly(self._function, message)
        except BaseException as error:  # noqa: BLE001  # sys.exit() must not end the process
            self._interrupter.end(control)
            if Cause.CANCELLED in control.causes and not self._channel.is_forked and (
                    helpers.has_new_threads(threads) or helpers.has_processes()):
                helpers.end_all()
            self._finish(message, None, error)
            return
        self._interrupter.end(control)
        if inspect.iscoroutine(found):
            self._on_loop().run_one(message, found)
        else:
            self._finish(message, found, None)

    def _settled(self, message: LeasedMessage) -> None:
        self._channel.send(Settled(message.delivery, message._ending or ACK,
                                   Outcome.STALE if message._outcome is None else message._outcome))

    def _finish(self, message: LeasedMessage, value: object, error: BaseException | None) -> None:
        """Report the end of a job, which returned `value` or raised `error`."""
        if self._channel.is_forked:     # the job's child ends as it would without a pool
            raise error or SystemExit
        isolation.flush_output()
        control = self._running.pop(message.delivery)._control
        self._ended_at = clock()
        if self._ended_at > self._measured.wall_s + _USAGE_S and self._is_newest:
            before, self._measured = self._measured, _usage()
            self._channel.send(Usage(self._measured.cpu_s - before.cpu_s,
                                     self._measured.wall_s - before.wall_s))
        is_late = Cause.TIME_LIMIT in control.causes
        if error is None and not is_late:
            # If the lease's reply did not say whether it is a job, the cluster decides.
            result = JobResult.of(value) if value is not None and message._keep_ms != 0 else None
            if not (result or control.is_child):
                self._channel.send((SUCCEEDED, message.delivery))
            elif self._is_newest:
                self._channel.send((SUCCEEDED, message.delivery, control.is_child, *(result or ())))
            else:
                self._channel.send(Finished(message.delivery, ACK, "", result))
        elif not is_late and is_clean_exit(error) and self._signals and control.has_no_signal():
            self._channel.send((EXITED, message.delivery))
        else:
            report = self._failure(message, error)
            if self._app is not None and control.forced is Cause.TIME_LIMIT:
                self._app.note_aborted(self._app.describe(message)[0], message.id, message.queue,
                                       message.deliveries, report.ending.reason)
            self._send_failure(report)

    def _send_failure(self, report: Failed) -> None:
        """Send the report in a form that the pool's version understands."""
        if self._startup.version >= 4:
            self._channel.send(report)
        elif self._startup.version == 3 and report.is_retry:
            self._channel.send(Retried(report.delivery, report.ending, report.trace))
        else:
            self._channel.send(Finished(report.delivery, report.ending, report.trace))

    def _failure(self, message: LeasedMessage, error: BaseException | None) -> Failed:
        control = message._control
        if error is None:
            return Failed(message.delivery, control.cause, control.ending(message, None), "", False)
        _drop_frames(error, _OWN if self._app else TASK_CALLERS)
        ending = control.ending(message, error)
        _drop_frames(error, TASK_CALLERS)
        if type(error).__name__ == "BdbQuit":
            warn(isolation.DEBUGGING)
        if ending == CANCELLED or control.ending_without_start:
            has_trace = "Cancelled" not in type(error).__name__
        else:
            has_trace = has_failed(error) and ending.verb != "release"
        is_retry = has_trace and is_request(error)
        trace = "".join(traceback.format_exception(error)) if has_trace else ""
        return Failed(message.delivery, control.cause, ending, trace, is_retry)
