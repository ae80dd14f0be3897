"""Ctrl-C for commands that must first await requests in flight and say how to continue.

Ctrl-C normally only increments `count`. It raises KeyboardInterrupt while `allowed` is set, which
marks a wait that is safe to interrupt. The third Ctrl-C raises it anywhere.
"""

import signal
import threading
from types import FrameType
from typing import Any, Self

from raftnet.client.core.clocks import clock

_FORCING_COUNT = 3  # from this Ctrl-C on, KeyboardInterrupt is raised anywhere


class Interrupts:
    """A context manager that counts SIGINT. It has no effect outside the main thread, or if SIGINT
    is ignored or has another handler."""

    def __init__(self) -> None:
        self.count = 0
        self.allowed = False
        self.since = 0.0  # clock() at the first Ctrl-C
        self._previous_handler: Any = None

    def __enter__(self) -> Self:
        if (
            threading.current_thread() is threading.main_thread()
            and signal.getsignal(signal.SIGINT) is signal.default_int_handler
        ):
            self._previous_handler = signal.signal(signal.SIGINT, self._on_sigint)
        return self

    def __exit__(self, *_: object) -> None:
        if self._previous_handler is not None:
            signal.signal(signal.SIGINT, self._previous_handler)

    def _on_sigint(self, _: int, __: FrameType | None) -> None:
        """Count a Ctrl-C, and raise KeyboardInterrupt if that is allowed or the user insists."""
        if not self.since:  # note the time of the first Ctrl-C, from which a grace period runs
            self.since = clock()
        self.count += 1
        if self.allowed or self.count >= _FORCING_COUNT:
            raise KeyboardInterrupt
