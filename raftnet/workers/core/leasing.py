"""Leasing: fills the pool's free slots with messages, from its queues in turn.

A *slot* is the room for one message, and the pool's *capacity* is its number of slots. There are
two kinds of lease:

- A queue that has messages gets a *reserving* lease. The cluster answers it at once, and its slots
  count as occupied until then.
- A queue that was found empty gets a *waiting* lease, which the cluster answers when a message
  arrives. So an idle pool sends nothing, and still starts a new job at once.

The waiting leases of different queues count on the same free slots. If several are answered
together, the pool has a *surplus* of messages. These run next, or are requeued within SURPLUS_S.
The late messages of a stalled queue (see stalls.py) are never requeued, because a slow shard would
otherwise never get its turn. A pool that stays full ends its waiting leases (see fullness.py).

A *burst* is a pool that exits when there is nothing to do (`--burst`). It sends a waiting lease
only to a queue whose limits hold ready messages back. A paused queue counts as empty.
"""

import math
from dataclasses import dataclass, field
from itertools import islice

from raftnet.client.values.receipts import LeasedMessage
from raftnet.limits import MachineConfig
from raftnet.workers.core.actions import Action, EndWaits, Lease, Requeue, Settle
from raftnet.workers.core.fullness import Fullness
from raftnet.workers.core.jobs import (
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
from raftnet.workers.core.stalls import Stalls

SURPLUS_S = 0.2  # the longest time for which a message without a slot is kept
_RECHECK_S = 1.0  # how often a burst asks its empty queues again while jobs run
_COUNT_MAX = MachineConfig().dequeue_count_max
_REPLACING_MAX = 16  # the most queues that one acknowledgement leases from


@dataclass(slots=True)
class _Consumer:
    """The pool's view of one queue."""

    # The leases in flight, except for those that are part of a Settle.
    leases: list[Lease] = field(default_factory=list)
    # None if the queue may have messages. If a lease found the queue empty, this is how many jobs
    # had left the pool before that lease (`Jobs.removed`).
    empty_after: int | None = None
    # Only in a burst: whether a limit of the queue kept the pool from getting a ready message.
    is_held_back: bool = False
    # Whether the queue was empty at the last acknowledgement, as when jobs arrive one at a time.
    is_quiet: bool = False

    @property
    def awaited(self) -> int:
        """The number of messages that the queue's waiting leases ask for."""
        count = 0
        for lease in self.leases:
            if lease.waits:
                count += lease.count
        return count


class Leasing:
    """Decides which leases a pool sends, and which messages it requeues."""

    def __init__(
        self, settings: Settings, jobs: Jobs, shards: Shards, outbox: list[Action]
    ) -> None:
        self.wake_at = 0.0  # when `refill` is due; an event that frees or fills slots resets it
        self.fullness = Fullness(jobs)
        self._settings = settings
        self._jobs = jobs
        self._shards = shards
        self._outbox = outbox
        self._stalls = Stalls(shards)
        # The first queue has the next turn. After its turn, a queue is moved to the end.
        self._consumers = {queue: _Consumer() for queue in settings.queues}
        self._reserving: list[Lease] = []  # the reserving leases in flight
        self._requeue_at = math.inf  # when the surplus is requeued
        self._recheck_at = math.inf  # see _RECHECK_S
        if settings.burst:
            self._recheck_at = 0.0

    @property
    def is_exhausted(self) -> bool:
        """Whether no job is left, and every queue was found empty after the last job ended."""
        if self._jobs:
            return False
        for consumer in self._consumers.values():
            is_empty = consumer.empty_after == self._jobs.removed
            if not is_empty or consumer.is_held_back or consumer.leases:
                return False
        return True

    # --- filling free slots

    def refill(self, capacity: int, now: float) -> None:
        """Send leases until they would fill the pool, or requeue the pool's surplus."""
        if now >= self._stalls.wake_at:
            self._stalls.check(self._busy_queues(), now)
        occupied = self._occupied_slots()

        # A burst sends no waiting lease to an empty queue, so it has to ask such a queue again.
        if now >= self._recheck_at:
            self._recheck_at = now + _RECHECK_S
            if self._jobs or self._stalls.stalled:
                for consumer in self._consumers.values():
                    consumer.empty_after = None
        # Before a burst ends, it asks each queue again that was found empty before the last job
        # ended, because that job may have enqueued more.
        if self._settings.burst and not occupied and not self._count_active_queues():
            for consumer in self._consumers.values():
                if consumer.empty_after != self._jobs.removed:
                    consumer.empty_after = None

        while occupied < capacity:
            has_asked = self._ask_each_queue(capacity, free=capacity - occupied)
            if not has_asked:
                break
            occupied = self._occupied_slots()
        if self.fullness.should_end_waits(capacity, now):
            self._end_waits()
        if occupied > capacity or self._requeue_at < math.inf:
            self._requeue_surplus(capacity, now)
        self.wake_at = min(
            self._stalls.wake_at, self._recheck_at, self._requeue_at, self.fullness.wake_at
        )

    def _end_waits(self) -> None:
        if self._settings.burst:  # its waits are short, and end by themselves
            return
        queues = [queue for queue, consumer in self._consumers.items() if consumer.awaited]
        if queues:
            self._outbox.append(EndWaits(queues))

    def _ask_each_queue(self, capacity: int, free: int) -> bool:
        """Send at most one lease to each queue, in turn. Return whether any lease was sent."""
        has_asked = False
        active_queues = self._count_active_queues()
        stalled = self._stalls.stalled
        for queue, consumer in list(self._consumers.items()):
            if not free:
                break
            waits = self._needs_waiting_lease(consumer)
            may_get_messages = waits or consumer.empty_after is None
            if not may_get_messages or queue in stalled:
                continue

            # The capacity is divided among all leases that the competing queues may have in flight.
            competitors = len(self._consumers) if waits else active_queues
            leases_max = self._leases_max(competitors)
            if len(consumer.leases) >= leases_max or free <= consumer.awaited:
                continue
            share = math.ceil(capacity / (competitors * leases_max))
            count = min(free - consumer.awaited, share, _COUNT_MAX)
            lease = Lease(queue, count, waits, self._jobs.removed)
            consumer.leases.append(lease)
            self._outbox.append(lease)
            has_asked = True

            if not waits:
                self._reserving.append(lease)
                if stalled and self._stalls.stall_if_doubted(queue):
                    # The lease occupies no slots. The queue keeps its turn, because its messages
                    # may be requeued.
                    continue
                free -= count
            self._consumers[queue] = self._consumers.pop(queue)  # the queue has had its turn
        return has_asked

    def _busy_queues(self) -> list[str]:
        """Return the queues that occupy slots until the cluster answers."""
        queues = [queue for queue in self._consumers if self._jobs.outgoing(queue)]
        queues += [lease.queue for lease in self._reserving]
        return queues

    def _occupied_slots(self) -> int:
        """Return how many slots the jobs and the reserving leases occupy.

        The requests of stalled queues occupy none. Waiting leases are not counted either, so the
        caller subtracts `awaited` to get the free slots of one queue.
        """
        stalled = self._stalls.stalled
        count = len(self._jobs) - len(self._jobs.extras)
        for lease in self._reserving:
            if lease.queue not in stalled:
                count += lease.count
        if stalled:
            count -= sum(self._jobs.outgoing(queue) for queue in stalled)
        return count

    def _count_active_queues(self) -> int:
        """Return how many queues may have messages and are not stalled."""
        count = 0
        for queue, consumer in self._consumers.items():
            if consumer.empty_after is None and queue not in self._stalls.stalled:
                count += 1
        return count

    def _needs_waiting_lease(self, consumer: _Consumer) -> bool:
        """Return whether a queue's next lease should wait for a message instead of reserving."""
        if self._settings.burst:
            return consumer.is_held_back
        is_only_queue = len(self._consumers) == 1
        return consumer.empty_after is not None or is_only_queue

    def _leases_max(self, competitors: int) -> int:
        """Return how many leases a queue may have in flight, if so many queues share the pool."""
        return max(1, self._settings.processes // competitors)

    def leased(
        self,
        lease: Lease,
        messages: list[LeasedMessage],
        has_more: bool = False,
        is_held_back: bool = False,
    ) -> None:
        """Answer a Lease.

        If a burst got no message, `has_more` says that the queue has ready messages by now, and
        `is_held_back` says that a limit of the queue holds them back.
        """
        consumer = self._consumers[lease.queue]
        consumer.leases.remove(lease)
        if not lease.waits:
            self._reserving.remove(lease)
        if messages or has_more:
            consumer.empty_after = None
        else:
            consumer.empty_after = lease.removed
        if not messages:
            consumer.is_held_back = is_held_back
        # Pin the late messages of a stalled queue, so that they are never requeued. The value is
        # False for a queue that only counts as stalled because its shard is doubted.
        is_pinned = self._stalls.stalled.get(lease.queue, False)
        for message in messages:
            if lease.partner is None or lease.partner.is_answered:
                self._jobs.add(Job(message, READY, is_pinned))
            else:  # the lease did not have to wait, and its slot is not free yet
                consumer.is_quiet = False
                job = Job(message, EARLY, is_pinned)
                self._jobs.add(job)
                lease.partner.replacements.append(job)
        self.answered(lease.queue)

    def answered(self, queue: str) -> None:
        """Note that a request about this queue has ended."""
        self.wake_at = 0.0
        self._stalls.answered(queue)

    # --- leasing together with an acknowledgement

    def replace(self, settle: Settle, capacity: int) -> list[Lease]:
        """Return the leases that refill the slots of jobs that are being acknowledged.

        The jobs keep their slots until the reply arrives. So these leases reserve no slots, and the
        pool may leave them out of the request.

        Such a lease would probably find a quiet queue empty, and a waiting lease would follow. So
        that waiting lease is sent at once instead, to share a log entry with the acknowledgement.
        """
        jobs = settle.jobs
        stalled = self._stalls.stalled
        if self._jobs.extras:
            jobs = [job for job in jobs if job not in self._jobs.extras]
        wanted = len(jobs)
        if stalled:
            wanted -= sum(job.message.queue in stalled for job in jobs)
        free = capacity - self._occupied_slots() + wanted  # once these jobs have left
        if wanted == 1:  # for speed: one message needs no count of the queues
            share = 1
        else:
            active_queues = max(1, self._count_active_queues())
            share = min(math.ceil(wanted / active_queues), _COUNT_MAX)

        leases = []
        for queue, consumer in self._consumers.items():
            count = min(free - consumer.awaited, wanted, share)
            if count <= 0 or queue in stalled:
                continue
            if consumer.is_quiet and self._may_wait_early(consumer, free):
                lease = Lease(queue, count, waits=True, removed=self._jobs.removed, partner=settle)
                consumer.leases.append(lease)
                self._outbox.append(lease)
            elif consumer.empty_after is None:
                leases.append(Lease(queue, count, waits=False, removed=self._jobs.removed))
                free -= count
                wanted -= count
            elif self._needs_waiting_lease(consumer) and len(consumer.leases) < self._leases_max(
                len(self._consumers)
            ):
                # This queue has the turn, and lacks a waiting lease. Only `refill` sends those, so
                # leave the remaining slots to it.
                break
            if not wanted or len(leases) == _REPLACING_MAX:
                break
        for lease in leases:  # these queues have had their turn
            self._consumers[lease.queue] = self._consumers.pop(lease.queue)
        return leases

    def _may_wait_early(self, consumer: _Consumer, free: int) -> bool:
        """Return whether one more waiting lease of the pool's only queue covers its free slots."""
        return (
            len(self._consumers) == 1
            and free == consumer.awaited + 1
            and len(consumer.leases) < self._leases_max(competitors=1)
        )

    def queues_with_backlog(self, jobs: list[Job]) -> list[str]:
        """Return the queues of these jobs that probably have more messages."""
        distinct_queues = {job.message.queue: None for job in jobs}
        queues = []
        for queue in distinct_queues:
            if self._consumers[queue].empty_after is None and queue not in self._stalls.stalled:
                queues.append(queue)
        return queues[:_REPLACING_MAX]

    def replaced(self, settle: Settle, lease: Lease, messages: list[LeasedMessage] | None) -> None:
        """Answer a lease that was part of a Settle. `messages` is None if the lease was refused.

        After a refusal the queue gets the next turn, so that `refill` repeats the lease in its own
        request. A burst also does that for an empty answer, to learn why it got no message.
        """
        consumer = self._consumers[lease.queue]
        is_empty_in_burst = not messages and self._settings.burst
        if messages is None or is_empty_in_burst:
            self._consumers = {lease.queue: consumer} | self._consumers  # move it to the front
            return
        consumer.is_quiet = not messages
        if messages:
            consumer.empty_after = None
        else:
            consumer.empty_after = lease.removed
        is_pinned = bool(self._stalls.stalled) and not lease.is_extra
        for message in messages:
            job = Job(message, EARLY, is_pinned)
            self._jobs.add(job)
            settle.replacements.append(job)
            if lease.is_extra:
                self._jobs.extras.add(job)

    # --- returning the surplus

    def _requeue_surplus(self, capacity: int, now: float) -> None:
        """Requeue the newest READY jobs once the pool has had a surplus for SURPLUS_S, or has been
        full for that long."""
        surplus = self._count_surplus(capacity)
        if surplus <= 0:
            self._requeue_at = math.inf
            return
        candidates = (
            job
            for job in reversed(self._jobs.by_state[READY])
            if not job.is_pinned and job not in self._jobs.extras
        )
        if not self._jobs.by_state[SETTLING]:  # otherwise a slot is about to be free
            self._requeue_at = min(self._requeue_at, self.fullness.since + SURPLUS_S)
        if now >= self._requeue_at:
            self._requeue(list(islice(candidates, min(surplus, _COUNT_MAX))))
            self._requeue_at = math.inf
        elif any(candidates):
            self._requeue_at = min(self._requeue_at, now + SURPLUS_S)
        else:
            self._requeue_at = math.inf

    def _count_surplus(self, capacity: int) -> int:
        """Return by how many jobs the pool exceeds its capacity.

        EARLY and REQUEUING jobs do not count, nor do extras and the finished jobs of stalled
        queues.
        """
        held = sum(map(len, self._jobs.by_state[READY:REQUEUING])) - len(self._jobs.extras)
        for queue in self._stalls.stalled:
            counts = self._jobs.counts[queue]
            held -= counts[FINISHED] + counts[SETTLING]
        return held - capacity

    def _requeue(self, jobs: list[Job]) -> None:
        for job in jobs:
            self._jobs.move(job, REQUEUING)
        for jobs_of_route in by_route(jobs, self._shards).values():
            self._outbox.append(Requeue(jobs_of_route))

    def requeued(self, requeue: Requeue) -> None:
        """Answer a Requeue. A message that the cluster has not taken back is READY again."""
        for job in reversed(requeue.jobs):  # the oldest job first
            job.is_pinned = True  # if it stays, do not try to requeue it again
            if job.message.settled:
                self._jobs.move(job, state=None)
            else:
                self._jobs.move(job, READY)
            self._consumers[job.message.queue].empty_after = None
            self.answered(job.message.queue)
