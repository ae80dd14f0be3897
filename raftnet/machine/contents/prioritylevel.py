"""Level: the ready messages of one priority in a queue (queue.py)."""

from collections import deque
from collections.abc import Iterator
from heapq import merge

from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.message import Message
from raftnet.machine.paging.page import Body


class Level:
    """The ready messages of one priority. Invariants: len(ids) == len(messages); ids ascend;
    `special` is None or has some."""

    __slots__ = ("ids", "messages", "special")

    def __init__(self) -> None:
        self.ids: deque[int] = deque()  # of plain messages; their places too
        self.messages: deque[Body] = deque()
        self.special: SortedSet | None = None  # of (place, Message); may be an ExpiringSet

    def count(self) -> int:
        """Return the number of messages."""
        return len(self.messages) + (0 if self.special is None else len(self.special))

    def first(self) -> tuple[int, Body | Message] | None:
        """Return (place, message) of the next message, or None."""
        ids = self.ids
        if self.special is not None:
            first: tuple[int, Message] = self.special.first()
            if not ids or first[0] < ids[0]:
                return first
        return (ids[0], self.messages[0]) if ids else None

    def in_order(self) -> Iterator[tuple[int, Body | Message]]:
        """Yield (place, message) of each message, in the order of delivery."""
        return iter(merge(zip(self.ids, self.messages, strict=True), self.special or ()))
