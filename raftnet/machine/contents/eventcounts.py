"""Event counts: how often something happened in a queue since this node started, for STATISTICS.

The counts are local to the node, and not part of the replicated state. Enqueues and leases are not
counted: their numbers follow from the messages that are present and those that have left. A message
is completed only once, and `Queue.done` counts that, also on the fast paths. All other events are
rare, and are counted where they happen. Undoing a transaction also undoes its counts.

A queue *holds* all of its messages, in any state. `Queue.events` has the counts of the rare events,
or is None while all are 0.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftnet.machine.contents.queue import Queue
from raftnet.wire.queueresults import Reason

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

# Indexes into Queue.events. The number of each Reason is also an index: it counts the leases that
# ended, or the messages that became dead letters or were redriven, for that reason. The others are:
DELIVERY_LIMIT = 0  # a message became a dead letter when a lease had ended
EXPIRED = 7  # a message was dropped because it had expired
PURGED = 8  # a message was purged or cancelled
PURGED_LEASED = 9  # a purged message was leased; it also counts as PURGED
RELEASED = 10  # a lease was ended by RELEASE, which is not a failure
NO_EVENTS = (0,) * 11
DONE = -1  # not an index: this event is counted in Queue.done


def add_events(queue: Queue, event: int, number: int) -> None:
    """Add `number` to the queue's count of an event."""
    if event == DONE:
        queue.done += number
        return
    if queue.events is None:
        queue.events = list(NO_EVENTS)
    queue.events[event] += number


def count_events(executor: Executor, queue: Queue, event: int, number: int = 1) -> None:
    """Add `number` to the queue's count of an event, and undo that if the transaction fails."""
    add_events(queue, event, number)
    if executor.journal is not None:
        executor.journal.append((add_events, queue, event, -number))


def begin(queue: Queue) -> None:
    """Start to count from 0. The numbers of messages that the queue holds and has leased now are
    recorded, so that they do not count as enqueued or delivered later."""
    queue.done = 0
    queue.events = None
    queue.losses = None
    queue.held_before = queue.held()
    queue.leased_before = 0
    if queue.leased is not None:
        queue.leased_before = queue.leased.size


def hand_over(queue: Queue, to: Queue) -> None:
    """Add the counts of `queue`, which is no longer used, to those of the queue `to`."""
    to.done += queue.done
    # These are the numbers of messages that were held and leased when counting began.
    to.held_before += queue.held_before
    to.leased_before += queue.leased_before
    for event, number in enumerate(queue.events or ()):
        add_events(to, event, number)


def numbers(held: int, leased: int, done: int, events: Sequence[int]) -> tuple[int, ...]:
    """Return the public counts, in the order of wire.statistics.EVENT_COLUMNS.

    `held` is the number of messages held now, minus the number when counting began. `leased` is the
    same difference for leases. `done` is the number of completed messages. The arguments describe
    one queue, or are sums over several queues.
    """
    (
        dead_by_limit,  # became a dead letter at the delivery limit, or by a rejection
        lease_expired,  # a lease ran out
        nacked,
        dead_by_ttl,  # became a dead letter when its time to live ended
        overflow,  # became a dead letter to make room in a full queue
        redriven,
        rejected,
        expired,  # was dropped when its time to live ended
        purged,
        purged_leased,  # is also counted in `purged`
        released,
    ) = events
    # There is no public column for rejections, so they are reported as nacks.
    nacked += rejected
    returned = nacked + lease_expired
    dead = dead_by_limit + dead_by_ttl + overflow
    dropped = expired + purged
    # Each new message has increased `held`, or has left. Each new lease has increased `leased`, or
    # has ended.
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
        dead_by_limit,
        dead_by_ttl,
        overflow,
        expired,
        purged,
    )


assert max(Reason) < EXPIRED, "each has a place of its own"
