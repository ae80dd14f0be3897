"""Signals that end a program in order."""

import signal
import threading
from collections.abc import Callable
from typing import Any, Self

NUMBERS = tuple(getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP")
                if hasattr(signal, name))


class Signals:
    """A context manager. Within it each of NUMBERS calls `heard` with its number. In another thread
    than the first, and where a signal is ignored or somebody else's, nothing changes. Process 1 of
    a container needs this even more: there a signal without a handler does nothing."""

    def __init__(self, heard: Callable[[int], None]) -> None:
        self._on_signal = heard
        self._before: dict[int, Any] = {}

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            for number in NUMBERS:
                before = signal.getsignal(number)
                if before in (signal.SIG_DFL, signal.default_int_handler):
                    self._before[number] = before
                    signal.signal(number, lambda number, _: self._on_signal(number))
        return self

    def __exit__(self, *_: object) -> None:
        for number, before in self._before.items():
            signal.signal(number, before)
