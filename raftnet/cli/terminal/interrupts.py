"""Ctrl-C for commands that must first await requests in flight and say how to continue.

Ctrl-C normally only increments `count`. It raises KeyboardInterrupt while `allowed` is set, which
marks a wait that is safe to interrupt. The third Ctrl-C raises it anywhere.

Inside `termination_as_ctrl_c`, SIGTERM and SIGHUP count as the first Ctrl-C.
"""

import contextlib
import signal
import threading
from collections.abc import Iterator
from types import FrameType
from typing import Any, Self

from raftnet.client.core.clocks import clock

_FORCING_COUNT = 3  # from this Ctrl-C on, KeyboardInterrupt is raised anywhere
# Windows has no SIGHUP.
_TERMINATING = [getattr(signal, name) for name in ("SIGTERM", "SIGHUP") if hasattr(signal, name)]
_entered: list[Interrupts] = []  # by the main thread


class Interrupts:
    """A context manager that counts SIGINT. It has no effect outside the main thread, and leaves
    SIGINT alone if that is ignored or has another handler."""

    def __init__(self) -> None:
        self.count = 0
        self.allowed = False
        self.since = 0.0  # clock() at the first Ctrl-C
        self._previous_handler: Any = None

    def __enter__(self) -> Self:
        if _is_main_thread():
            _entered.append(self)
            if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
                self._previous_handler = signal.signal(signal.SIGINT, self._on_ctrl_c)
        return self

    def __exit__(self, *_: object) -> None:
        if self._previous_handler is not None:
            signal.signal(signal.SIGINT, self._previous_handler)
        if self in _entered:
            _entered.remove(self)

    def stop(self) -> None:
        """Act as the first Ctrl-C, unless that has come already."""
        if not self.count:
            self._on_ctrl_c()

    def _on_ctrl_c(self, *_: object) -> None:
        """Count a Ctrl-C, and raise KeyboardInterrupt if that is allowed or the user insists."""
        if not self.since:  # note the time of the first Ctrl-C, from which a grace period runs
            self.since = clock()
        self.count += 1
        if self.allowed or self.count >= _FORCING_COUNT:
            raise KeyboardInterrupt


@contextlib.contextmanager
def termination_as_ctrl_c() -> Iterator[None]:
    """In the block, treat the first SIGTERM or SIGHUP as Ctrl-C, and let it end the process
    afterwards. A signal that is ignored, as under nohup, or that has a handler, is left alone."""
    received: list[int] = []

    def interrupt(number: int, _: FrameType | None) -> None:
        if received:  # `timeout` sends its signal twice
            return
        received.append(number)
        if not _entered:
            raise KeyboardInterrupt
        _entered[-1].stop()

    numbers = []
    if _is_main_thread():
        numbers = [each for each in _TERMINATING if signal.getsignal(each) == signal.SIG_DFL]
    try:
        for number in numbers:
            signal.signal(number, interrupt)
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)
        if received:
            signal.raise_signal(received[0])
            raise SystemExit(128 + received[0])  # process 1 of a container survives the signal


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
