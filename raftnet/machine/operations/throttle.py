"""Throttle: the credits that limit the growth of stored messages while memory is short.

A waiting message takes several times as much memory once it has been leased, and more with each
failure. So while the throttle is on, a leased message costs its queue one credit, and so does one
that expires into a dead letter. An acknowledgement returns the credit. A queue whose jobs succeed
therefore keeps its pace, and one whose jobs fail stops until the leader's next THROTTLE.

The leader decides how many credits there are (node/capacity/allowances.py), and sends an
*allowance*: a pool of `spare` credits, and the number of `queues` that may draw from it. A queue
*draws* its share when it is first used: a quarter of the pool, but at least `few` credits. An
allowance with `few` 0 turns the throttle off.

The executor has timers for the queues with expiring messages or waiting consumers, and drops the
timer of a queue that the throttle has stopped. Loading a snapshot builds the timers again. So any
code that lets a stopped queue continue must also set its timers again, with `note_first`.

During a transaction, `executor.journal` collects the calls that undo each change; otherwise it is
None.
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

    def __init__(self, executor: Executor) -> None:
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
        # The old allowance may have stopped some queues, so set their timers again.
        for name, queue in executor.queues.by_name.items():
            # Only a queue that is not `ordinary` can have waiting consumers.
            if not queue.ordinary or queue.expiries:
                executor.deliveries.expiries.note_first(name)  # the timer for expiring messages
                executor.limits.due.note_first(name)  # the timer for waiting consumers

    def credit(self, name: bytes) -> int:
        """Return the credits that a queue has, or those that it would draw on its first use."""
        allowance = self.left
        share = 0
        if allowance.queues:  # the number of queues that may still draw
            # A part of the spare credits, but at least the minimum share `few`.
            share = max(allowance.few, allowance.spare // _SHARE_DIVISOR)
        return self.credits.get(name, share)

    def add(self, name: bytes, change: int) -> None:
        """Change a queue's credits: a negative `change` spends them, and a positive one returns
        them. The throttle must be on."""
        executor = self._executor
        left = self.left
        balance = self.credit(name)  # on its first use, the share that the queue draws
        if executor.journal is not None:  # in a transaction
            executor.journal.append((self._undo, name, self.credits.get(name), left))
        if name not in self.credits and left.queues:  # the queue draws its share
            self.left = left._replace(spare=max(0, left.spare - balance), queues=left.queues - 1)
        self.credits[name] = balance + change
        # A queue without credits may have lost its expiry timer, so set the timer again. That is
        # harmless if the queue still has no credits.
        if not balance:
            executor.deliveries.expiries.note_first(name)

    def _undo(self, name: bytes, credit: int | None, left: Allowance) -> None:
        """Undo an `add`. `credit` is None if the queue had not been used before."""
        self.left = left
        if credit is None:
            del self.credits[name]
        else:
            self.credits[name] = credit

    def stops_expiry(self, name: bytes, queue: Queue) -> bool:
        """Return whether the queue's expired messages must stay in it for now: they would become
        dead letters, and the queue has no credit for that."""
        return self.is_on and _expires_to_dead_letters(queue) and not self.credit(name)

    def stops_waiters(self, name: bytes, queue: Queue) -> bool:
        """Return whether the throttle keeps the queue from serving its first waiting consumer."""
        if not self.is_on:
            return False
        is_lease = queue.first_waiter().lease_ms > 0
        return not self.permitted(name, queue, 1, is_lease)

    def permitted(self, name: bytes, queue: Queue, count: int, is_lease: bool) -> int:
        """Return how many of `count` messages the queue may deliver. Only leases need credits.

        The queue delivers nothing while expired messages are waiting to become dead letters,
        because it might deliver one of those.
        """
        if (
            _expires_to_dead_letters(queue)
            and queue.expiries
            and (queue.expiries.due_ms() <= self._executor.now_ms)
        ):
            return 0
        if is_lease:
            return min(count, self.credit(name))
        return count


def _expires_to_dead_letters(queue: Queue) -> bool:
    """Return whether the queue turns expired messages into dead letters."""
    return queue.settings is not None and queue.settings.buries_expired
