"""Interrupter: raises a job's pending exception in the main thread, by means of a signal.

control.py defines pending exceptions. The signal carries no data. Its handler looks at the job that
is running at that moment, so a late signal cannot hit the next job.

The exception is raised only in the user's code, and never during a *protected call*: a call of
raftnet or of a database library. Such a library may in turn call the user's code, and callbacks.py
decides when that code can be interrupted. If the signal arrives during a protected call, there
are two further ways to deliver the exception:

- The signal is repeated until the exception has been raised.
- A *profile function* raises the exception just before the job's next protected call begins. This
  is needed because a loop of requests spends almost no time outside of them. Python calls the
  profile function (`sys.setprofile`) before the first line of every function. If it raises an
  exception, that function does not run, and its caller gets the exception.
"""

import inspect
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

from raftnet.client.core.process import this_process
from raftnet.workers.job.callbacks import DJANGO_SIGNALS, CallbackRules
from raftnet.workers.job.control import Control
from raftnet.workers.job.databaselibraries import is_in_database_library

# A signal that programs rarely use.
SIGNAL: int
if sys.platform == "linux":
    SIGNAL = signal.SIGRTMAX - 3
elif hasattr(signal, "SIGURG"):  # macOS
    SIGNAL = signal.SIGURG
else:  # Windows
    SIGNAL = vars(signal)["SIGBREAK"]

_REPEAT_S = 0.02
# The exception is never raised just before a function with one of these names. The function would
# not run, which would leave a lock held, or a database connection in its transaction.
_CLEANUPS = {"__exit__", "__del__", "close", "release"}
_DATABASE_CLEANUPS = {"rollback", "set_rollback", "savepoint_rollback", "remove", "putconn"}
# Outside a transaction, this runs its callback at once, for a write that is already committed.
_ON_COMMIT = "on_commit"
# A direct call of a task only passes through this function of raftnet, so it is not protected.
_UNPROTECTED_QUALNAME = "Task.__call__"


def interruptibly(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call the user's function. This frame marks where the user's code begins on the stack."""
    return function(*args, **kwargs)


class Interrupter:
    """Handles SIGNAL from its creation until `close`.

    Create it in the main thread. Call `begin` and `end` there, around each job.
    """

    def __init__(self) -> None:
        self._control: Control | None = None  # of the running job
        self._callback_rules = CallbackRules()
        self._main_thread_id = get_ident()
        self._process = this_process()
        self._send_lock = allocate_lock()
        self._previous_handler = signal.signal(SIGNAL, self._on_signal)

    def close(self) -> None:
        """Restore the signal's previous handler."""
        signal.signal(SIGNAL, signal.SIG_IGN)  # discards a signal that is on its way
        signal.signal(SIGNAL, self._previous_handler or signal.SIG_DFL)
        self._callback_rules.close()

    def begin(self, control: Control) -> None:
        """Let the stop requests of this job interrupt the main thread."""
        if DJANGO_SIGNALS in sys.modules and not self._callback_rules.is_watching_saves:
            self._callback_rules.watch_saves()
        self._control = control
        control.interrupt = self._interrupt

    def end(self, control: Control) -> None:
        """Stop interrupting the job, and remove the profile function if it is still installed."""
        self._control = None
        control.interrupt = None
        if control.causes and this_process() == self._process:  # told to stop, and not a fork
            # The lock waits for a running `_send`, so that its signal arrives before the next job.
            with self._send_lock:
                if sys.getprofile() == self._on_call:
                    sys.setprofile(None)
            self._callback_rules.end_waits()

    def _interrupt(self, control: Control) -> None:
        """Send the signal now, and repeat it from a new thread for as long as it is needed."""

        def repeat() -> None:
            while self._send(control):
                sleep(_REPEAT_S)

        self._send(control)
        start_new_thread(repeat, ())

    def _send(self, control: Control) -> bool:
        """Send the signal if it can still deliver an exception. Return whether it was sent."""
        with self._send_lock:
            if control is not self._control or not control.pending:
                return False
            if signal.getsignal(SIGNAL) != self._on_signal:  # the job has replaced the handler
                return False
            if sys.platform == "win32":
                interrupt_main(signal.Signals(SIGNAL))  # this interrupts no system call
            else:
                signal.pthread_kill(self._main_thread_id, SIGNAL)
            return True

    def _on_signal(self, _: int, frame: FrameType | None) -> None:
        """The signal handler: raise the pending exception if `frame` is in the user's code.

        Otherwise install the profile function, unless one is installed, such as a profiler's.
        """
        if self._control is not None and self._control.pending:
            self._raise_if_in_user_code(frame)
            if sys.getprofile() is None:
                sys.setprofile(self._on_call)

    def _on_call(self, frame: FrameType, event: str, _: object) -> None:
        """The profile function: raise the pending exception just before a protected call begins.

        The event "call" means that `frame` is about to run. The profile function removes itself
        once no exception is pending.
        """
        if self._control is None or not self._control.pending:
            sys.setprofile(None)
        elif event == "call" and _may_raise_before(frame):
            self._raise_if_in_user_code(frame.f_back, is_in_database_library(frame))

    def _raise_if_in_user_code(
        self, frame: FrameType | None, is_before_library_call: bool = False
    ) -> None:
        """Raise the pending exception if the frame is in the user's code, and that code can be
        interrupted now. Otherwise return."""
        if frame is None or is_in_database_library(frame):
            return
        if frame.f_globals.get("__name__") == "contextlib":
            return  # raising here could leave a context manager entered, but never exited
        stack = _stack_of_job(frame)
        if stack is None:
            return
        if not self._callback_rules.may_raise(stack, is_before_library_call):
            return

        if self._control is None:
            return
        error = self._control.take()
        if error is not None:
            self._callback_rules.end_waits()
            self._control.was_interrupted = True
            raise error


def _stack_of_job(frame: FrameType | None) -> list[FrameType] | None:
    """Return the frame and its callers inside `interruptibly`, the innermost first.

    Return None if the frame does not run inside `interruptibly`, or runs inside a call of raftnet.
    """
    stack = []
    while frame is not None and not _is_in_raftnet(frame):
        stack.append(frame)
        frame = frame.f_back
    if frame is None or frame.f_code is not interruptibly.__code__:
        return None
    return stack


def _may_raise_before(frame: FrameType) -> bool:
    """Return whether the frame that is about to run is a protected call that is safe to leave out.

    Raising the pending exception now means that the frame's function does not run at all.
    """
    name = frame.f_code.co_name
    if name in _CLEANUPS:
        return False
    if frame.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_COROUTINE):
        return False  # it may be resuming halfway through, which also counts as a "call"
    if is_in_database_library(frame):
        # A private function may be the callback of a weak reference. Python ignores exceptions in
        # such a callback, so the pending exception would be lost and the job would continue.
        is_public = name[0].isalpha()
        return is_public and name not in _DATABASE_CLEANUPS and name != _ON_COMMIT
    return _is_in_raftnet(frame)


def _is_in_raftnet(frame: FrameType) -> bool:
    """Return whether the frame runs raftnet's code, other than the direct call of a task."""
    module_name = str(frame.f_globals.get("__name__"))
    return module_name.startswith("raftnet.") and frame.f_code.co_qualname != _UNPROTECTED_QUALNAME
