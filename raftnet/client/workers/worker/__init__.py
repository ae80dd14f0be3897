"""The main function of a worker process: loads the user's function, and calls it for each message.

pool/spawning.py starts it. A plain function runs in the main thread, one job at a time.
"""

import contextlib
import inspect
import os
import pathlib  # noqa: F401  # for ending_after, as a failed job may leave no file descriptor
import socket
import sys
import traceback
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from raftnet.client.client import Client
from raftnet.client.values.endings import ACK, TASK_CALLERS, is_request
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.results import JobResult
from raftnet.client.workers import forwarding, functions
from raftnet.client.workers.application import Application
from raftnet.client.workers.attempts import Cause, ending_of, is_clean_exit
from raftnet.client.workers.channel import (
    EXITED,
    STARTED,
    SUCCEEDED,
    Channel,
    Described,
    Finished,
    Loaded,
    Settled,
    Startup,
    message_of,
)
from raftnet.client.workers.functions import Function
from raftnet.client.workers.reloading import report_imports
from raftnet.client.workers.worker import deploying, isolation
from raftnet.errors import MalformedError
from raftnet.wire.queueresults import Outcome

if TYPE_CHECKING:
    from raftnet.client.workers.worker.asyncjobs import AsyncJobs

_NAME_MAX = 100             # characters of a task's name in the log
_SPARE_THREADS = 32         # asyncio's default executor has at most so many


def main() -> None:
    """Run jobs until the pool closes the socket whose descriptor is the first argument. An
    optional second argument is the descriptor of the program's resource tracker."""
    if len(sys.argv) > 2:
        from multiprocessing import resource_tracker
        resource_tracker._resource_tracker._fd = int(sys.argv[2])   # type: ignore[attr-defined]
    _run(int(sys.argv[1]), isolation.take_stdin())


def main_if_frozen(theirs: socket.socket) -> None:
    """Run jobs in a process that multiprocessing has started."""
    _run(theirs.detach(), isolation.leave_parent())


def _run(descriptor: int, wait_for_pool: Callable[[], object]) -> None:
    isolation.isolate(wait_for_pool)
    channel = Channel(descriptor)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=channel.close)
    with contextlib.closing(channel), contextlib.suppress(ConnectionError):
        _serve(channel, next(iter(channel)))


def _serve(channel: Channel, startup: Startup) -> None:
    if startup.log_levels is not None:
        forwarding.forward(channel, startup.log_levels[""])
    if startup.reports_imports:
        report_imports(channel)
    try:
        function = _load(startup)
        functions.check_signature(function)
        app = function if isinstance(function, Application) else None
        is_async = _is_async(function, startup.concurrency)
        endpoint = startup.endpoint
        if startup.is_first:
            channel.send(Described([], None) if app is None else Described(
                list(map(str.__str__, app.queues)), None if endpoint else app.endpoint))
            endpoint = next(iter(channel))
    except MalformedError as error:
        channel.send(Loaded(str(error)))
        return
    forwarding.adopt(startup.log_levels or {})
    with Client(endpoint, startup.timeout_s) as client:
        if app is not None:
            app.attach(client)
        if startup.is_first:
            deploying.deploy(app, channel)
        worker = _Worker(channel, client, function, startup)
        with contextlib.closing(worker):
            worker.run(is_async)


def _load(startup: Startup) -> Function:
    """Import the main program, call the setup function, and return the job's function."""
    function, setup, program = startup.function, startup.setup, startup.program
    sys.argv = program.argv
    if setup is not None and functions.is_in_main(function) and not functions.is_in_main(setup):
        functions.call_setup(setup)
        setup = None
    advice = "" if startup.setup else functions.SETUP_ADVICE
    functions.import_main(program, advice, [startup.function, startup.setup])
    if setup is not None:
        functions.call_setup(setup)
    return functions.unpack(function, advice)


def _is_async(function: Function, concurrency: int) -> bool:
    """Return whether to call the function inside the event loop."""
    if isinstance(function, Application):
        return concurrency > 1
    if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
            type(function).__call__):
        return True
    if concurrency == 1:
        return False            # a wrapper around an async function may run a loop of its own
    if inspect.iscoroutinefunction(inspect.unwrap(function)):
        return True
    raise MalformedError(f"a concurrency of {concurrency} needs an async function, but "
                         f"{functions.name_of(function)} is not one: define it with `async def`, "
                         "or use more processes instead")


def _begin_at_task(error: BaseException) -> None:
    """Drop the frames before the user's first one from the traceback."""
    frames = error.__traceback__
    while frames and f"{frames.tb_frame.f_globals.get('__name__')}.".startswith(TASK_CALLERS):
        frames = frames.tb_next
    BaseException.with_traceback(error, frames)


class _Worker:
    """The jobs of this process."""

    def __init__(self, channel: Channel, client: Client, function: Function,
                 startup: Startup) -> None:
        self._channel = channel
        self._client = client
        self._function = function
        self._app = function if isinstance(function, Application) else None
        self._startup = startup
        self._signals = isolation.SignalCounter() if startup.version > 1 else None
        self._signals_before: dict[int, int] = {}       # by the delivery number of a running job
        self._async_jobs: AsyncJobs | None = None
        if self._app is not None:
            self._app.event_loop = lambda: self._on_loop().loop

    def run(self, is_async: bool) -> None:
        if is_async:
            jobs = self._on_loop()
            self._channel.send(Loaded())
            jobs.serve(self._app.run_async if self._app else self._function, self._receive())
            return
        self._channel.send(Loaded())
        for message in self._receive():
            self._call(message)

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
            threads = None if self._app is None else self._startup.concurrency + _SPARE_THREADS
            self._async_jobs = AsyncJobs(self._channel, self._startup, threads, self._report_start,
                                         self._finish)
        return self._async_jobs

    def _receive(self) -> Iterator[Any]:
        for value in self._channel:
            if type(value) is not tuple:
                yield value
                continue
            message = message_of(value)
            self._client._client_state.handed_over[message.id, message.delivery] = message
            message.client, message._on_settled = self._client, self._settled
            message._in_pool = True
            if self._signals is not None:
                self._signals_before[message.delivery] = self._signals.count()
            yield message

    def _report_start(self, kind: int, message: LeasedMessage) -> float | None:
        """Report that a job starts, and return its time limit."""
        if self._app is None or self._startup.version == 1:
            self._channel.send((kind, message.delivery))
            return self._startup.time_limit_s
        name, own_s = self._app.describe(message)
        name = name[:_NAME_MAX]
        limit_s = self._startup.time_limit_s if own_s is None else float(own_s)
        self._channel.send((kind, message.delivery,
                            name if name.isprintable() else ascii(name)[1:-1][:_NAME_MAX], limit_s))
        return limit_s

    def _call(self, message: LeasedMessage) -> None:
        self._report_start(STARTED, message)
        try:
            found = self._function(message)
        except BaseException as error:  # noqa: BLE001  # sys.exit() must not end the process
            self._finish(message, None, error, None)
            return
        if inspect.iscoroutine(found):
            self._on_loop().run_one(message, found)
        else:
            self._finish(message, found, None, None)

    def _settled(self, message: LeasedMessage) -> None:
        self._channel.send(Settled(message.delivery, message._ending or ACK,
                                   Outcome.STALE if message._outcome is None else message._outcome))

    def _finish(self, message: LeasedMessage, value: object, error: BaseException | None,
                stopped_for: Cause | None) -> None:
        """Report the end of a job, which returned `value` or raised `error`."""
        if self._channel.is_forked:     # the job's child ends as it would without a pool
            raise error or SystemExit
        isolation.flush_output()
        before = self._signals_before.pop(message.delivery, 0)
        if (stopped_for is None and is_clean_exit(error)
                and self._signals is not None and self._signals.has_none_since(before)):
            self._channel.send((EXITED, message.delivery))
            return
        # If the lease's reply did not say whether it is a job, the cluster decides.
        has_result = value is not None and message._keep_ms != 0
        if error is None and stopped_for is None and not has_result:
            self._channel.send((SUCCEEDED, message.delivery))
            return
        if error is not None:           # drop our own frame; the exception may be immutable
            BaseException.with_traceback(error, error.__traceback__ and error.__traceback__.tb_next)
        cause = Cause.RETURNED if error is None else Cause.RAISED
        ending = ending_of(stopped_for or cause, error)
        if error is not None and self._app is not None:
            _begin_at_task(error)
        is_failure = error is not None and not is_request(error) and ending.verb != "release"
        trace = "".join(traceback.format_exception(error)) if is_failure else ""
        self._channel.send(Finished(message.delivery, ending, trace,
                                    JobResult.of(value) if has_result and ending == ACK else None))
