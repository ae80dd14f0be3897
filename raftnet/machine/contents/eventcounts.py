"""Event counts: how often something happened in a queue since this node began, for STATISTICS.

Rules: they are the node's own, and no part of the replicated state. Enqueues and leases count
nothing: how many there were follows from what is there and from what has left. Consumers are done
with a message once, and `Queue.done` counts that, in the straight lines too. All else is rare, and
counted where it happens. What an atomic list counts is undone with it.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftnet.machine.contents.queue import Queue
from raftnet.wire.queueresults import Reason

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

# Places in Queue.events. Those of a Reason are its number: a lease ended by it; or a message became
# a dead letter, or was sent back, for that reason. The others:
DELIVERY_LIMIT = 0  # a message became a dead letter when a lease had ended
EXPIRED, PURGED, PURGED_LEASED = 7, 8, 9  # messages were dropped; of the purged, leased ones
RELEASED = 10  # a lease was ended by RELEASE, which is not a failure
NO_EVENTS = (0,) * 11
DONE = -1  # in the place of these: Queue.done


def add_events(queue: Queue, event: int, number: int) -> None:
    """It happened so many times."""
    if event == DONE:
        queue.done += number
        return
    if queue.events is None:
        queue.events = list(NO_EVENTS)
    queue.events[event] += number


def count_events(executor: "Executor", queue: Queue, event: int, number: int = 1) -> None:
    """The same, undone with the atomic list in which it happens."""
    add_events(queue, event, number)
    if executor.journal is not None:
        executor.journal.append((add_events, queue, event, -number))


def begin(queue: Queue) -> None:
    """Count from zero."""
    queue.done, queue.events = 0, None
    queue.losses = None
    queue.held_before = queue.held()
    queue.leased_before = 0 if queue.leased is None else queue.leased.size


def hand_over(queue: Queue, to: Queue) -> None:
    """Add what a queue has counted, which is used no more, to what another one has."""
    to.done += queue.done
    to.held_before += queue.held_before
    to.leased_before += queue.leased_before
    for event, number in enumerate(queue.events or ()):
        add_events(to, event, number)


def numbers(held: int, leased: int, done: int, events: Sequence[int]) -> tuple[int, ...]:
    """In the order of wire.statistics.EVENT_COLUMNS. `held`, `leased`: how many messages more than
    when counting began. Of one queue, or of several, where each number is a sum."""
    (
        limit,
        lease_expired,
        nacked,
        dead_by_ttl,
        overflow,
        redriven,
        rejected,
        expired,
        purged,
        purged_leased,
        released,
    ) = events
    # The public columns are fixed, so a rejection counts as a nack at the delivery limit.
    nacked += rejected
    returned = nacked + lease_expired
    dead = limit + dead_by_ttl + overflow
    dropped = expired + purged
    enqueued = held + done + dead + dropped + redriven
    delivered = leased + done + returned + released + purged_leased
    return (
        enqueued,
        delivered,
        done,
        returned,
        dead,
        dropped,
        redriven,
        nacked,
        lease_expired,
        limit,
        dead_by_ttl,
        overflow,
        expired,
        purged,
    )


assert max(Reason) < EXPIRED, "each has a place of its own"
