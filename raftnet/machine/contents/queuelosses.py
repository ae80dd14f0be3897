"""The messages that a queue has dropped on expiry since it last had one acknowledged.

Like the event counts (eventcounts.py), this is the node's own record, and no part of the
replicated state. node/serving/queuenotes.py decides whether the losses need attention.
"""

from raftnet.machine.contents.expiryseries import ExpirySeries
from raftnet.machine.contents.queue import Queue

CONSUMER_SEEN_MS = 60_000  # a queue has a consumer for this long after the last sign of one


def has_consumer(queue: Queue, now_ms: int) -> bool:
    """Return whether a consumer holds a message, waits for one, or has just asked for one."""
    # `used_ms` is the time of the last dequeue, or of the last end of a lease or wait.
    return bool(queue.leased or queue.waiters) or now_ms - queue.used_ms <= CONSUMER_SEEN_MS


def is_served(queue: Queue, now_ms: int) -> bool:
    """Return whether a queue has a consumer, and is not paused."""
    if queue.settings is not None and queue.settings.paused:
        return False
    return has_consumer(queue, now_ms)


def current_losses(queue: Queue) -> ExpirySeries | None:
    """Return the queue's record of expired messages, or None if it has none or a message was
    acknowledged since."""
    # `queue.done` counts the acknowledged messages. `losses.done` is the value that this counter
    # had when the record was created.
    if queue.losses is not None and queue.losses.done == queue.done:
        return queue.losses
    return None


def note_loss(queue: Queue, now_ms: int) -> None:
    """Record that a message has expired and was dropped. Starts a new series if none is running."""
    queue.losses = current_losses(queue) or ExpirySeries(queue.done, now_ms, now_ms)
    queue.losses.add(now_ms, is_served(queue, now_ms))
