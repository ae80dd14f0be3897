"""What is due when: the deadlines of one kind in order, and the queue in which something is due
next.

Rules: a deadline that ends early is taken out at once, so that nobody has to skip it later, and
none is there twice. Adding or removing one costs the same however many there are (sortedset.py). A
change is undone by the opposite change.
"""

from collections.abc import Callable

from raftnet.machine.containers.sortedset import SortedSet

NEVER_MS = 1 << 64      # above every stamp

# Replicated ms, number (equal times end in its order), and what, where the number does not say it:
# it is never compared, as numbers are given once, or else is bytes.
Deadline = tuple[int, int] | tuple[int, int, object]


class Deadlines(SortedSet):
    """Deadlines that have not ended."""

    __slots__ = ()

    def due_ms(self) -> int:
        """When the first ends; above every stamp where there is none."""
        return self._firsts[0][0] if self._firsts else NEVER_MS

    earliest = SortedSet.first          # by time and then by number


class DueQueues:
    """Queues by the time at which something of one kind is due in them: a delay, a time to live, a
    deduplication id.

    Rules: the time that is noted for a queue is never later than its first. A message that leaves
    early changes nothing here; but after each command or list, queues.py calls `update` for each
    queue that was touched and is not plain. So what is noted is right again before the next
    command, and nothing has to be undone here.
    """

    __slots__ = ("noted", "_deadlines", "_by_name", "_first_of", "_is_stopped")

    def __init__(self, by_name: dict, first_of: Callable[..., tuple[int, int] | None],
                 is_stopped: Callable[..., bool] | None = None):
        """`first_of(queue)`: the (time, number) of what is due first in it, if anything is. Nothing
        is due while `is_stopped(name, queue)`; call `note_first` when that ends."""
        # Invariant: not later than what `_find` gives; and the same as `_deadlines`
        self.noted: dict[bytes, tuple[int, int]] = {}
        self._deadlines = Deadlines()
        self._by_name = by_name
        self._first_of = first_of
        self._is_stopped = is_stopped

    def note(self, name: bytes, time_ms: int, number: int) -> None:
        """That queue has something due at that time."""
        known = self.noted.get(name)
        if known is None:
            self.noted[name] = (time_ms, number)
            self._deadlines.add((time_ms, number, name))
        elif (time_ms, number) < known:
            self._replace(name, (time_ms, number))

    def note_first(self, name: bytes) -> None:
        """Note what is due first in a queue that is new here."""
        if (found := self._find(name)) is not None:
            self.note(name, *found)

    def update(self, name: bytes) -> None:
        """What is due first in that queue may have changed, or the queue is gone."""
        known = self.noted.get(name)
        if known is not None:
            found = self._find(name)
            if found != known:
                self._replace(name, found)

    def due_ms(self) -> int:
        """Nothing is due before this."""
        return self._deadlines.due_ms()

    def earliest(self) -> Deadline | None:
        """(time, number, queue) of what is due first of all."""
        while True:
            first = self._deadlines.earliest()
            if first is None:
                return None
            found = self._find(first[2])
            if found == first[:2]:
                return first
            self._replace(first[2], found)

    def _find(self, name: bytes) -> tuple[int, int] | None:
        queue = self._by_name.get(name)
        first = None if queue is None else self._first_of(queue) or None
        return None if first and self._is_stopped and self._is_stopped(name, queue) else first

    def _replace(self, name: bytes, found: tuple[int, int] | None) -> None:
        self._deadlines.discard((*self.noted[name], name))
        if found is None:
            del self.noted[name]
        else:
            self.noted[name] = found
            self._deadlines.add((*found, name))
