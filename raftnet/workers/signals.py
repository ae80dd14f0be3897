"""Handles the signals that ask a program to shut down."""

import signal
import threading
from collections.abc import Callable
from typing import Any, Self

# Windows has no SIGHUP.
NUMBERS = tuple(
    getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)
)


class Signals:
    """A context manager in which each signal in NUMBERS calls `on_signal` with its number.

    It does nothing outside the main thread, or for a signal that is ignored or has another handler.
    Process 1 of a container needs it most, because there a signal without a handler has no effect.
    """

    def __init__(self, on_signal: Callable[[int], None]) -> None:
        self._handler = lambda number, _: on_signal(number)
        self._previous_handlers: dict[int, Any] = {}  # by signal number

    def __enter__(self) -> Self:
        # Only the main thread can set handlers. Compare the threads' names, because eventlet has a
        # second object for the main thread.
        if threading.current_thread().name != threading.main_thread().name:
            return self
        for number in NUMBERS:
            previous_handler = signal.getsignal(number)
            if previous_handler in (signal.SIG_DFL, signal.default_int_handler):
                self._previous_handlers[number] = previous_handler
                signal.signal(number, self._handler)
        return self

    def __exit__(self, *_: object) -> None:
        for number, previous_handler in self._previous_handlers.items():
            if signal.getsignal(number) is self._handler:  # nobody has replaced it since
                signal.signal(number, previous_handler)
