"""The signals and the output of a worker process, and its end when the pool dies.

Rules: the process leads its own process group. It ignores the signals that stop a pool, because a
service manager sends them to every process, and only the pool decides when jobs end. A job's child
processes handle signals as they do without a pool.
"""

import _thread
import contextlib
import io
import multiprocessing
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable

from raftnet.client.core.logs import warn
from raftnet.client.workers.interrupting import SIGNAL
from raftnet.client.workers.signals import NUMBERS, Signals

# Starts a real thread even after the user's code has applied the patches of gevent or eventlet.
# `threading` does not list it, because gevent's patch fails during an import if it finds a thread.
start_thread = _thread.start_new_thread
_SIGNALS_MAX = 400          # more than a socket holds
DEBUGGING = ("a worker cannot read the keyboard: to debug a task, call it directly or inside "
             "`with app.testing():`, or set PYTHONBREAKPOINT to a remote debugger")


def isolate(wait_for_pool: Callable[[], object]) -> None:
    """Prepare this process for jobs. `wait_for_pool` returns when the pool has died."""
    _ignore_signals()
    _write_whole_lines()
    if sys.breakpointhook is sys.__breakpointhook__:
        sys.breakpointhook = _skip_breakpoint
    start_thread(_end_after, (wait_for_pool,))


def _skip_breakpoint(*args: object, **kwargs: object) -> object:
    if os.environ.get("PYTHONBREAKPOINT"):
        return sys.__breakpointhook__(*args, **kwargs)      # noqa: T100
    warn(f"breakpoint() is skipped, because {DEBUGGING}")
    return None


def take_stdin() -> Callable[[], object]:
    """Replace stdin, a pipe that the pool keeps open, by the null device. Return a function that
    waits until the pool has died."""
    pipe = os.dup(0)
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    if sys.platform == "linux":
        # Let the kernel kill the group too: no thread runs while a job holds the GIL.
        import fcntl
        with contextlib.suppress(OSError):
            fcntl.fcntl(pipe, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(pipe, fcntl.F_SETOWN, -os.getpid())
            fcntl.fcntl(pipe, fcntl.F_SETFL, os.O_ASYNC)
    return lambda: os.read(pipe, 1)


def leave_parent() -> Callable[[], object]:
    """Start a new session in a process that multiprocessing has started. Return a function that
    waits until the pool has died."""
    parent = multiprocessing.parent_process()
    assert parent is not None, "started by multiprocessing"
    if hasattr(os, "setsid"):
        os.setsid()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, NUMBERS)
    return parent.join


def _end_after(wait_for_pool: Callable[[], object]) -> None:
    """Kill this process and its descendants once nobody extends their leases."""
    wait_for_pool()
    if hasattr(os, "killpg"):
        os.killpg(0, signal.SIGKILL)
    os._exit(1)


def _ignore_signals() -> None:
    # A handler that does nothing, because other programs would inherit SIG_IGN.
    ignoring = Signals(lambda _: None).__enter__()
    if not hasattr(os, "register_at_fork"):
        return
    masks: dict[int, set[int | signal.Signals]] = {}        # by the thread that is forking

    def block() -> None:
        """Hold back a signal that reaches the child before it has the usual handlers."""
        masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, NUMBERS)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, masks.pop(threading.get_ident()))

    def restore() -> None:
        ignoring.__exit__()
        unblock()

    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=restore)


class SignalCounter:
    """Counts the signals that reach a Python handler, whichever one a job has installed. A handler
    that exits with status 0 has interrupted its job. Create it in the main thread."""

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)
        self._count = 0
        self._listen()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=lambda: signal.set_wakeup_fd(-1))

    def count(self) -> int:
        """Return the number of signals so far."""
        with contextlib.suppress(OSError):      # there is none
            numbers = self._reader.recv(_SIGNALS_MAX)
            self._count += len(numbers) - numbers.count(SIGNAL)
        return self._count

    def has_none_since(self, count: int) -> bool:
        """Return whether it is certain that no further signal has arrived. It is not if an event
        loop has taken over the wake-up descriptor."""
        return self._listen() and self.count() == count

    def close(self) -> None:
        """Stop counting."""
        signal.set_wakeup_fd(-1)
        self._reader.close()
        self._writer.close()

    def _listen(self) -> bool:
        before = signal.set_wakeup_fd(self._writer.fileno(), warn_on_full_buffer=False)
        if before not in (-1, self._writer.fileno()):
            with contextlib.suppress(OSError, ValueError):      # it is closed
                signal.set_wakeup_fd(before)
        return before == self._writer.fileno()


def _write_whole_lines() -> None:
    """Make output line-buffered, because all workers share stdout and stderr. Unbuffered, `print`
    writes word by word, and a full buffer is flushed in the middle of a line."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not stream.closed:
            stream.reconfigure(line_buffering=True, write_through=False)


def flush_output() -> None:
    """Flush a job's output before its message is settled."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):      # full, closed, none
            stream.flush()
