"""Leasing: fills the pool's free slots with messages, from its queues in turn.

A lease from a queue that has messages does not wait, and reserves its slots. A queue that was found
empty gets a waiting lease instead, so an idle pool sends nothing and starts a job at once. Waiting
leases of different queues count on the same slots. If several are answered together, the surplus
runs next, or else is requeued. Late messages of a stalled queue stay, or a slow shard would never
get its turn.

A burst waits only at a queue whose limits hold ready messages back. A paused queue counts as empty.
"""

import math
from dataclasses import dataclass, field
from itertools import islice

from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.workers.core.actions import Action, Lease, Requeue, Settle
from raftnet.client.workers.core.jobs import (
    EARLY,
    FINISHED,
    READY,
    REQUEUING,
    SETTLING,
    Job,
    Jobs,
    Settings,
    Shards,
    by_route,
)
from raftnet.client.workers.core.stalls import Stalls
from raftnet.config import MachineConfig

SURPLUS_S = 0.2             # how long a message without a slot is kept
_RECHECK_S = 1.0            # how often a burst asks its empty queues again while jobs run
_COUNT_MAX = MachineConfig().dequeue_count_max
_REPLACING_MAX = 16         # queues that one acknowledgement leases from


@dataclass(slots=True)
class _Consumer:
    """The pool's view of one queue."""

    leases: list[Lease] = field(default_factory=list)       # in flight
    empty_after: int | None = None      # if it was found empty: Jobs.removed when it was asked
    is_held_back: bool = False          # in a burst: a limit kept it from giving a ready message

    @property
    def awaited(self) -> int:
        return sum([lease.count for lease in self.leases if lease.waits]) if self.leases else 0


class Leasing:
    """The lease requests of a pool. `capacity` is the number of messages that it should hold."""

    def __init__(self, settings: Settings, jobs: Jobs, shards: Shards,
                 actions: list[Action]) -> None:
        self.stalls = Stalls(shards)
        self.wake_at = 0.0      # for `refill`; any event that frees or fills slots resets it
        self._settings, self._jobs, self._shards, self._outbox = settings, jobs, shards, actions
        self._consumers = {queue: _Consumer() for queue in settings.queues}     # in turn order
        self._reserving: list[Lease] = []       # the leases in flight that do not wait
        self._requeue_at = math.inf
        self._recheck_at = 0.0 if settings.burst else math.inf

    @property
    def is_exhausted(self) -> bool:
        """Whether no job is left, and every queue was found empty after the last one ended."""
        return not self._jobs and all(
            each.empty_after == self._jobs.removed and not each.is_held_back and not each.leases
            for each in self._consumers.values())

    def _occupied(self) -> int:
        """Return the slots in use. For a queue, those that it awaits are not free either."""
        count, stalled = len(self._jobs) - len(self._jobs.extras), self.stalls.stalled
        for lease in self._reserving:
            count += lease.count * (lease.queue not in stalled)
        return count - sum(map(self._jobs.outgoing, stalled)) if stalled else count

    def _active(self) -> int:
        return sum([consumer.empty_after is None and queue not in self.stalls.stalled
                    for queue, consumer in self._consumers.items()])

    def _waits(self, consumer: _Consumer) -> bool:
        if self._settings.burst:
            return consumer.is_held_back
        return consumer.empty_after is not None or len(self._consumers) == 1

    def _requests_max(self, rivals: int) -> int:
        """Return how many leases one of so many queues may have in flight."""
        return max(1, self._settings.processes // rivals)

    def refill(self, capacity: int, now: float) -> None:
        """Lease until the pool would be full, or requeue its surplus."""
        if now >= self.stalls.wake_at:
            self.stalls.check([*filter(self._jobs.outgoing, self._consumers),
                               *(lease.queue for lease in self._reserving)], now)
        occupied = self._occupied()
        if now >= self._recheck_at:
            self._recheck_at = now + _RECHECK_S
            for consumer in self._consumers.values() if self._jobs or self.stalls.stalled else ():
                consumer.empty_after = None
        if self._settings.burst and not occupied and not self._active():
            for consumer in self._consumers.values():
                if consumer.empty_after != self._jobs.removed:      # a job may have enqueued more
                    consumer.empty_after = None
        while occupied < capacity and self._ask_each(capacity, capacity - occupied):
            occupied = self._occupied()
        if occupied > capacity or self._requeue_at < math.inf:
            self._requeue_surplus(capacity, now)
        self.wake_at = min(self.stalls.wake_at, self._recheck_at, self._requeue_at)

    def _ask_each(self, capacity: int, free: int) -> bool:
        """Give each queue one turn, and return whether any was asked."""
        has_asked, active, stalled = False, self._active(), self.stalls.stalled
        for queue, consumer in list(self._consumers.items()):
            if not free:
                break
            waits = self._waits(consumer)
            if consumer.empty_after is not None and not waits or queue in stalled:
                continue
            rivals = len(self._consumers) if waits else active
            most = self._requests_max(rivals)
            if len(consumer.leases) >= most or free <= consumer.awaited:
                continue
            count = min(free - consumer.awaited, math.ceil(capacity / (rivals * most)), _COUNT_MAX)
            consumer.leases.append(lease := Lease(queue, count, waits, self._jobs.removed))
            self._outbox.append(lease)
            has_asked = True
            if not waits:
                self._reserving.append(lease)
                if stalled and self.stalls.expect(queue):
                    continue        # it keeps its turn, as it may have to return its messages
                free -= count
            self._consumers[queue] = self._consumers.pop(queue)
        return has_asked

    def leased(self, lease: Lease, messages: list[LeasedMessage], has_more: bool = False,
               is_held_back: bool = False) -> None:
        """Answer a Lease. If a burst got no message, the last two arguments say why."""
        consumer = self._consumers[lease.queue]
        consumer.leases.remove(lease)
        if not lease.waits:
            self._reserving.remove(lease)
        consumer.empty_after = None if messages or has_more else lease.removed
        if not messages:
            consumer.is_held_back = is_held_back
        for message in messages:
            self._jobs.add(Job(message, READY, self.stalls.stalled.get(lease.queue, False)))
        self.answered(lease.queue)

    def answered(self, queue: str) -> None:
        """Note that a request about this queue has ended."""
        self.wake_at = 0.0
        self.stalls.answered(queue)

    # --- leasing together with an acknowledgement

    def replace(self, jobs: list[Job], capacity: int) -> list[Lease]:
        """Return the leases for the slots of jobs that are being acknowledged. The jobs keep their
        slots until the reply arrives, so these leases reserve none, and need not be sent."""
        if self._jobs.extras:
            jobs = [job for job in jobs if job not in self._jobs.extras]
        leases, count, stalled = [], len(jobs), self.stalls.stalled
        if stalled:
            count -= sum(job.message.queue in stalled for job in jobs)
        free = capacity - self._occupied() + count
        share = 1 if count == 1 else min(math.ceil(count / max(1, self._active())), _COUNT_MAX)
        for queue, consumer in self._consumers.items():
            asked = min(free - consumer.awaited, count, share)
            if asked <= 0 or queue in stalled:
                continue
            if consumer.empty_after is None:
                leases.append(Lease(queue, asked, False, self._jobs.removed))
                free, count = free - asked, count - asked
            elif (self._waits(consumer)
                  and len(consumer.leases) < self._requests_max(len(self._consumers))):
                break       # its turn needs a waiting lease, which `refill` sends
            if not count or len(leases) == _REPLACING_MAX:
                break
        for lease in leases:
            self._consumers[lease.queue] = self._consumers.pop(lease.queue)
        return leases

    def with_backlog(self, jobs: list[Job]) -> list[str]:
        """Return the queues of these jobs that probably have more messages."""
        return [queue for queue in dict.fromkeys([job.message.queue for job in jobs])
                if self._consumers[queue].empty_after is None
                and queue not in self.stalls.stalled][:_REPLACING_MAX]

    def replaced(self, settle: Settle, lease: Lease, messages: list[LeasedMessage] | None) -> None:
        """Answer a lease of a Settle. If it was refused (None), its queue keeps its turn, and
        `refill` repeats it alone. A burst does that for an empty queue too, to learn why."""
        consumer = self._consumers[lease.queue]
        if messages is None or not messages and self._settings.burst:
            self._consumers = {lease.queue: consumer} | self._consumers
            return
        consumer.empty_after = None if messages else lease.removed
        for message in messages:
            self._jobs.add(job := Job(message, EARLY, bool(self.stalls.stalled)))
            settle.replacements.append(job)
            if lease.is_extra:
                job.is_pinned = False
                self._jobs.extras.add(job)

    # --- messages without a slot

    def _requeue_surplus(self, capacity: int, now: float) -> None:
        jobs = self._jobs
        count = sum(map(len, jobs.by_state[READY:REQUEUING])) - capacity - len(jobs.extras) - sum(
            jobs.counts[queue][FINISHED] + jobs.counts[queue][SETTLING]
            for queue in self.stalls.stalled)
        newest = (job for job in reversed(jobs.by_state[READY])
                  if not job.is_pinned and job not in jobs.extras)
        if count > 0 and now >= self._requeue_at:
            surplus = list(islice(newest, min(count, _COUNT_MAX)))
            for job in surplus:
                jobs.move(job, REQUEUING)
            self._outbox += map(Requeue, by_route(surplus, self._shards).values())
            count = 0
        self._requeue_at = (min(self._requeue_at, now + SURPLUS_S) if count > 0 and any(newest)
                            else math.inf)

    def requeued(self, requeue: Requeue) -> None:
        """Answer a Requeue. A message that an older cluster could not take back stays."""
        for job in reversed(requeue.jobs):
            job.is_pinned = True
            self._jobs.move(job, None if job.message.settled else READY)
            self._consumers[job.message.queue].empty_after = None
            self.answered(job.message.queue)
