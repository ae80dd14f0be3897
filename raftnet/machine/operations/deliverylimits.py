"""Deliveries from queues with limits, groups or jobs, and from all queues while the throttle is on
(protocol.md, Delivery limits).

A queue's settings can pause it, or limit its leases or its rate. The *throttle* limits leases while
memory is short. `permitted` says how many messages a queue may deliver now, for leases and plain
dequeues alike. So such a queue can have both ready messages and *waiters*, consumers that wait for
a message. `DeliveryLimits.due` is an index of the queues by the time at which they can serve a
waiter. `room` is the number of bytes that a result may still take.

Each delivery under a rate limit uses up one *interval*: at 10 messages a second, 100 ms.
`Queue.free_ns` is the time at which the intervals of all deliveries so far have ended, so the next
delivery is due then. A delivery may be up to 100 ms early (`_EARLY_NS`), so that a late wake-up
loses nothing. Idle time earns no credit.

During a transaction, `executor.journal` collects the calls that undo each change; otherwise it is
None.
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

_NS_PER_MS = 1_000_000
_DAY_NS = 86_400_000 * _NS_PER_MS
_EARLY_NS = 100 * _NS_PER_MS


def _by_settings(queue: Queue, now_ms: int) -> int:
    """Return the number of messages that the queue may deliver now, going by its settings alone."""
    settings = queue.settings
    allowed = U64_MAX
    if settings is None:
        return allowed
    if settings.paused:
        return 0
    if settings.leased_max:
        allowed = settings.leased_max - len(queue.leased or ())
    if settings.rate_per_day:
        now_ns = now_ms * _NS_PER_MS
        # A delivery may happen now if it is due within _EARLY_NS. That allows the next delivery,
        # and one more for each whole interval in `spare_ns`. If `spare_ns` is negative, it allows
        # none.
        next_due_ns = max(queue.free_ns, now_ns)
        spare_ns = now_ns + _EARLY_NS - next_due_ns
        allowed = min(allowed, spare_ns // _interval_ns(settings.rate_per_day) + 1)
    return max(0, allowed)


def first_wake(queue: Queue) -> tuple[int, int] | None:
    """Return when the queue's rate lets it serve its next waiter, as (time in ms, 0).

    Returns None if waiting for that time would not help. The 0 is the tie-breaker that the index
    `DeliveryLimits.due` expects.
    """
    if queue.waiters is None or not queue.ready():
        return None
    if is_leased_out(queue) or is_paused(queue):
        return None
    wake_ns = queue.free_ns - _EARLY_NS
    wake_ms = -(-wake_ns // _NS_PER_MS)  # rounded up
    return max(0, wake_ms), 0


def is_leased_out(queue: Queue) -> bool:
    """Return whether the queue has as many leases as its settings allow."""
    return queue.settings is not None and 0 < queue.settings.leased_max <= len(queue.leased or ())


def is_rate_used_up(queue: Queue, now_ms: int) -> bool:
    """Return whether the queue's rate allows no delivery now."""
    return queue.free_ns - _EARLY_NS > now_ms * _NS_PER_MS


def is_paused(queue: Queue) -> bool:
    """Return whether the queue's settings stop all deliveries."""
    return queue.settings is not None and queue.settings.paused == 1


def _interval_ns(rate_per_day: int) -> int:
    """Return the time between two deliveries at this rate, rounded up."""
    return -(-_DAY_NS // rate_per_day)


class DeliveryLimits:
    """Takes messages and serves waiters within the limits, for all queues of an executor."""

    __slots__ = ("_budget_index", "_executor", "_serve_budget", "due")

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self.due = DueQueues(executor.queues.by_name, first_wake, executor.throttle.stops_waiters)
        # Add `due` to the tuple of all such timer indexes, which are updated when a queue is added
        # or removed.
        executor.queues.due += (self.due,)
        self._serve_budget = 0  # how many more messages this log entry may give to waiters
        self._budget_index = 0  # the log index of the entry that this budget belongs to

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
        allowed_by_settings = _by_settings(queue, self._executor.now_ms)
        if allowed_by_settings:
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
        """Deliver up to `count` messages within the limits, from a queue that has a ready one.

        With `lease_ms` 0 they are dequeued, and otherwise leased. If `tells_sent` is true, the
        result tells when each message was sent. `options` are the flags of a RECEIVE command, or 0.

        Returns (result, remaining room, work). The work is the number of delivered messages, plus
        extra work if a RECEIVE skipped messages or made dead letters.
        """
        executor = self._executor
        extra_work = 0
        count = min(count, self.permitted(name, queue, bool(lease_ms)))
        if not count:
            return (EMPTY, b""), room, 0
        if lease_ms:
            first_delivery = executor.leases.next_delivery  # this counter rises with each lease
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
                # The throttle limits leases by giving each queue a number of credits. Each lease
                # uses one.
                executor.throttle.add(name, -delivered)
        else:
            result, room, delivered = self._dequeue(name, queue, count, room)
        if delivered and queue.settings is not None and queue.settings.rate_per_day:
            start_ns = max(queue.free_ns, executor.now_ms * _NS_PER_MS)
            used_ns = delivered * _interval_ns(queue.settings.rate_per_day)
            self._set_free_ns(queue, start_ns + used_ns)
        return result, room, delivered + extra_work

    def change_rate(self, queue: Queue, old_per_day: int, new_per_day: int) -> None:
        """Adapt `queue.free_ns` to a new rate, so that the next delivery is due one new interval
        after the last one.

        A rate of 0 means unlimited. If either rate is 0, `free_ns` becomes 0. It also does if the
        cluster still follows the rules of an older release, that is, has a state version below
        STEADY_SINCE.
        """
        free_ns = 0
        # If the old rate is unlimited, `queue.free_ns` is 0.
        if queue.free_ns and new_per_day and self._executor.state_version >= STEADY_SINCE:
            free_ns = max(0, queue.free_ns - _interval_ns(old_per_day) + _interval_ns(new_per_day))
        self._set_free_ns(queue, free_ns)

    def refund(self, name: bytes, taken_ms: int) -> None:
        """Give back the interval that the delivery at `taken_ms` used, because its message was
        released. Nothing is given back if later deliveries have used the following intervals."""
        queue = self._executor.queues.by_name[name]
        if queue.settings is not None and queue.settings.rate_per_day:
            free_ns = queue.free_ns - _interval_ns(queue.settings.rate_per_day)
            # `free_ns` is now the start of the last interval. Check that it can be this delivery's.
            if 0 <= free_ns <= taken_ms * _NS_PER_MS + _EARLY_NS:
                self._set_free_ns(queue, free_ns)

    def _set_free_ns(self, queue: Queue, free_ns: int) -> None:
        """Set `queue.free_ns`, and undo that if the transaction fails."""
        if self._executor.journal is not None:
            self._executor.journal.append((setattr, queue, "free_ns", queue.free_ns))
        queue.free_ns = free_ns

    def _dequeue(self, name: bytes, queue: Queue, count: int, room: int) -> tuple[Result, int, int]:
        """Dequeue up to `count` messages, and return (result, remaining room, number dequeued).

        The messages are taken one at a time, because removing one may make the next message of its
        group ready.
        """
        executor = self._executor
        dequeued: list[tuple[int, bytes]] = []
        while len(dequeued) < count:
            # Take the next ready message, whatever its form, if it fits into `room`.
            taken, room = queue.take_mixed(1, room)
            if not taken:
                break
            if executor.journal is not None:
                executor.journal.append((queue.put_back, taken))
            place, message, _ = taken[0]
            if not isinstance(message, Message):  # only a body is stored, and `place` is its id
                dequeued.append((place, bytes(message)))
                continue
            dequeued.append((message.id, bytes(message.body)))
            if message.tags:  # it is in a group, or is a job
                executor.groups_and_jobs.leave(name, queue, message)
        if not dequeued:  # the caller saw a ready message, so that message did not fit
            return (REPLY_FULL, b""), room, 0
        count_events(executor, queue, DONE, len(dequeued))
        executor.touched(name)  # the queue has changed
        # Finishing a job gives its key an expiry time, and a message that became ready may have one
        # too. So the machine must check again what is due next.
        executor.may_be_due = True
        queue.used_ms = executor.now_ms
        return (OK, commands.encode_messages(dequeued)), room, len(dequeued)

    def serve(self, name: bytes, queue: Queue) -> None:
        """Deliver messages to the queue's waiters in order, as far as the limits allow.

        One acknowledgement can make a whole group of messages available. So each log entry has a
        budget of work, and later entries serve the remaining waiters.
        """
        executor = self._executor
        while queue.waiters is not None and queue.ready():
            wait = queue.first_waiter()
            if not self.permitted(name, queue, bool(wait.lease_ms)) or not self._may_serve():
                break
            # Remove the waiter from the queue. This returns the bytes that its result may take.
            room = executor.take_waiter(queue, wait)
            result, _, work = self.take(
                name,
                queue,
                wait.count,
                room,
                wait.lease_ms,
                wait.consumer,
                wait.tells_sent,  # whether the result includes the enqueue times
                wait.options,
            )
            # If the result did not fit because of the limit on stored replies, name that limit.
            status, payload = executor.explained(result)
            executor.ended.append((wait, status, payload))  # the machine sends these replies
            self._serve_budget -= work or 1  # the work is 0 if `take` refused; count that as 1
        self.note(name, queue)  # if the rate holds waiters back, add the queue to `due`

    def _may_serve(self) -> bool:
        """Return whether the log entry that is being applied has budget left to serve another
        waiter. The first call during an entry resets the budget."""
        executor = self._executor
        if self._budget_index != executor.index:
            self._budget_index = executor.index
            self._serve_budget = executor.config.served_per_entry_max
        return self._serve_budget > 0

    def note(self, name: bytes, queue: Queue) -> None:
        """Add the queue to the index `due`, if only time keeps it from serving a waiter."""
        wake = first_wake(queue)
        if wake is not None:
            self.due.note(name, *wake)

    def wake(self) -> None:
        """Serve the waiters whose time has come. Each log entry may serve only a limited number of
        messages, so later entries serve the remaining waiters."""
        executor = self._executor
        while self._may_serve():
            earliest: Any = self.due.earliest()
            if earliest is None:
                break
            due_ms, _, name = earliest
            if due_ms > executor.now_ms:
                break
            self.serve(name, executor.queues.by_name[name])
