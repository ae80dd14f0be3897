"""Sets up a worker process: its signals, its standard streams, and its end when the pool dies.

The worker leads its own process group. It ignores the signals that stop a pool, because a service
manager sends them to every process, and only the pool decides when jobs end. A job's child
processes handle signals as they do without a pool.
"""

import _thread
import contextlib
import io
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Callable

from raftnet.client.core.logs import warn
from raftnet.workers.signals import NUMBERS, Signals
from raftnet.workers.worker import multiprocess

# Starts a real thread even after the user's code has applied the patches of gevent or eventlet.
# `threading` does not list such a thread. That matters, because gevent's patch fails during an
# import if it finds a thread in that list.
start_thread = _thread.start_new_thread

DEBUGGING_ADVICE = (
    "a worker cannot read the keyboard: to debug a task, call it directly or "
    "inside `with app.testing():`, or set PYTHONBREAKPOINT to a remote debugger"
)


def isolate(wait_for_pool_death: Callable[[], object]) -> None:
    """Set up this process's signals, output and `breakpoint()`, and make it die with its pool.

    `wait_for_pool_death` is the result of `take_stdin` or `leave_parent`.
    """
    _ignore_signals()
    _write_whole_lines()
    multiprocess.clean_up_after_kill()
    if sys.breakpointhook is sys.__breakpointhook__:
        sys.breakpointhook = _skip_breakpoint
    start_thread(_die_with_pool, (wait_for_pool_death,))


def _skip_breakpoint(*args: object, **kwargs: object) -> object:
    """Replace `breakpoint()` by a warning, unless the user has chosen a debugger."""
    if os.environ.get("PYTHONBREAKPOINT"):
        return sys.__breakpointhook__(*args, **kwargs)  # noqa: T100
    warn(f"breakpoint() is skipped, because {DEBUGGING_ADVICE}")
    return None


def take_stdin() -> Callable[[], object]:
    """Replace stdin by the null device, and return a function that waits until the pool has died.

    The original stdin is a pipe that the pool keeps open, so the pipe ends when the pool dies.
    """
    pipe = os.dup(0)
    with open(os.devnull, "rb") as null_device:
        os.dup2(null_device.fileno(), 0)
    if sys.platform == "linux":
        # Also let the kernel send SIGKILL to the process group when the pipe ends, because the
        # waiting thread cannot run while a job holds the GIL.
        import fcntl

        with contextlib.suppress(OSError):
            fcntl.fcntl(pipe, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(pipe, fcntl.F_SETOWN, -os.getpid())  # negative: a process group
            fcntl.fcntl(pipe, fcntl.F_SETFL, os.O_ASYNC)
    return lambda: os.read(pipe, 1)


def leave_parent() -> Callable[[], object]:
    """Start a new session, and return a function that waits until the pool has died.

    This takes the place of `take_stdin` in a process that multiprocessing has started.
    """
    parent = multiprocessing.parent_process()
    assert parent is not None, "started by multiprocessing"
    if hasattr(os, "setsid"):
        os.setsid()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, NUMBERS)  # the parent may have blocked them
    return parent.join


def _die_with_pool(wait_for_pool_death: Callable[[], object]) -> None:
    """Kill this process group when the pool has died, because nobody extends the leases then."""
    wait_for_pool_death()
    if hasattr(os, "killpg"):
        os.killpg(0, signal.SIGKILL)
    os._exit(1)


def _ignore_signals() -> None:
    """Ignore the signals that stop a pool in this process, but not in its children."""
    # Use a handler that does nothing, because the programs that a job runs would inherit SIG_IGN.
    ignored_signals = Signals(lambda _: None).__enter__()
    if not hasattr(os, "register_at_fork"):
        return
    saved_masks: dict[int, set[int | signal.Signals]] = {}  # by the thread that is forking

    def block() -> None:
        """Block the signals during a fork. The child would ignore them until `restore_handlers`."""
        saved_masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, NUMBERS)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, saved_masks.pop(threading.get_ident()))

    def restore_handlers() -> None:
        ignored_signals.__exit__()
        unblock()

    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=restore_handlers)


def _write_whole_lines() -> None:
    """Make output line-buffered, because all workers share stdout and stderr.

    Without a buffer, `print` writes word by word. With a block buffer, a full buffer is flushed in
    the middle of a line.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not stream.closed:
            stream.reconfigure(line_buffering=True, write_through=False)


def flush_output() -> None:
    """Flush a job's output before its message is settled."""
    for stream in (sys.stdout, sys.stderr):
        # The disk may be full, and the stream may be closed or None.
        with contextlib.suppress(OSError, ValueError, AttributeError):
            stream.flush()
