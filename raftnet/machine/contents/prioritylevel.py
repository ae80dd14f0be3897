"""Level: the ready messages of one priority in a queue (queue.py)."""

from collections import deque
from collections.abc import Iterator
from heapq import merge

from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.message import Message
from raftnet.machine.paging.page import Body


class Level:
    """The ready messages of one priority, in the order of their *places*, which are numbers.

    A *plain* message has only an id, which is also its place, and a body. These are in the parallel
    deques `ids` and `messages`. All other messages are in `special`, a sorted set of (place,
    Message).

    Invariants: len(ids) == len(messages); the ids ascend; `special` is None or not empty.
    """

    __slots__ = ("ids", "messages", "special")

    def __init__(self) -> None:
        self.ids: deque[int] = deque()  # the ids of plain messages, which are also their places
        self.messages: deque[Body] = deque()
        self.special: SortedSet | None = None  # of (place, Message); may be an ExpiringSet

    def count(self) -> int:
        """Return the number of messages."""
        if self.special is None:
            return len(self.messages)
        return len(self.messages) + len(self.special)

    def first(self) -> tuple[int, Body | Message] | None:
        """Return (place, message) of the next message, or None. For a plain message, the second
        item is only its body."""
        ids = self.ids
        if self.special is not None:
            first_special: tuple[int, Message] = self.special.first()
            if not ids or first_special[0] < ids[0]:
                return first_special
        if ids:
            return ids[0], self.messages[0]
        return None

    def in_order(self) -> Iterator[tuple[int, Body | Message]]:
        """Yield (place, message) of each message, in the order of delivery."""
        plain = zip(self.ids, self.messages, strict=True)
        return iter(merge(plain, self.special or ()))
