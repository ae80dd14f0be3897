"""ExpiringSet: a compact store for a backlog of messages that have only a time to live.

As a Message with its entries in three indexes, such a message takes over 400 bytes beside its body.
Here it is *compact*: one row of a few arrays, from which a Message is made only on demand. Its id
equals its *place*, the number that orders it within its priority, so it needs no entry in
`Queue.by_id`.

The rows are kept in *runs* of consecutive messages. `expiries` is the queue's sorted index of
(expiry time, place, message). Of each run, only the message that expires first is in that index.

Each priority of a queue normally keeps its Message objects in a SortedSet. When the backlog is so
large that bodies go to disk, an ExpiringSet replaces that set, and readers cannot tell the
difference. A message that is put back after it was taken is stored as a Message again.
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
    """Compact messages in order of place, as parallel columns. A run is never empty."""

    __slots__ = ("bodies", "earliest", "expires", "places", "priority", "sent")

    def __init__(self, priority: int) -> None:
        self.priority = priority
        self.places = array("Q")
        self.expires = array("Q")  # when each message expires, in ms of replicated time
        self.sent = array("Q")  # when each message was enqueued, likewise
        self.bodies: list[Body] = []
        # The run's entry in Queue.expiries: (expiry time, place, message).
        self.earliest: tuple[int, int, Message] | None = None

    def message(self, index: int) -> Message:
        """Build the Message for one row."""
        place = self.places[index]
        return Message(
            place,
            place,  # the id
            self.bodies[index],
            self.priority,
            0,  # no deliveries
            self.expires[index],
            b"",  # no origin
            (),  # no history
            self.sent[index],
        )

    def messages(self, start: int) -> Iterator[Message]:
        """Lazily build the Messages for the rows from `start` on."""
        places = self.places[start:].tolist()
        return map(
            Message,
            places,
            places,  # the ids
            self.bodies[start:],
            repeat(self.priority),
            repeat(0),  # no deliveries
            self.expires[start:],
            repeat(b""),  # no origin
            repeat(()),  # no history
            self.sent[start:],
        )

    def entries(self, start: int = 0) -> Iterator[tuple[int, Message]]:
        """Return (place, Message) for the rows from `start` on."""
        return zip(self.places[start:], self.messages(start), strict=True)

    def update_earliest(self, expiries: Deadlines) -> None:
        """Replace the run's entry in `expiries` by that of the message that expires first."""
        if self.earliest is not None:
            expiries.discard(self.earliest)
        if self.places:
            message = self.message(self.expires.index(min(self.expires)))
            self.earliest = (message.expires_ms, message.place, message)
            expiries.add(self.earliest)


class ExpiringSet(SortedSet):
    """The (place, Message) pairs of one priority.

    The compact messages are in `_runs`, and `_count` is their number. `_starts` has the place with
    which each run began. The base class holds the other messages, and its `size` counts only those.
    """

    __slots__ = ("_count", "_priority", "_runs", "_starts")

    def __init__(self, priority: int, before: SortedSet | None) -> None:
        super().__init__()
        if before is not None:
            # Take over the contents of the set that this one replaces.
            self._chunks = before._chunks
            self._firsts = before._firsts
            self.size = before.size
        self._priority = priority
        self._runs: list[_Run] = []
        self._starts: list[int] = []
        self._count = 0

    # --- reading

    def __len__(self) -> int:
        return self.size + self._count

    def __iter__(self) -> Iterator[Any]:
        return self.after((0,))  # from place 0 on

    def after(self, item: tuple[int]) -> Iterator[Any]:
        """Yield the (place, Message) pairs that sort after the search key `item`, in order.

        The key is the tuple `(place,)`. It sorts just before the pair with that place, so that pair
        is included.
        """
        place = item[0]
        first_run = max(bisect_right(self._starts, place) - 1, 0)
        runs = map(self._runs.__getitem__, range(first_run, len(self._runs)))
        compact = chain.from_iterable(run.entries(bisect_left(run.places, place)) for run in runs)
        return merge(super().after(item), compact)

    def first(self) -> Any:
        """Return the pair with the lowest place, or None."""
        non_compact = super().first()
        if not self._runs:
            return non_compact
        run = self._runs[0]
        if non_compact is not None and non_compact[0] < run.places[0]:
            return non_compact
        return run.places[0], run.message(0)

    def last(self) -> Any:
        """Return the pair with the highest place, or None."""
        non_compact = super().last()
        if not self._runs:
            return non_compact
        run = self._runs[-1]
        if non_compact is not None and non_compact[0] > run.places[-1]:
            return non_compact
        return run.places[-1], run.message(-1)

    def others(self) -> Iterator[Any]:
        """Yield the pairs that are not compact."""
        return super().after((0,))  # from place 0 on

    def batches(self, rows_max: int) -> Iterator[tuple[list[array[int]], list[Body]]]:
        """Yield the compact messages in batches of up to `rows_max`, each as ([places, expiry
        times, enqueue times], bodies)."""
        runs_per_batch = rows_max // RUN_MESSAGES_MAX
        for start in range(0, len(self._runs), runs_per_batch):
            places, expires, sent = array("Q"), array("Q"), array("Q")
            bodies = []
            for run in self._runs[start : start + runs_per_batch]:
                places += run.places
                expires += run.expires
                sent += run.sent
                bodies += run.bodies
            yield [places, expires, sent], bodies

    def find(self, message_id: int) -> Message | None:
        """Return the compact message with this id, or None."""
        location = self._locate(message_id)
        if location is None:
            return None
        run_index, row = location
        return self._runs[run_index].message(row)

    def body_runs(self) -> list[tuple[Sequence[int], list[Body]]]:
        """Return the ids and bodies of the compact messages, run by run."""
        return [(run.places, run.bodies) for run in self._runs]

    def _locate(self, place: int) -> tuple[int, int] | None:
        """Return (index of the run, row in it) of the compact message at a place, or None."""
        run_index = bisect_right(self._starts, place) - 1
        if run_index < 0:
            return None
        places = self._runs[run_index].places
        row = bisect_left(places, place)
        if row < len(places) and places[row] == place:
            return run_index, row
        return None

    # --- changing the compact messages

    def extend(self, rows: Rows, expiries: Deadlines) -> None:
        """Append compact messages, whose places must be above those of all other compact ones.

        `rows` has four parallel columns: places, bodies, expiry times and enqueue times.
        """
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
            # Update the index if a new message expires before the run's earliest so far.
            if run.earliest is None or min(expires[part]) < run.earliest[0]:
                run.update_earliest(expiries)
            start = part.stop
        self._count += len(places)

    def shift(
        self, expires: Callable[[int], int], sent: Callable[[int], int], expiries: Deadlines
    ) -> None:
        """Map the expiry and enqueue times of all compact messages through these functions."""
        for run in self._runs:
            run.expires = array("Q", map(expires, run.expires))
            run.sent = array("Q", map(sent, run.sent))
            run.update_earliest(expiries)

    def remove(self, place: int, expiries: Deadlines) -> bool:
        """Remove the message at that place if it is compact, and return whether it was."""
        location = self._locate(place)
        if location is None:
            return False
        run_index, row = location
        self._remove(run_index, row, count=1, expiries=expiries)
        return True

    def take(
        self, count: int, room: int, overhead: int, plain_ids: Sequence[int], expiries: Deadlines
    ) -> tuple[list[Any], int]:
        """Remove up to `count` compact messages from the start of the first run, for a delivery.

        Stops when the next message of the queue is not compact. That may be a Message in the base
        class, or a *plain* message, which has only an id and a body. `plain_ids` has the ascending
        ids of the plain messages, which are also their places. Also stops before a message that
        does not fit into `room` bytes, where each takes `overhead` bytes beside its body.

        Returns the messages as (place, Message, priority), and the total size of their bodies.
        """
        if not self._runs:
            return [], 0
        run = self._runs[0]
        non_compact = super().first()
        if non_compact is not None:
            count = min(count, bisect_left(run.places, non_compact[0]))
        if plain_ids:
            count = min(count, bisect_left(run.places, plain_ids[0]))

        sizes = [len(body) + overhead for body in run.bodies[:count]]
        totals = list(accumulate(sizes, initial=0))  # totals[n] is the size of the first n messages
        count = bisect_right(totals, room) - 1
        if count <= 0:
            return [], 0
        # `zip` stops after `count` rows, so no further Messages are built.
        items = list(zip(run.places[:count], run.messages(start=0), repeat(self._priority)))
        self._remove(run_index=0, row=0, count=count, expiries=expiries)
        return items, totals[count] - count * overhead

    def _remove(self, run_index: int, row: int, count: int, expiries: Deadlines) -> None:
        """Delete `count` rows of a run from `row` on, and drop the run if it becomes empty."""
        run = self._runs[run_index]
        assert run.earliest is not None
        earliest_place = run.earliest[1]  # of the message that expires first
        had_earliest = run.places[row] <= earliest_place <= run.places[row + count - 1]
        for column in (run.places, run.bodies, run.expires, run.sent):
            del column[row : row + count]
        self._count -= count
        if had_earliest:
            run.update_earliest(expiries)
        if not run.places:
            del self._runs[run_index], self._starts[run_index]

    def give_back(self, count: int) -> None:
        """Give memory back to the system, by destroying about `count` messages. When the node
        discards a whole state, it frees that state in such small steps, so that it does not
        stall."""
        while self._runs and count > 0:
            removed = len(self._runs.pop().bodies)
            self._count -= removed
            count -= removed
        super().give_back(count)
