"""Deliveries from queues with limits, groups or jobs, and from all queues while the throttle is on
(protocol.md, Delivery limits).

`permitted` says how many messages a queue may deliver now, for leases and plain dequeues alike. So
such a queue can have both ready messages and *waiters*, consumers that wait for a message.
`DeliveryLimits.due` says when to serve them. `room` is the number of bytes that a result may still
take.

Each delivery under a rate limit uses up one interval of time. The state of the rate is
`Queue.free_ns`, the time at which the intervals of all deliveries so far have ended. A delivery may
be up to 100 ms early, so that a late wake-up loses nothing. Idle time earns no credit.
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
    """Return how many messages the queue's settings allow it to deliver now."""
    settings = queue.settings
    allowed = U64_MAX
    if settings is None:
        return allowed
    if settings.paused:
        return 0
    if settings.leased_max:
        allowed = settings.leased_max - len(queue.leased or ())
    if settings.rate_per_day:
        now_ns = now_ms * _MS_NS
        spare_ns = now_ns + _EARLY_NS - max(queue.free_ns, now_ns)
        allowed = min(allowed, spare_ns // _interval_ns(settings.rate_per_day) + 1)
    return max(0, allowed)


def first_wake(queue: Queue) -> tuple[int, int] | None:
    """Return (time in ms, 0) if nothing but time keeps the queue from serving a waiter, or else
    None. The pair is the queue's deadline in `DeliveryLimits.due`."""
    if queue.waiters is None or not queue.ready() or is_leased_out(queue) or is_paused(queue):
        return None
    wake_ms = -((_EARLY_NS - queue.free_ns) // _MS_NS)  # free_ns - _EARLY_NS, rounded up to a ms
    return max(0, wake_ms), 0


def is_leased_out(queue: Queue) -> bool:
    """Return whether the queue has as many leases as its settings allow."""
    return queue.settings is not None and 0 < queue.settings.leased_max <= len(queue.leased or ())


def is_paused(queue: Queue) -> bool:
    """Return whether the queue's settings stop all deliveries."""
    return queue.settings is not None and queue.settings.paused == 1


def _interval_ns(rate_per_day: int) -> int:
    """Return the time between two deliveries at this rate, rounded up."""
    return -(-_DAY_NS // rate_per_day)


class DeliveryLimits:
    """Takes messages and serves waiters within the limits, for all queues of an executor."""

    __slots__ = ("_budget_index", "_executor", "_serve_budget", "due")

    def __init__(self, executor: "Executor") -> None:
        self._executor = executor
        self.due = DueQueues(executor.queues.by_name, first_wake, executor.throttle.stops_waiters)
        executor.queues.due += (self.due,)
        self._serve_budget = 0  # how many more messages the current entry may give to waiters
        self._budget_index = 0  # the index of the entry that this budget belongs to

    def permitted(self, name: bytes, queue: Queue, is_lease: bool) -> int:
        """Return how many messages the queue's settings and the throttle let it deliver now."""
        allowed = _by_settings(queue, self._executor.now_ms)
        throttle = self._executor.throttle
        if throttle.is_on:
            return throttle.permitted(name, queue, allowed, is_lease)
        return allowed

    def bound_of(self, name: bytes, queue: Queue) -> Bound:
        """Return the limit that keeps the queue from leasing a ready message now."""
        if not queue.ready() or self.permitted(name, queue, is_lease=True):
            return Bound.NONE
        if _by_settings(queue, self._executor.now_ms):
            return Bound.MEMORY  # the settings allow a lease, so the throttle prevents it
        if is_paused(queue):
            return Bound.PAUSED
        if is_leased_out(queue):
            return Bound.LEASED_MAX
        return Bound.RATE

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
        """Dequeue or, with `lease_ms`, lease up to `count` messages of a queue that has a ready
        one.

        `tells_sent` asks for the result of a LEASE_WITH, which includes the enqueue times.
        `options` are those of a RECEIVE. Returns (result, remaining room, work). The work is the
        number of delivered messages, plus the work for those that a RECEIVE skipped or made dead
        letters.
        """
        executor = self._executor
        extra_work = 0
        count = min(count, self.permitted(name, queue, bool(lease_ms)))
        if not count:
            return (EMPTY, b""), room, 0
        if lease_ms:
            first_delivery = executor.leases.next_delivery
            if options:
                result, room, extra_work = executor.receives.lease(
                    name, queue, room, (count, lease_ms, consumer, options)
                )
            else:
                result, room = executor.deliveries.lease(
                    name, queue, count, room, lease_ms, consumer, tells_sent
                )
            delivered = executor.leases.next_delivery - first_delivery
            if delivered and executor.throttle.is_on:
                executor.throttle.add(name, -delivered)
        else:
            result, room, delivered = self._dequeue(name, queue, count, room)
        if delivered and queue.settings is not None and queue.settings.rate_per_day:
            start_ns = max(queue.free_ns, executor.now_ms * _MS_NS)
            used_ns = delivered * _interval_ns(queue.settings.rate_per_day)
            self._set_free_ns(queue, start_ns + used_ns)
        return result, room, delivered + extra_work

    def change_rate(self, queue: Queue, old_per_day: int, new_per_day: int) -> None:
        """Adapt the queue to a new rate, so that the next delivery is due one new interval after
        the last. A queue without a rate does not record its deliveries, so it starts from 0."""
        free_ns = 0
        if queue.free_ns and new_per_day and self._executor.state_version >= STEADY_SINCE:
            free_ns = max(0, queue.free_ns - _interval_ns(old_per_day) + _interval_ns(new_per_day))
        self._set_free_ns(queue, free_ns)

    def refund(self, name: bytes, taken_ms: int) -> None:
        """Give the interval of the delivery at `taken_ms` back to the queue's rate, unless a later
        delivery has already been spaced after it."""
        queue = self._executor.queues.by_name[name]
        if queue.settings is not None and queue.settings.rate_per_day:
            free_ns = queue.free_ns - _interval_ns(queue.settings.rate_per_day)
            if 0 <= free_ns <= taken_ms * _MS_NS + _EARLY_NS:
                self._set_free_ns(queue, free_ns)

    def _set_free_ns(self, queue: Queue, free_ns: int) -> None:
        """Set `queue.free_ns`, and undo that if the transaction fails."""
        if self._executor.journal is not None:
            self._executor.journal.append((setattr, queue, "free_ns", queue.free_ns))
        queue.free_ns = free_ns

    def _dequeue(self, name: bytes, queue: Queue, count: int, room: int) -> tuple[Result, int, int]:
        """Dequeue up to `count` messages, and return (result, remaining room, number dequeued).

        The messages are taken one at a time, because each may let the next of its group in.
        """
        executor = self._executor
        dequeued: list[tuple[int, bytes]] = []
        while len(dequeued) < count:
            taken, room = queue.take_mixed(1, room)
            if not taken:
                break
            if executor.journal is not None:
                executor.journal.append((queue.put_back, taken))
            place, message, _ = taken[0]
            if not isinstance(message, Message):  # a plain body, whose place is its id
                dequeued.append((place, bytes(message)))
                continue
            dequeued.append((message.id, bytes(message.body)))
            if message.tags:
                executor.groups_and_jobs.leave(name, queue, message)
        if not dequeued:
            return (REPLY_FULL, b""), room, 0
        count_events(executor, queue, DONE, len(dequeued))
        executor.touched(name)
        executor.may_be_due = True
        queue.used_ms = executor.now_ms
        return (OK, commands.encode_messages(dequeued)), room, len(dequeued)

    def serve(self, name: bytes, queue: Queue) -> None:
        """Serve the queue's waiters in order. One ack can free a whole group for them, so the work
        of an entry is bounded, and later entries serve the rest."""
        executor = self._executor
        while queue.waiters is not None and queue.ready():
            wait = queue.first_waiter()
            if not self.permitted(name, queue, bool(wait.lease_ms)) or not self._may_serve():
                break
            room = executor.take_waiter(queue, wait)
            result, _, work = self.take(
                name,
                queue,
                wait.count,
                room,
                wait.lease_ms,
                wait.consumer,
                wait.tells_sent,
                wait.options,
            )
            executor.ended.append((wait, *executor.explained(result)))
            self._serve_budget -= work or 1  # a refusal is work too
        self.note(name, queue)

    def _may_serve(self) -> bool:
        """Return whether the current entry may serve another waiter. Each entry gets a new
        budget."""
        executor = self._executor
        if self._budget_index != executor.index:
            self._budget_index = executor.index
            self._serve_budget = executor.config.served_per_entry_max
        return self._serve_budget > 0

    def note(self, name: bytes, queue: Queue) -> None:
        """Record when the queue can serve its next waiter, if that is known."""
        wake = first_wake(queue)
        if wake is not None:
            self.due.note(name, *wake)

    def wake(self) -> None:
        """Serve the waiters whose time has come."""
        executor = self._executor
        while self._may_serve():
            earliest: Any = self.due.earliest()
            if earliest is None:
                break
            due_ms, _, name = earliest
            if due_ms > executor.now_ms:
                break
            self.serve(name, executor.queues.by_name[name])
