"""Dequeues in requests whose sizes the caller chooses, for the command line. Not part of the public
library.

A resume token does not depend on those sizes, so a repeated command may choose others.
"""

from collections.abc import Callable, Iterator

from raftnet.client.calls import dequeues
from raftnet.client.queue import Queue
from raftnet.client.values.messages import Message


def dequeue_part(queue: Queue, count: int, wait_s: float, total_wanted: int) -> list[Message]:
    """Like `queue.dequeue_many(total_wanted, wait_s)`, but ask for only `count` messages."""
    return queue._perform(dequeues.dequeue_part(queue._name, count, wait_s, total_wanted))


def dequeue_paced(
    queue: Queue, count: int | None, wait_s: float, piece_size: Callable[[], int]
) -> Iterator[list[Message]]:
    """Like `queue.dequeue_pieces`, but call `piece_size` before each request, to limit its size."""
    return queue._client._iterate(dequeues.paced_pieces(queue._name, count, wait_s, piece_size))
