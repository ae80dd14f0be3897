"""Throttle: the credits that limit the growth of stored messages while memory is short.

A waiting message takes several times as much memory once it has been leased, and more with each
failure. So while the throttle is on, a leased message costs its queue one credit, and so does one
that expires into a dead letter. An acknowledgement returns the credit. A queue whose jobs succeed
therefore keeps its pace, and one whose jobs fail stops until the leader's next THROTTLE.

The leader decides how many credits there are (node/capacity/allowances.py). Whatever lets a stopped
queue continue must note it again in the executor's DueQueues, as loading a snapshot does.
"""

from typing import TYPE_CHECKING

from raftnet.machine.contents.queue import Queue
from raftnet.wire.throttle import Allowance

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_SHARE_DIVISOR = 4  # a queue draws a quarter of the spare credits when it is first used


class Throttle:
    """The credits of all queues of an executor."""

    __slots__ = ("_executor", "credits", "is_on", "left")

    def __init__(self, executor: "Executor") -> None:
        self._executor = executor
        self.is_on = False
        self.left = Allowance()  # the credits that no queue has drawn yet
        self.credits: dict[bytes, int] = {}  # by name, for each queue used since the last THROTTLE

    def set(self, allowance: Allowance) -> None:
        """Execute a THROTTLE: all queues start again with the new allowance."""
        executor = self._executor
        was_on = self.is_on
        self.is_on = bool(allowance.few)
        self.left = allowance
        self.credits = {}
        if not was_on:
            return
        # The old allowance may have stopped some queues, so note their deadlines again.
        for name, queue in executor.queues.by_name.items():
            if not queue.ordinary or queue.expiries:
                executor.deliveries.expiries.note_first(name)
                executor.limits.due.note_first(name)

    def credit(self, name: bytes) -> int:
        """Return the credits that a queue has, or those that it would draw on its first use."""
        left = self.left
        share = 0
        if left.queues:  # more queues may still draw
            share = max(left.few, left.spare // _SHARE_DIVISOR)
        return self.credits.get(name, share)

    def add(self, name: bytes, change: int) -> None:
        """Change a queue's credits: a negative `change` spends them, and a positive one returns
        them. The throttle must be on."""
        executor = self._executor
        left = self.left
        credit = self.credit(name)
        if executor.journal is not None:
            executor.journal.append((self._undo, name, self.credits.get(name), left))
        if name not in self.credits and left.queues:  # the queue draws its share
            self.left = left._replace(spare=max(0, left.spare - credit), queues=left.queues - 1)
        self.credits[name] = credit + change
        if not credit:  # the queue's expiries may have been stopped
            executor.deliveries.expiries.note_first(name)

    def _undo(self, name: bytes, credit: int | None, left: Allowance) -> None:
        """Undo an `add`. `credit` is None if the queue had not been used before."""
        self.left = left
        if credit is None:
            del self.credits[name]
        else:
            self.credits[name] = credit

    def stops_expiry(self, name: bytes, queue: Queue) -> bool:
        """Return whether expired messages must wait, because their queue cannot pay for them."""
        return self.is_on and _buries_expired(queue) and not self.credit(name)

    def stops_waiters(self, name: bytes, queue: Queue) -> bool:
        """Return whether the queue's first waiter may get no message."""
        if not self.is_on:
            return False
        is_lease = queue.first_waiter().lease_ms > 0
        return not self.permitted(name, queue, 1, is_lease)

    def permitted(self, name: bytes, queue: Queue, count: int, is_lease: bool) -> int:
        """Return how many of `count` messages the queue may deliver. It delivers none while expired
        messages wait to become dead letters, because those could be next."""
        if (
            _buries_expired(queue)
            and queue.expiries
            and (queue.expiries.due_ms() <= self._executor.now_ms)
        ):
            return 0
        if is_lease:
            return min(count, self.credit(name))
        return count


def _buries_expired(queue: Queue) -> bool:
    """Return whether the queue turns expired messages into dead letters."""
    return queue.settings is not None and queue.settings.buries_expired
