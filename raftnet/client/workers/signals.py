"""Handles the signals that ask a program to shut down."""

import signal
import threading
from collections.abc import Callable
from typing import Any, Self

NUMBERS = tuple(getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP")
                if hasattr(signal, name))


class Signals:
    """A context manager in which each signal in NUMBERS calls `heard` with its number. It does
    nothing outside the main thread, or for a signal that is ignored or has another handler. Process
    1 of a container needs it most, because there a signal without a handler has no effect."""

    def __init__(self, heard: Callable[[int], None]) -> None:
        self._handler = lambda number, _: heard(number)
        self._before: dict[int, Any] = {}

    def __enter__(self) -> Self:
        # Compare the names, because eventlet has a second object for the main thread.
        if threading.current_thread().name == threading.main_thread().name:
            for number in NUMBERS:
                before = signal.getsignal(number)
                if before in (signal.SIG_DFL, signal.default_int_handler):
                    self._before[number] = before
                    signal.signal(number, self._handler)
        return self

    def __exit__(self, *_: object) -> None:
        for number, before in self._before.items():
            if signal.getsignal(number) is self._handler:
                signal.signal(number, before)
