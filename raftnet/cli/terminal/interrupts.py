"""Ctrl-C where a command must end in order: what is on its way is answered first, and the last line
says how to go on.

Rules: the first Ctrl-C is only noted in `count`, but raises KeyboardInterrupt where `allowed` is
set: there something is waited for that may be broken off at any moment. The third one raises it
anywhere.
"""

import signal
import threading
from types import FrameType
from typing import Any, Self

from raftnet.client.core.clocks import clock

_PATIENCE = 3


class Interrupts:
    """A context manager. In other threads than the first, and where SIGINT is ignored or somebody
    else's, nothing changes."""

    def __init__(self) -> None:
        self.count = 0
        self.allowed = False
        self.since = 0.0            # clock() of the first one
        self._before: Any = None

    def __enter__(self) -> Self:
        if (threading.current_thread() is threading.main_thread()
                and signal.getsignal(signal.SIGINT) is signal.default_int_handler):
            self._before = signal.signal(signal.SIGINT, self._note)
        return self

    def __exit__(self, *_: object) -> None:
        if self._before is not None:
            signal.signal(signal.SIGINT, self._before)

    def _note(self, _: int, __: FrameType | None) -> None:
        self.since = self.since or clock()
        self.count += 1
        if self.allowed or self.count >= _PATIENCE:
            raise KeyboardInterrupt
