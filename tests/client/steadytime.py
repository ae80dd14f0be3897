"""A clock that runs only while this process is idle, for tests whose nodes are threads of it.

Such tests give a node a tenth of a second to answer. On a busy machine the answer can take longer,
and the client would take a healthy node for an unreachable one. So a thread looks at the time
whenever all other threads are waiting, and a gap between two looks is not counted: by the library's
`clock`, by the wall clock of its locks, by its waits for a socket, by `time.sleep`, or by the
timers of asyncio and uvloop. Time spent computing, waiting for a core or paused therefore uses up
no timeout. Without Linux's /proc, only pauses of the whole process are left out.

A test must not spin until this clock advances: it has to sleep between its checks.
"""

import asyncio
import contextlib
import functools
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from unittest import mock

from raftnet.client.blocking.connection import Connection
from raftnet.client.calls import locks
from raftnet.client.core import clocks

_LOOK_S = 0.01
_GAP_S = 0.02  # so much of a gap is counted
_PAUSE_S_MAX = 5.0  # and what is beyond this: time limits hold if the thread is stuck
_SLEEP_S_MIN = 0.001  # shorter sleeps in a loop would look like work
_real_clock = clocks.clock
_users: set[object] = set()
_patches = contextlib.ExitStack()


def begin(user: object) -> None:
    """Pauses are left out until every user has called `end`."""
    if not _users:
        _patches.enter_context(_steady())
    _users.add(user)


def end(user: object) -> None:
    """After the last one, clocks jump ahead to the real time."""
    _users.discard(user)
    if not _users:
        _patches.close()


class _SteadyClock:
    """One thread writes. Reading takes no lock, as signal handlers read too."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._look = _real_clock(), 0.0  # when it was; the pauses until then

    def __call__(self) -> float:
        now, paused_s = self._read()
        return now - paused_s

    def wall_clock(self) -> float:
        """Return the Unix time without the pauses, which a lock would take for a suspension."""
        _, paused_s = self._read()
        return time.time() - paused_s

    def _read(self) -> tuple[float, float]:
        looked_at, paused_s = self._look
        now = _real_clock()
        if os.getpid() == self._pid:  # in the child of a fork nobody looks
            paused_s += min(_PAUSE_S_MAX, max(0.0, now - looked_at - _GAP_S))
        return now, paused_s

    def watch(self, stop: threading.Event) -> None:
        while not stop.wait(_LOOK_S):
            if not _another_thread_works():
                self._look = self._read()


def _another_thread_works() -> bool:
    """Whether one is running, or is waiting for a core or a disk."""
    own = str(threading.get_native_id())
    with contextlib.suppress(FileNotFoundError):
        for thread in os.listdir("/proc/self/task"):
            if thread != own and _state(thread) in (b"R", b"D"):
                return True
    return False


def _state(thread: str) -> bytes:
    try:
        with open(f"/proc/self/task/{thread}/stat", "rb", buffering=0) as file:
            return file.read(256).rpartition(b") ")[2][:1]
    except OSError:  # the thread has ended
        return b""


@contextlib.contextmanager
def _steady() -> Iterator[None]:
    steady, stop = _SteadyClock(), threading.Event()
    ahead_s, real_is_ready = _real_clock() - time.monotonic(), Connection._is_ready

    def is_ready(connection: Connection, seconds: float, to_write: bool = False) -> bool:
        deadline = steady() + seconds
        while not real_is_ready(connection, seconds, to_write):
            seconds = deadline - steady()
            if seconds <= 0:
                return False
        return True

    def sleep(seconds: float, real_sleep: Callable[[float], None] = time.sleep) -> None:
        deadline = steady() + seconds
        real_sleep(seconds)
        while (seconds := deadline - steady()) > 0:
            real_sleep(max(seconds, _SLEEP_S_MIN))

    thread = threading.Thread(target=steady.watch, args=(stop,), daemon=True)
    thread.start()
    _replace_clock(_real_clock, steady)
    try:
        with (
            mock.patch.object(Connection, "_is_ready", is_ready),
            mock.patch.object(time, "sleep", sleep),
            mock.patch.object(locks, "wall_clock", steady.wall_clock),
            _steady_uvloop(),
            mock.patch.object(asyncio.BaseEventLoop, "time", lambda _: steady() - ahead_s),
        ):
            yield
    finally:
        _replace_clock(steady, _real_clock)
        stop.set()
        thread.join()


def _steady_uvloop() -> contextlib.AbstractContextManager:
    """Patch the timers of uvloop, if it is loaded. Unlike asyncio's, they ignore `loop.time`."""
    uvloop = sys.modules.get("uvloop")
    if uvloop is None:
        return contextlib.nullcontext()
    real_call_later = uvloop.Loop.call_later

    def call_later(loop, delay_s, callback, *arguments, context=None):
        start_timer = functools.partial(real_call_later, loop, context=context)
        return _SteadyTimer(start_timer, delay_s, functools.partial(callback, *arguments))

    return mock.patch.object(uvloop.Loop, "call_later", call_later)


class _SteadyTimer:
    """A timer in real time that starts again until the library's clock has passed its delay."""

    def __init__(self, start_timer: Callable, delay_s: float, callback: Callable) -> None:
        self._start_timer = start_timer
        self._deadline = clocks.clock() + delay_s
        self._callback = callback
        self._timer = start_timer(delay_s, self._call_if_due)

    def cancel(self) -> None:
        self._timer.cancel()

    def _call_if_due(self) -> None:
        left_s = self._deadline - clocks.clock()
        if left_s > 0:
            # uvloop rounds a shorter delay to 0. The loop would spin, and so stop the clock.
            self._timer = self._start_timer(max(left_s, _SLEEP_S_MIN), self._call_if_due)
        else:
            self._callback()


def _replace_clock(old: Callable[[], float], new: Callable[[], float]) -> None:
    for name, module in list(sys.modules.items()):
        if name.startswith(("raftnet.", "tests.")) and vars(module).get("clock") is old:
            module.clock = new
