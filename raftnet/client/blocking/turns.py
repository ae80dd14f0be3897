"""Turns: limits the short calls that a blocking client has in flight (core/bursts.py).

Like the pool, it has no locks, so threads that arrive at the same moment may exceed the limit a
little. A signal handler may raise an exception on any line.
"""

import contextlib
from collections import deque
from collections.abc import Iterator

from raftnet.client.blocking.repeating import Wakeup
from raftnet.client.core.bursts import no_turn_error
from raftnet.client.core.clocks import clock

CALLS_MAX = 500  # each has a connection, and a process often has only 1,024 file descriptors


class Turns:
    """The calls in flight (`running`), and the `line` of threads that wait for their turn. The pool
    of connections checks for room and updates `running` itself, because every call passes through
    it."""

    def __init__(self) -> None:
        self.limit = CALLS_MAX
        self.running: set[object] = set()
        self.line: deque[Wakeup] = deque()

    @contextlib.contextmanager
    def waiting(self, limit_s: float) -> Iterator[None]:
        """Wait until this call is first in the line and there is room, and then run the block.

        The block must add the call to `running`. Raises NoAnswerError if the turn does not come
        within `limit_s`.
        """
        deadline = clock() + limit_s
        wakeup = Wakeup()
        try:
            self.line.append(wakeup)
            while self.line[0] is not wakeup or len(self.running) >= self.limit:
                if not wakeup.wait(max(deadline - clock(), 0.0)):
                    raise no_turn_error()
            yield
        finally:
            with contextlib.suppress(ValueError):  # interrupted before it was in the line
                self.line.remove(wakeup)
            self.wake_first()

    def wake_first(self) -> None:
        """Let the first thread in the line check for room. Call this when a turn has ended."""
        with contextlib.suppress(IndexError):
            self.line[0].set()
