"""Turns: limits the calls that an AsyncClient has in flight on one link (core/bursts.py).

A call takes a *turn* before it is sent, and releases it when it ends. Its *weight* is the number of
calls that it counts for, which is more than 1 for a large command.
"""

import asyncio
from collections import deque
from typing import NamedTuple

from raftnet.config import GatewayConfig, MachineConfig
from raftnet.errors import NoAnswerError

CALLS_MAX = 1_000  # more would not raise the throughput
WAITS_MAX = MachineConfig().waiters_max // 4
# A large command counts as one more call for each of these, so that one client fills at most a
# quarter of the leader's room for pending writes.
BYTES_PER_CALL = GatewayConfig().waiting_bytes_max // 4 // CALLS_MAX


class _Waiter(NamedTuple):
    """A call that waits for its turn."""

    future: asyncio.Future[bool]  # whether the turn has come
    weight: int


class Turns:
    """Lets calls start, in order, while the total weight of calls in flight is below `limit`."""

    def __init__(self, limit: int) -> None:
        self._room = limit  # the limit minus the weights in flight; may be negative
        self._line: deque[_Waiter] = deque()
        self._waiting_tasks = 0  # includes those that have their turn, but have not run yet
        self._is_closed = False

    def take(self, weight: int) -> bool:
        """Take a turn, unless the limit is reached or earlier calls are waiting. Returns whether
        the turn was taken."""
        if self._room <= 0 or self._waiting_tasks:
            return False
        self._room -= weight
        return True

    async def wait(self, weight: int, limit_s: float) -> bool:
        """Wait for a turn after `take` has failed. Returns False if none comes within `limit_s`."""
        self._check_open()
        loop = asyncio.get_running_loop()
        future = loop.create_future()
        timer = loop.call_later(limit_s, _give_up, future)
        self._line.append(_Waiter(future, weight))
        self._waiting_tasks += 1
        try:
            self._hand_out()
            has_turn = await future
            self._check_open()
            return has_turn
        except BaseException:
            future.cancel()
            if not future.cancelled() and future.result():  # the turn had just come
                self.release(weight)
            raise
        finally:
            self._waiting_tasks -= 1
            timer.cancel()

    def release(self, weight: int) -> None:
        """End a turn of this weight, and let waiting calls start."""
        self._room += weight
        if self._line:
            self._hand_out()

    def close(self) -> None:
        """Fail the calls that wait, now and later."""
        self._is_closed = True
        while self._line:
            _give_up(self._line.popleft().future)

    def _hand_out(self) -> None:
        """Give turns to the waiting calls, in order, while there is room."""
        while self._line and self._room > 0:
            waiter = self._line.popleft()
            if not waiter.future.done():  # otherwise it has timed out or was cancelled
                self._room -= waiter.weight
                waiter.future.set_result(True)

    def _check_open(self) -> None:
        if self._is_closed:
            raise NoAnswerError("the client was closed during the call", known=True)


def _give_up(future: asyncio.Future[bool]) -> None:
    """End a call's wait without a turn, unless the wait has ended already."""
    if not future.done():
        future.set_result(False)


class Lanes:
    """The Turns for each kind of call, so that a burst of one kind delays no other kind."""

    def __init__(self) -> None:
        self.reads = Turns(CALLS_MAX)
        self.writes = Turns(CALLS_MAX)
        self.settling = Turns(CALLS_MAX)  # ack, nack and the like (SETTLING in core/bursts.py)
        self.waits = Turns(WAITS_MAX)  # long calls: waits for messages, and streams of enqueues
        self.internal = Turns(CALLS_MAX)  # the library's own commands, such as renewals

    def close_for_program(self) -> None:
        """Fail the program's calls that wait for a turn, because the client is closing. The
        library's `internal` calls may still run."""
        for turns in self.reads, self.writes, self.settling, self.waits:
            turns.close()
