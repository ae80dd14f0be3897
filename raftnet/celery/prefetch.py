"""Celery's prefetch limit, which all queues of a channel share."""

import threading
from collections import deque
from collections.abc import Callable

BATCH_MAX = 100  # the most messages that wait in the inbox, and so the most in one lease
_GATHER_S = 0.005  # how long a lease waits for more room, so that short tasks share one request


class Prefetch:
    """Counts a channel's messages. Each occupies a *slot* until Celery settles it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._limit = 0  # 0: unlimited
        self._occupied = 0
        self._undelivered = 0  # the occupied slots whose messages Celery has not got yet
        self._turns: deque[object] = deque()  # one token for each thread that waits for room

    @property
    def room(self) -> int:
        """The number of messages that may be leased now."""
        room = BATCH_MAX - self._undelivered
        if self._limit:
            room = min(room, self._limit - self._occupied)
        return max(room, 0)

    def set_limit(self, limit: int) -> None:
        with self._changed:
            self._limit = limit
            self._changed.notify_all()

    def occupy(self, wanted: int) -> int:
        """Occupy up to `wanted` slots without waiting, and return their number."""
        with self._changed:
            count = min(wanted, self.room)
            self._occupied += count
            self._undelivered += count
            return count

    def occupy_in_turn(self, is_stopped: Callable[[], bool]) -> int:
        """Wait for room, after the queues that waited first. Occupy all of it, and return its size.

        Returns 0 if a queue without a backlog has taken the room meanwhile, or once `is_stopped()`
        is true. Call `wake` after a change to that."""
        token = object()

        def may_continue() -> bool:
            return is_stopped() or (self._turns[0] is token and self.room > 0)

        with self._changed:
            self._turns.append(token)
            try:
                self._changed.wait_for(may_continue)
                self._changed.wait_for(self._is_half_free, _GATHER_S)
                if is_stopped():
                    return 0
                return self.occupy(BATCH_MAX)
            finally:
                self._turns.remove(token)
                self._changed.notify_all()

    def wait_for_more_room(self, room: int) -> None:
        """Wait a moment, or until there is more room than this."""
        with self._changed:
            self._changed.wait_for(lambda: self.room > room, _GATHER_S)

    def cancel(self, count: int) -> None:
        """Free slots whose messages did not arrive, or will not be delivered."""
        self._free(occupied=count, undelivered=count)

    def note_delivered(self) -> None:
        """Celery has got a message."""
        self._free(occupied=0, undelivered=1)

    def note_settled(self) -> None:
        """Celery has acknowledged or rejected a message."""
        self._free(occupied=1, undelivered=0)

    def wake(self) -> None:
        """Let the waiting threads check whether they are stopped."""
        with self._changed:
            self._changed.notify_all()

    def _free(self, occupied: int, undelivered: int) -> None:
        with self._changed:
            room_before = self.room
            self._occupied -= occupied
            self._undelivered -= undelivered
            if self.room == room_before:
                return
            if room_before == 0 or self._is_half_free():
                self._changed.notify_all()

    def _is_half_free(self) -> bool:
        return 2 * self.room >= min(self._limit or BATCH_MAX, BATCH_MAX)
