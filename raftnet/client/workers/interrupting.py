"""Interrupter: raises a job's pending exception in the main thread, by means of a signal.

The signal carries nothing. Its handler looks at the job that is running at that moment, so a late
signal cannot hit the next job. It raises only in the user's code, and not during a call of raftnet
or of a database library. A commit's callbacks are part of such a call. Otherwise the signal is
repeated, and the job's next such call raises the exception before it begins, because a loop of
requests spends almost no time outside of them.
"""

import inspect
import os
import signal
import sys
from _thread import (  # gevent may replace the attributes
    allocate_lock,
    get_ident,
    interrupt_main,
    start_new_thread,
)
from collections.abc import Callable
from time import sleep
from types import FrameType
from typing import Any

from raftnet.client.workers.control import Control
from raftnet.client.workers.databaselibraries import is_in_database_library

# One that programs rarely use: on Linux, on macOS, and on Windows.
SIGNAL: int = (signal.SIGRTMAX - 3 if sys.platform == "linux"
               else getattr(signal, "SIGURG", 0) or vars(signal)["SIGBREAK"])
_REPEAT_S = 0.02
_CLEANUPS = {"__exit__", "__del__", "close", "release"}     # skipping one would leave a lock held
_DATABASE_CLEANUPS = {"rollback", "set_rollback", "savepoint_rollback", "remove", "putconn"}
_TRANSPARENT = "Task.__call__"


def interruptibly(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call the user's function."""
    return function(*args, **kwargs)


class Interrupter:
    """Create it in the main thread. Call `begin` and `end` there, around each job."""

    def __init__(self) -> None:
        self._control: Control | None = None
        self._thread, self._pid = get_ident(), os.getpid()
        self._sending = allocate_lock()
        self._before = signal.signal(SIGNAL, self._on_signal)

    def close(self) -> None:
        signal.signal(SIGNAL, signal.SIG_IGN)       # discards one that is on its way
        signal.signal(SIGNAL, self._before or signal.SIG_DFL)

    def begin(self, control: Control) -> None:
        self._control, control.interrupt = control, self._interrupt

    def end(self, control: Control) -> None:
        self._control = control.interrupt = None
        if control.causes and os.getpid() == self._pid:
            with self._sending:     # a signal that is being sent arrives before the next job
                if sys.getprofile() == self._on_call:
                    sys.setprofile(None)

    def _interrupt(self, control: Control) -> None:
        def repeat() -> None:
            while self._send(control):
                sleep(_REPEAT_S)

        self._send(control)
        start_new_thread(repeat, ())

    def _send(self, control: Control) -> bool:
        with self._sending:
            if not (control is self._control and control.pending
                    and signal.getsignal(SIGNAL) == self._on_signal):
                return False
            if sys.platform == "win32":
                interrupt_main(signal.Signals(SIGNAL))      # this ends no system call
            else:
                signal.pthread_kill(self._thread, SIGNAL)
            return True

    def _on_signal(self, _: int, frame: FrameType | None) -> None:
        if self._control is not None and self._control.pending:
            self._raise_in(frame)
            if sys.getprofile() is None:
                sys.setprofile(self._on_call)

    def _on_call(self, frame: FrameType, event: str, _: object) -> None:
        if self._control is None or not self._control.pending:
            sys.setprofile(None)
        elif event == "call" and _can_be_skipped(frame):
            self._raise_in(frame.f_back)

    def _raise_in(self, frame: FrameType | None) -> None:
        if frame is not None and frame.f_globals.get("__name__") == "contextlib":
            return      # a context manager would be entered, but never left
        while frame is not None and not (_is_ours(frame) or is_in_database_library(frame)):
            frame = frame.f_back
        if (frame is not None and frame.f_code is interruptibly.__code__ and self._control
                and (error := self._control.take())):
            self._control.was_interrupted = True
            raise error


def _can_be_skipped(call: FrameType) -> bool:
    """Return whether this is a call of a library that the exception may replace."""
    name = call.f_code.co_name
    if name in _CLEANUPS or call.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_COROUTINE):
        return False
    if is_in_database_library(call):
        # A private function may be the callback of a weak reference, whose exceptions are ignored.
        return name[0].isalpha() and name not in _DATABASE_CLEANUPS
    return _is_ours(call)


def _is_ours(frame: FrameType) -> bool:
    return (str(frame.f_globals.get("__name__")).startswith("raftnet.")
            and frame.f_code.co_qualname != _TRANSPARENT)
