"""Postpones a task's soft time limit by the time that the task has waited for the cluster.

Celery's prefork pool enforces that limit with a signal, whose handler raises SoftTimeLimitExceeded.
The limit also covers storing the result, and publishing a retry or the rest of a chain. So an
outage would fail a task that has done its work in time. The handler here holds the signal back
until the running request has ended. If the task has had to wait, the signal is repeated later.
"""

import contextlib
import os
import signal
import threading
import time
import weakref
from collections.abc import Iterator
from types import FrameType

from celery._state import _task_stack
from celery.app.task import Context
from celery.exceptions import SoftTimeLimitExceeded

_WAIT_S_MIN = 1.0  # a faster request is part of the task's own work
_POOL_HANDLER_NAME = "soft_timeout_sighandler"


class _Limit:
    """The soft limit of one run of a task, which is identified by its `Task.request`."""

    def __init__(self, run: Context) -> None:
        self._run = weakref.ref(run)
        self._waited_s = 0.0  # and not yet made up for
        self._is_held_back = False
        self.is_in_request = False

    def is_of(self, run: Context | None) -> bool:
        return run is not None and self._run() is run

    def end_request(self, took_s: float) -> None:
        if took_s >= _WAIT_S_MIN:
            self._waited_s += took_s
        self.is_in_request = False
        if self._is_held_back:
            self.expire()

    def expire(self) -> None:
        """Raise Celery's exception, unless the task must get more time."""
        self._is_held_back = self.is_in_request
        if self._is_held_back:
            return
        if not self._waited_s:
            raise SoftTimeLimitExceeded
        timer = threading.Timer(self._waited_s, self._repeat_signal)
        timer.daemon = True
        self._waited_s = 0.0
        timer.start()

    def _repeat_signal(self) -> None:
        global _repeating
        if self._run() is not None:
            _repeating = self
            os.kill(os.getpid(), signal.SIGUSR1)


_latest: _Limit | None = None  # of the last task that has sent a request
_repeating: _Limit | None = None  # whose repeated signal is on its way


@contextlib.contextmanager
def postponed() -> Iterator[None]:
    """Enclose a request and its retries. This does nothing outside a task of a prefork pool."""
    limit = _limit_of_this_task()
    if limit is None or limit.is_in_request:
        yield
        return
    began = time.monotonic()
    limit.is_in_request = True
    try:
        yield
    finally:
        limit.end_request(time.monotonic() - began)


def _limit_of_this_task() -> _Limit | None:
    global _latest
    run = _current_run()
    if run is None or run.is_eager or run.called_directly:
        return None
    if _latest is None and not _replace_handler():
        return None
    if _latest is None or not _latest.is_of(run):
        _latest = _Limit(run)
    return _latest


def _replace_handler() -> bool:
    """Take over the signal, and return True, if this is a process of a prefork pool.

    This cannot be done earlier, because the pool sets its handler after `worker_process_init`."""
    if not hasattr(signal, "SIGUSR1") or threading.get_ident() != threading.main_thread().ident:
        return False
    if getattr(signal.getsignal(signal.SIGUSR1), "__name__", None) != _POOL_HANDLER_NAME:
        return False
    signal.signal(signal.SIGUSR1, _on_signal)
    return True


def _on_signal(_number: int, _frame: FrameType | None) -> None:
    global _repeating
    run = _current_run()
    repeating = _repeating
    _repeating = None
    if repeating is not None and not repeating.is_of(run):
        return  # its task has ended
    if _latest is None or not _latest.is_of(run):
        raise SoftTimeLimitExceeded
    _latest.expire()


def _current_run() -> Context | None:
    """Return the request of the outermost task in this thread.

    Celery's `current_task` would not do, because it changes while one task calls another."""
    tasks = _task_stack.stack
    if not tasks or not tasks[0].request_stack.stack:
        return None
    return tasks[0].request_stack.stack[0]
