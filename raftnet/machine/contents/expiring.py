"""ExpiringSet: a compact store for a backlog of messages that have only a time to live.

As a Message with its entries in three indexes, such a message takes over 400 bytes beside its body.
Here it is one row of a few arrays, and a Message is made only when somebody asks for it. Its id is
its place, so it needs no entry in `Queue.by_id`. The rows are kept in runs, and only the message
that expires first in each run is in `Queue.expiries`.

The set replaces `Level.special` while the node pages, and readers cannot tell the difference. A
message that is put back after it was taken is stored as a Message again.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from itertools import accumulate, chain, repeat
from typing import Any

from raftnet.machine.containers.deadlines import Deadlines
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.message import Message
from raftnet.machine.paging.page import Body

RUN_MESSAGES_MAX = 128
# The places, bodies, expiry times and enqueue times of some messages, in order of place.
Rows = tuple[Sequence[int], Sequence[Body], Sequence[int], Sequence[int]]


class _Run:
    """Messages in order of place. It is never empty."""

    __slots__ = ("bodies", "earliest", "expires", "places", "priority", "sent")

    def __init__(self, priority: int) -> None:
        self.priority = priority
        self.places, self.expires, self.sent = array("Q"), array("Q"), array("Q")
        self.bodies: list[Body] = []
        self.earliest: tuple[int, int, Message] | None = None  # its entry in Queue.expiries

    def message(self, at: int) -> Message:
        place = self.places[at]
        return Message(
            place,
            place,
            self.bodies[at],
            self.priority,
            0,
            self.expires[at],
            b"",
            (),
            self.sent[at],
        )

    def messages(self, start: int) -> Iterator[Message]:
        places = self.places[start:].tolist()
        return map(
            Message,
            places,
            places,
            self.bodies[start:],
            repeat(self.priority),
            repeat(0),
            self.expires[start:],
            repeat(b""),
            repeat(()),
            self.sent[start:],
        )

    def entries(self, start: int = 0) -> Iterator[tuple[int, Message]]:
        return zip(self.places[start:], self.messages(start), strict=True)

    def update_earliest(self, expiries: Deadlines) -> None:
        if self.earliest is not None:
            expiries.discard(self.earliest)
        if self.places:
            message = self.message(self.expires.index(min(self.expires)))
            self.earliest = (message.expires_ms, message.place, message)
            expiries.add(self.earliest)


class ExpiringSet(SortedSet):
    """The (place, Message) pairs of one priority. The base class holds those that are not compact,
    and `size` counts only those."""

    __slots__ = ("_count", "_priority", "_runs", "_starts")

    def __init__(self, priority: int, before: SortedSet | None) -> None:
        super().__init__()
        if before is not None:
            self._chunks, self._firsts, self.size = before._chunks, before._firsts, before.size
        self._priority = priority
        self._runs: list[_Run] = []
        self._starts: list[int] = []  # the place that each run started with
        self._count = 0

    # --- reading

    def __len__(self) -> int:
        return self.size + self._count

    def __iter__(self) -> Iterator[Any]:
        return self.after((0,))

    def after(self, item: tuple[int]) -> Iterator[Any]:
        """Yield the pairs from that place on."""
        which = max(bisect_right(self._starts, item[0]) - 1, 0)
        runs = map(self._runs.__getitem__, range(which, len(self._runs)))
        return merge(
            super().after(item),
            chain.from_iterable(run.entries(bisect_left(run.places, item[0])) for run in runs),
        )

    def first(self) -> Any:
        """Return the pair with the lowest place, or None."""
        other = super().first()
        if not self._runs or other is not None and other[0] < self._runs[0].places[0]:
            return other
        return self._runs[0].places[0], self._runs[0].message(0)

    def last(self) -> Any:
        """Return the pair with the highest place, or None."""
        other = super().last()
        if not self._runs or other is not None and other[0] > self._runs[-1].places[-1]:
            return other
        return self._runs[-1].places[-1], self._runs[-1].message(-1)

    def others(self) -> Iterator[Any]:
        """Yield the pairs that are not compact."""
        return super().after((0,))

    def batches(self, rows_max: int) -> Iterator[tuple[list["array[int]"], list[Body]]]:
        """Yield the compact messages: their places, expiry and enqueue times, and their bodies."""
        step = rows_max // RUN_MESSAGES_MAX
        for start in range(0, len(self._runs), step):
            places, expires, sent, bodies = array("Q"), array("Q"), array("Q"), []
            for run in self._runs[start : start + step]:
                places += run.places
                expires += run.expires
                sent += run.sent
                bodies += run.bodies
            yield [places, expires, sent], bodies

    def find(self, message_id: int) -> Message | None:
        """Return the compact message with this id, or None."""
        found = self._locate(message_id)
        return found and self._runs[found[0]].message(found[1])

    def body_runs(self) -> list[tuple[Sequence[int], list[Body]]]:
        """Return the ids and bodies of the compact messages, run by run."""
        return [(run.places, run.bodies) for run in self._runs]

    def _locate(self, place: int) -> tuple[int, int] | None:
        which = bisect_right(self._starts, place) - 1
        if which < 0:
            return None
        places = self._runs[which].places
        at = bisect_left(places, place)
        return (which, at) if at < len(places) and places[at] == place else None

    # --- changing the compact messages

    def extend(self, rows: Rows, expiries: Deadlines) -> None:
        """Add messages after all compact ones."""
        places, bodies, expires, sent = rows
        start = 0
        while start < len(places):
            if not self._runs or len(self._runs[-1].bodies) == RUN_MESSAGES_MAX:
                self._runs.append(_Run(self._priority))
                self._starts.append(places[start])
            run = self._runs[-1]
            part = slice(start, start + RUN_MESSAGES_MAX - len(run.bodies))
            run.places.extend(places[part])
            run.bodies += bodies[part]
            run.expires.extend(expires[part])
            run.sent.extend(sent[part])
            if run.earliest is None or min(expires[part]) < run.earliest[0]:
                run.update_earliest(expiries)
            start = part.stop
        self._count += len(places)

    def shift(
        self, expires: Callable[[int], int], sent: Callable[[int], int], expiries: Deadlines
    ) -> None:
        """Change the times of all compact messages."""
        for run in self._runs:
            run.expires = array("Q", map(expires, run.expires))
            run.sent = array("Q", map(sent, run.sent))
            run.update_earliest(expiries)

    def remove(self, place: int, expiries: Deadlines) -> bool:
        """Remove the message at that place if it is compact, and return whether it was."""
        found = self._locate(place)
        if found is not None:
            self._remove(*found, 1, expiries)
        return found is not None

    def take(
        self, count: int, room: int, overhead: int, plain_ids: Sequence[int], expiries: Deadlines
    ) -> tuple[list[Any], int]:
        """Remove up to `count` compact messages of the first run that are next in their priority
        and fit into `room`. Returns them as Items, and the bytes of their bodies."""
        if not self._runs:
            return [], 0
        run, other = self._runs[0], super().first()
        if other is not None:
            count = min(count, bisect_left(run.places, other[0]))
        if plain_ids:
            count = min(count, bisect_left(run.places, plain_ids[0]))
        ends = list(accumulate([len(body) + overhead for body in run.bodies[:count]], initial=0))
        count = bisect_right(ends, room) - 1
        if count <= 0:
            return [], 0
        items = list(zip(run.places[:count], run.messages(0), repeat(self._priority)))
        self._remove(0, 0, count, expiries)
        return items, ends[count] - count * overhead

    def _remove(self, which: int, at: int, count: int, expiries: Deadlines) -> None:
        run = self._runs[which]
        assert run.earliest is not None
        had_earliest = run.places[at] <= run.earliest[1] <= run.places[at + count - 1]
        for column in (run.places, run.bodies, run.expires, run.sent):
            del column[at : at + count]
        self._count -= count
        if had_earliest:
            run.update_earliest(expiries)
        if not run.places:
            del self._runs[which], self._starts[which]

    def give_back(self, count: int) -> None:
        """Forget about `count` messages of a machine that is being dismantled."""
        while self._runs and count > 0:
            removed = len(self._runs.pop().bodies)
            self._count -= removed
            count -= removed
        super().give_back(count)
