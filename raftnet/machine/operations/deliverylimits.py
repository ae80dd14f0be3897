"""Deliveries from queues with limits, groups or jobs, and from all queues while the throttle is on
(protocol.md, Delivery limits).

`permitted` says how many messages a queue may give now, for leases and plain dequeues alike. So
such a queue can have both ready messages and waiters. `DeliveryLimits.due` says when to serve
them.

The state of a rate is `Queue.free_ns`, the time at which all deliveries so far are paid for. A
delivery may be up to 100 ms early, so that a late wake-up loses nothing. Idle time saves nothing.
"""

from typing import TYPE_CHECKING, Any

from raftnet.machine.containers.deadlines import DueQueues
from raftnet.machine.contents.eventcounts import DONE, count_events
from raftnet.machine.contents.message import U64_MAX, Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations.handlers import EMPTY, OK, REPLY_FULL, Result
from raftnet.wire import commands
from raftnet.wire.operations import STEADY_SINCE
from raftnet.wire.queueresults import Bound

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_MS_NS = 1_000_000
_DAY_NS = 86_400_000 * _MS_NS
_EARLY_NS = 100 * _MS_NS


def _by_settings(queue: Queue, now_ms: int) -> int:
    """Return how many messages the queue's settings allow it to give now."""
    settings, most = queue.settings, U64_MAX
    if settings is None:
        return most
    if settings.paused:
        return 0
    if settings.leased_max:
        most = settings.leased_max - len(queue.leased or ())
    if settings.rate_per_day:
        now_ns = now_ms * _MS_NS
        spare_ns = now_ns + _EARLY_NS - max(queue.free_ns, now_ns)
        most = min(most, spare_ns // _interval_ns(settings.rate_per_day) + 1)
    return max(0, most)


def first_wake(queue: Queue) -> tuple[int, int] | None:
    """Return (time, 0) if nothing but time keeps the queue from serving a waiter, or else None."""
    if queue.waiters is None or not queue.ready() or is_leased_out(queue) or is_paused(queue):
        return None
    return max(0, -((_EARLY_NS - queue.free_ns) // _MS_NS)), 0


def is_leased_out(queue: Queue) -> bool:
    """Return whether the queue has as many leases as its settings allow."""
    return queue.settings is not None and 0 < queue.settings.leased_max <= len(queue.leased or ())


def is_paused(queue: Queue) -> bool:
    """Return whether the queue's settings stop all deliveries."""
    return queue.settings is not None and queue.settings.paused == 1


def _interval_ns(rate_per_day: int) -> int:
    return -(-_DAY_NS // rate_per_day)


class DeliveryLimits:
    """Takes messages and serves waiters within the limits, for all queues of an executor."""

    __slots__ = ("_executor", "_index", "_left", "due")

    def __init__(self, executor: "Executor") -> None:
        self._executor = executor
        self.due = DueQueues(executor.queues.by_name, first_wake, executor.throttle.stops_waiters)
        executor.queues.due += (self.due,)
        self._left = 0  # how many more messages may go to waiters
        self._index = 0  # in the entry with this index

    def permitted(self, name: bytes, queue: Queue, is_lease: bool) -> int:
        """Return how many messages the queue may give now."""
        most, throttle = _by_settings(queue, self._executor.now_ms), self._executor.throttle
        return throttle.permitted(name, queue, most, is_lease) if throttle.is_on else most

    def bound_of(self, name: bytes, queue: Queue) -> Bound:
        """Return the limit that keeps the queue from leasing a ready message now."""
        if not queue.ready() or self.permitted(name, queue, True):
            return Bound.NONE
        if _by_settings(queue, self._executor.now_ms):
            return Bound.MEMORY
        if is_paused(queue):
            return Bound.PAUSED
        return Bound.LEASED_MAX if is_leased_out(queue) else Bound.RATE

    def take(
        self,
        name: bytes,
        queue: Queue,
        count: int,
        room: int,
        lease_ms: int,
        consumer: bytes,
        tells_sent: bool,
        options: int = 0,
    ) -> tuple[Result, int, int]:
        """Dequeue or, with `lease_ms`, lease messages of a queue that has a ready one. Returns the
        result, the room that is left, and the work: the number of messages, and more for those that
        a RECEIVE with these `options` has not delivered."""
        executor, passed = self._executor, 0
        count = min(count, self.permitted(name, queue, bool(lease_ms)))
        if not count:
            return (EMPTY, b""), room, 0
        if lease_ms:
            first = executor.leases.next_delivery
            if options:
                result, room, passed = executor.receives.lease(
                    name, queue, room, (count, lease_ms, consumer, options)
                )
            else:
                result, room = executor.deliveries.lease(
                    name, queue, count, room, lease_ms, consumer, tells_sent
                )
            given = executor.leases.next_delivery - first
            if given and executor.throttle.is_on:
                executor.throttle.add(name, -given)
        else:
            result, room, given = self._dequeue(name, queue, count, room)
        if given and queue.settings is not None and queue.settings.rate_per_day:
            self._set_free(
                queue,
                max(queue.free_ns, executor.now_ms * _MS_NS)
                + given * _interval_ns(queue.settings.rate_per_day),
            )
        return result, room, given + passed

    def change_rate(self, queue: Queue, old_per_day: int, new_per_day: int) -> None:
        """Let the next delivery be due one new interval after the last. A queue without a rate
        does not record its deliveries."""
        free_ns = 0
        if queue.free_ns and new_per_day and self._executor.state_version >= STEADY_SINCE:
            free_ns = max(0, queue.free_ns - _interval_ns(old_per_day) + _interval_ns(new_per_day))
        self._set_free(queue, free_ns)

    def refund(self, name: bytes, taken_ms: int) -> None:
        """Take a delivery out of the queue's rate, unless a later one has been spaced after it."""
        queue = self._executor.queues.by_name[name]
        if queue.settings is not None and queue.settings.rate_per_day:
            free_ns = queue.free_ns - _interval_ns(queue.settings.rate_per_day)
            if 0 <= free_ns <= taken_ms * _MS_NS + _EARLY_NS:
                self._set_free(queue, free_ns)

    def _set_free(self, queue: Queue, free_ns: int) -> None:
        if self._executor.journal is not None:
            self._executor.journal.append((setattr, queue, "free_ns", queue.free_ns))
        queue.free_ns = free_ns

    def _dequeue(self, name: bytes, queue: Queue, count: int, room: int) -> tuple[Result, int, int]:
        """Take one message at a time, because each may let the next of its group in."""
        executor = self._executor
        found: list[tuple[int, bytes]] = []
        while len(found) < count:
            taken, room = queue.take_mixed(1, room)
            if not taken:
                break
            if executor.journal is not None:
                executor.journal.append((queue.put_back, taken))
            place, what, _ = taken[0]
            if not isinstance(what, Message):
                found.append((place, bytes(what)))
                continue
            found.append((what.id, bytes(what.body)))
            if what.tags:
                executor.groups_and_jobs.leave(name, queue, what)
        if not found:
            return (REPLY_FULL, b""), room, 0
        count_events(executor, queue, DONE, len(found))
        executor.touched(name)
        executor.may_be_due = True
        queue.used_ms = executor.now_ms
        return (OK, commands.encode_messages(found)), room, len(found)

    def serve(self, name: bytes, queue: Queue) -> None:
        """Serve the queue's waiters in order. One ack can free a whole group for them, so the work
        of an entry is bounded, and later entries serve the rest."""
        executor = self._executor
        while queue.waiters is not None and queue.ready():
            wait = queue.first_waiter()
            if not self.permitted(name, queue, bool(wait.lease_ms)) or not self._may_serve():
                break
            result, _, count = self.take(
                name,
                queue,
                wait.count,
                executor.take_waiter(queue, wait),
                wait.lease_ms,
                wait.consumer,
                wait.tells_sent,
                wait.options,
            )
            executor.ended.append((wait, *executor.explained(result)))
            self._left -= count or 1  # a refusal is work too
        self.note(name, queue)

    def _may_serve(self) -> bool:
        executor = self._executor
        if self._index != executor.index:
            self._index, self._left = executor.index, executor.config.served_per_entry_max
        return self._left > 0

    def note(self, name: bytes, queue: Queue) -> None:
        """Record when the queue can serve its next waiter, if that is known."""
        if (wake := first_wake(queue)) is not None:
            self.due.note(name, *wake)

    def wake(self) -> None:
        """Serve the waiters whose time has come."""
        executor = self._executor
        while self._may_serve():
            first: Any = self.due.earliest()
            if first is None or first[0] > executor.now_ms:
                break
            self.serve(first[2], executor.queues.by_name[first[2]])
