"""TestCluster: runs an app's tasks in the test's process, with virtual time."""

import asyncio
import contextlib
import contextvars
import inspect
import sys
import threading
import time as wall
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from raftnet.client import Cancelled, Client, LeasedMessage, Listed, MalformedError
from raftnet.client.values.checks import milliseconds
from raftnet.client.values.endings import ACK, CANCELLED, is_request
from raftnet.client.values.receipts import is_acknowledged, settle
from raftnet.client.values.times import Time
from raftnet.client.workers import reporting
from raftnet.client.workers.application import Application
from raftnet.client.workers.attempts import Cause, is_clean_exit
from raftnet.client.workers.control import control_of
from raftnet.client.workers.failures import NOTICE
from raftnet.client.workers.interrupting import Interrupter
from raftnet.tasks.calls import Call, read_body
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery import oncommit
from raftnet.tasks.running import builtin
from raftnet.tasks.testing.memory import MemoryClient
from raftnet.tasks.workflows.checkpoints import TaskError
from raftnet.wire.reservedkeys import JobKeys

Result = TypeVar("Result")
_LEASE_S = 60
_FAILURES = (Exception, SystemExit, Cancelled, asyncio.CancelledError)
_ALL = 0xFFFF_FFFF


class TestCluster(Connection):
    """The result of `app.testing()`. `client` is its Client, and `now()` its Unix time."""

    __test__ = False        # for pytest
    is_testing = True

    def __init__(self, app: Application, is_eager: bool = False) -> None:
        self._memory = MemoryClient()
        super().__init__(lambda: self._memory)
        self._app, self._is_eager = app, is_eager
        self._runs: list[None] = []         # one item for each `run` that has not returned
        self._done: list[Call[Any]] = []
        self._began = wall.time()
        self._loop = asyncio.Runner(loop_factory=asyncio.new_event_loop)    # of all async tasks
        self._interrupted = Counter[str]()

    def now(self) -> float:
        return self._began + self._memory.time_ms / 1000

    def event_loop(self) -> asyncio.AbstractEventLoop:
        return self._loop.get_loop()

    def report(self, report: reporting.Report) -> None:
        reporting.write([report])

    def run_loop(self, function: Callable[[], Result]) -> Result:
        if "django.db" not in sys.modules:
            return function()
        from raftnet.tasks.integrations import querythread
        return querythread.run_loop(function)

    def patience(self, place: str) -> float:
        """A heartbeat beside a sleep of a week would otherwise cost a test more than an hour."""
        return 1 / (1 + self._interrupted[place]) ** 2

    def note_interrupted(self, place: str) -> bool:
        self._interrupted[place] += 1
        return self._interrupted[place] == 1

    async def awaited(self, request: Callable[[Client], Result]) -> Result:
        return request(self._memory)

    def enqueued(self) -> None:
        if self._is_eager and not self._runs:       # else that run finds the new job
            self.run()

    async def aenqueued(self) -> None:
        if self._is_eager and not self._runs and "django.db" in sys.modules:
            from raftnet.tasks.integrations.transactions import in_database_thread
            await in_database_thread(self.enqueued)()       # which has the test's transaction
        else:
            self.enqueued()

    def close(self) -> None:
        _outside_any_loop(self._loop.close)

    def queued(self) -> list[Call[Any]]:
        """Return the calls whose jobs have not ended, oldest first. A call that waits for a
        database's commit is left out."""
        return _calls([each for each in self._messages() if not (each.origin or self._holds(each))])

    def done(self) -> list[Call[Any]]:
        """Return the calls that have succeeded, in the order in which they finished."""
        return self._done[:]

    def dead(self) -> list[Call[Any]]:
        """Return the calls that have become dead letters, oldest first."""
        return _calls([each for each in self._messages() if each.origin])

    def run(self, time: Time = 0, raises: bool = True) -> None:
        """Run every job that is ready or becomes ready within `time`, which passes at once. A
        task's exception is recorded as in production, and then raised unless `raises` is false.
        Reject and Retry are not raised."""
        end_ms = self._memory.time_ms + milliseconds(time, "time")
        self._runs.append(None)
        try:
            _outside_any_loop(lambda: self._run_until(end_ms, raises))
        finally:
            self._runs.pop()

    def _holds(self, message: Listed) -> bool:
        marker = oncommit.marker_of(read_body(message.message) or {})
        return marker is not None and self.client.kv_get(marker) is not None

    def _messages(self) -> list[Listed]:
        return [each for name, _ in self.client.queues()
                for each in self.client.queue(name).inspect(_ALL, state="all")[1]]

    def _run_until(self, end_ms: int, raises: bool) -> None:
        memory = self._memory
        while True:
            queues = [name for name, ready in memory.queues() if ready and self._has_tasks(name)]
            has_run = False
            for name in queues:
                for message in memory.queue(name).lease(_LEASE_S):
                    contextvars.copy_context().run(self._run_job, message, raises)
                    has_run = True
            if not has_run:
                due_ms = memory.next_deadline_ms() or end_ms + 1
                memory.set_time(min(due_ms, end_ms))
                if due_ms > end_ms:
                    return

    def _has_tasks(self, queue: str) -> bool:
        """Return whether to serve a queue: one of the app's, or one that `using` has named."""
        if queue in self._app.queues:
            return True
        if found := any(not first.origin and read_body(first.message)
                        for first in self.client.queue(queue).inspect(1)[1]):
            self.warn_once(f"this test runs the jobs of the queue {queue!r}, but a pool would not "
                           f"serve it: add app.configure({queue!r})")
        return found

    def _run_job(self, message: LeasedMessage, raises: bool) -> None:
        control = control_of(message)
        try:
            with self._stoppable(message):
                value = self._app(message)
                if inspect.iscoroutine(value):
                    value = self._complete(value)
        except BaseException as error:
            ending = control.ending(message, error)
            ending = ACK if is_clean_exit(error) and ending != CANCELLED else ending
            if not message.settled:
                settle(message, ending)
            if not isinstance(error, _FAILURES):        # Ctrl-C, or pytest.fail
                raise
            if raises and ending not in (ACK, CANCELLED) and (isinstance(error, TaskError)
                                                              or not is_request(error)):
                self._run_on_failure(message)
                raise
        else:
            if not message.settled:
                message.ack(value)
        if Cause.CANCELLED in control.causes:
            self._memory.complete_cancel(message)
        self._memory.sweep(message)
        if is_acknowledged(message) and control.has_run:
            self._done += _calls_in([message.data])

    def _complete(self, coroutine: Coroutine[Any, Any, object]) -> object:
        return self.run_loop(lambda: self._loop.run(coroutine, context=contextvars.copy_context()))

    def _run_on_failure(self, failed: LeasedMessage) -> None:
        """Call on_failure before the test gets the task's exception."""
        queue = self._memory.queue(failed.queue)
        if any((read_body(first.message) or {}).get("task") == NOTICE
               for first in queue.inspect(1)[1]):
            for notice in queue.lease(_LEASE_S):
                self._run_job(notice, True)

    @contextlib.contextmanager
    def _stoppable(self, message: LeasedMessage) -> Iterator[None]:
        """Stop the job when it is cancelled, and at its soft limit in real time."""
        control, key = control_of(message), JobKeys(message.queue, message.id).stop

        def poll() -> None:
            with contextlib.suppress(MalformedError):       # the queue's name is too long
                if self._memory.kv_get(key) is not None:
                    control.stop(Cause.CANCELLED)

        with contextlib.ExitStack() as stack:
            if threading.current_thread() is threading.main_thread():
                interrupter = stack.enter_context(contextlib.closing(Interrupter()))
                interrupter.begin(control)
                stack.callback(interrupter.end, control)
            if soft_s := self._app.describe(message)[1].soft_limit_s:
                (timer := threading.Timer(soft_s, control.stop, [Cause.SOFT_LIMIT])).start()
                stack.callback(timer.cancel)
            stack.callback(setattr, self._memory, "after_command", self._memory.after_command)
            self._memory.after_command = poll
            yield


def _calls(messages: list[Listed]) -> list[Call[Any]]:
    return _calls_in([each.message for each in sorted(messages, key=lambda each: each.id)])


def _calls_in(bodies: list[bytes]) -> list[Call[Any]]:
    return [Call(body["task"], body["args"], body["kwargs"]) for body in map(read_body, bodies)
            if body and body["task"] not in builtin.NAMES]


def _outside_any_loop(function: Callable[[], None]) -> None:
    """Call the function in this thread, or in another one if an event loop is running here."""
    loop = None
    with contextlib.suppress(RuntimeError):
        loop = asyncio.get_running_loop()
    if loop is None:
        return function()
    if "django.db" in sys.modules:
        from raftnet.tasks.integrations import querythread
        function = querythread.in_thread_of_async_test(function)
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(contextvars.copy_context().run, function).result()
