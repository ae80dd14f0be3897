"""Queues: all queues by name, and their names in order.

Rules: a queue without messages (ready, leased or delayed), waiters, settings, subscribers and
deduplication ids does not exist. The names are put in order when somebody asks, or when many came
and went: a queue that is filled and emptied again and again costs its place in the order only once
in a while.
"""

from collections.abc import Iterator
from itertools import islice

from raftnet.machine.containers.deadlines import DueQueues
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents import eventcounts
from raftnet.machine.contents.queue import Queue
from raftnet.wire.celeryqueues import is_celery_replies

GONE_MAX = 1_000            # that vanished and still have their event counts
_CHANGED_MAX = 1_000        # names whose place in the order is not settled yet
_BEGUN_AT_ONCE = 1_000


class Queues:
    """All queues by name."""

    __slots__ = ("by_name", "due", "gone", "forgotten", "is_counting", "_names", "_changed",
                 "deleted")

    def __init__(self):
        self.by_name: dict[bytes, Queue] = {}
        self.due: tuple[DueQueues, ...] = ()    # one for each kind of what may be due
        # Those that vanished and have counted anything, the latest at the end; else they are as
        # good as new. Where consumers keep up, a queue comes and goes with every message, and
        # making it costs more than the rest of an enqueue. Invariant: at most twice GONE_MAX.
        self.gone: dict[bytes, Queue] = {}
        self.deleted: set[bytes] = set()        # those of them that the dashboard does not show
        self.forgotten = Queue()        # always empty: it has the counts of those before these
        self.is_counting = True         # events; else these counts mean nothing yet
        self._names = SortedSet()
        self._changed: set[bytes] = set()       # came or went since they were put in order

    def make(self, name: bytes) -> Queue:
        """The queue of that name, new where there was none."""
        queue = self.by_name.get(name)
        if queue is None:
            queue = self.gone.pop(name, None) or Queue()
            self.by_name[name] = queue
            if self.deleted:
                self.deleted.discard(name)
            self._changed.add(name)
            if len(self._changed) > _CHANGED_MAX:
                self._put_in_order()
        return queue

    def settle(self, name: bytes) -> None:
        """Let the queue vanish where nothing is there; not while something may be taken back."""
        queue = self.by_name.get(name)
        if queue is None:
            return
        if queue.vacant():
            del self.by_name[name]
            if not queue.plain():
                self._update_due(name)
                queue.tidy()
            queue.by_id = None
            if queue.done or queue.events:
                self.gone[name] = queue
            self._changed.add(name)
            if len(self._changed) > _CHANGED_MAX:
                self._put_in_order()
        elif not queue.plain():     # a plain one was updated when it became plain
            self._update_due(name)
            queue.tidy()

    def note_deleted(self, name: bytes) -> None:
        """Mark a queue that has vanished or is about to. No part of the replicated state."""
        queue = self.by_name.get(name) or self.gone.get(name)
        if queue is not None and (queue.done or queue.events) and not queue.subscribers:
            self.deleted.add(name)
            queue.losses = None

    def adopt(self, name: bytes, queue: Queue) -> None:
        """Add a queue of another machine, under a name that is free."""
        if (before := self.gone.pop(name, None)) is not None:
            eventcounts.hand_over(before, self.forgotten)
        self.gone[name] = queue
        self.make(name)
        for due in self.due:
            due.note_first(name)

    def give_away(self, name: bytes) -> Queue:
        """Remove a queue with all that it holds. The node's totals of events do not change."""
        queue = self.by_name.pop(name)
        self._update_due(name)
        self._changed.add(name)
        eventcounts.hand_over(queue, self.forgotten)
        self.forgotten.held_before -= queue.held()
        self.forgotten.leased_before -= len(queue.leased or ())
        return queue

    def names(self) -> Iterator[bytes]:
        """Return the names of all queues, in order."""
        self._put_in_order()
        return iter(self._names)

    def _update_due(self, name: bytes) -> None:
        for due in self.due:
            if name in due.noted:
                due.update(name)

    def begin_counting(self) -> Iterator[None]:
        """Count events from now on. That takes a step for each thousand queues, and nothing may
        change between them."""
        self.gone.clear()
        self.deleted.clear()
        eventcounts.begin(self.forgotten)
        for number, queue in enumerate(self.by_name.values(), 1):
            eventcounts.begin(queue)
            if not number % _BEGUN_AT_ONCE:
                yield
        self.is_counting = True

    def listing(self, after: bytes, limit: int, room: int,
                passes: int) -> tuple[list[tuple[bytes, int]], bool, int]:
        """[(name, ready messages)] of the queues that hold messages or were configured, in byte
        order from behind `after`, at most `limit`, until the next would not fit into `room` bytes
        or be behind more than `passes` others; whether one was; how many others were passed over.
        Where there were too many others before the first, the last of these is given, so that one
        can read on from there."""
        if self._changed:
            self._put_in_order()
        found = []
        passed, last = 0, b""
        for name in self._names.after(after):
            if len(found) == limit:
                break
            queue = self.by_name[name]
            count = queue.ready()
            if (count or queue.leased or queue.delayed or queue.settings is not None
                    or queue.subscribers):
                room -= len(name) + 9
                if room < 0:
                    return found, True, passed
                found.append((name, count))
            elif passed == passes:
                if last and not found and room >= len(last) + 9:
                    found.append((last, 0))
                return found, True, passed
            else:
                passed, last = passed + 1, name
        return found, False, passed

    def _put_in_order(self) -> None:
        names, by_name = self._names, self.by_name
        for name in self._changed:
            if name in by_name:
                names.add(name)
            else:
                names.discard(name)
                if is_celery_replies(name):     # or health checks would drive the others out
                    self.gone.pop(name, None)
                    self.deleted.discard(name)
        self._changed.clear()
        if len(self.gone) > GONE_MAX:
            for name in list(islice(self.gone, len(self.gone) - GONE_MAX)):
                eventcounts.hand_over(self.gone.pop(name), self.forgotten)
                self.deleted.discard(name)
