"""Background work that repeats, such as extending leases, and the signal that wakes a thread."""

import contextlib
import threading
from collections.abc import Callable

from raftnet.client.blocking.threads import start_bare_thread, start_thread
from raftnet.client.core.process import halt_if_forked, this_process


class Wakeup:
    """A signal for one waiting thread. Unlike an Event it may be set from a signal handler, and
    unlike a SimpleQueue it lets other green threads run under eventlet.

    The signal is set while its lock is free.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        """End the current wait, or else the next one."""
        with contextlib.suppress(RuntimeError):  # it is set already
            self._lock.release()

    def wait(self, limit_s: float) -> bool:
        """Wait for at most `limit_s` until the signal is set, and clear it. Returns whether it was
        set."""
        return self._lock.acquire(timeout=min(limit_s, threading.TIMEOUT_MAX))


class RepeatingThread:
    """A thread that pauses and calls `work`, until `end`. `work` may return a new length for the
    pause. The thread never keeps the program from exiting, and does not continue in a forked child.
    """

    def __init__(self, work: Callable[[], float | None], pause_s: float, name: str) -> None:
        self._work = work
        self._pause_s = pause_s
        self._ended = Wakeup()
        self._name = name
        self._process = this_process()

    def start(self) -> None:
        """Start the thread. Call `end` even if this is interrupted."""
        start_thread(self._new_thread(self._pause_s))

    def start_lightly(self) -> None:
        """Like `start`, but much cheaper if `end` usually comes during the first pause. A bare
        thread spends that pause, and only then starts the named one."""
        start_bare_thread(self._pause_and_start)

    def end(self) -> None:
        """Stop after the current call of `work`. Safe in a signal handler."""
        self._ended.set()

    def _new_thread(self, first_pause_s: float) -> threading.Thread:
        return threading.Thread(
            target=self._run, args=(first_pause_s,), name=self._name, daemon=True
        )

    def _pause_and_start(self) -> None:
        if self._ended.wait(self._pause_s):
            return
        try:
            self._new_thread(first_pause_s=0.0).start()
        except RuntimeError:  # there are too many threads, so do the work in this one
            self._run(first_pause_s=0.0)

    def _run(self, first_pause_s: float) -> None:
        is_ended = self._ended.wait(first_pause_s)
        while not is_ended:
            halt_if_forked(self._process)
            pause_s = self._work()
            if pause_s is not None:
                self._pause_s = pause_s
            is_ended = self._ended.wait(self._pause_s)
