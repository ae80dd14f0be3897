"""Background work that repeats, such as extending leases, and the signal that wakes a thread."""

import contextlib
import threading
from collections.abc import Callable

from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.process import halt_if_forked, this_process


class Wakeup:
    """A signal for one waiting thread. Unlike an Event it may be set from a signal handler, and
    unlike a SimpleQueue it lets other green threads run under eventlet."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        """End the current wait, or else the next one."""
        with contextlib.suppress(RuntimeError):     # it is set already
            self._lock.release()

    def wait(self, limit_s: float) -> bool:
        """Return whether it was set within that time, and clear it."""
        return self._lock.acquire(timeout=min(limit_s, threading.TIMEOUT_MAX))


class RepeatingThread:
    """A thread that calls `work` every `every_s` seconds until `end`. It never keeps the program
    from exiting, and it does not continue in a forked child."""

    def __init__(self, work: Callable[[], None], every_s: float, name: str) -> None:
        self._work = work
        self._every_s = every_s
        self._over = Wakeup()
        self._name = name
        self._process = this_process()

    def start(self) -> None:
        """Start the thread. Call `end` even if this is interrupted."""
        start_thread(threading.Thread(target=self._run, name=self._name, daemon=True))

    def end(self) -> None:
        """Stop after the current call of `work`. Safe in a signal handler."""
        self._over.set()

    def _run(self) -> None:
        while not self._over.wait(self._every_s):
            halt_if_forked(self._process)
            self._work()
