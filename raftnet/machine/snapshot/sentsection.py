"""The section of a snapshot that says when plain messages were sent (senttimes.py). All others say
it themselves (messagesection.py).

Rules: as in sections.py. For each queue and priority, in that order, how many messages in a row
have which time. Where nothing is known, there is no item.
"""

import struct
from collections.abc import Iterator
from itertools import islice

from raftnet.errors import MalformedError
from raftnet.machine.contents.senttimes import no_times, runs, time_of
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.queuesections import places_of
from raftnet.machine.snapshot.sectionitems import name_item, take, take_name

RUNS_MAX = 1_000  # of an item: with more, the next one goes on
_HEAD = struct.Struct(">BI")  # priority, count


def sent_items(machine: MachineState) -> Iterator[bytes]:
    """The times of all plain messages."""
    by_name = machine.executor.queues.by_name
    for name in sorted(by_name):
        queue = by_name[name]
        for priority, level in ((0, queue), *sorted((queue.levels or {}).items())):
            times = queue.sent if not priority else (queue.sent_above or {}).get(priority)
            if times is None or not level.ids or not time_of(times, level.ids[-1]):
                continue
            found = runs(times, places_of(level))
            while some := list(islice(found, RUNS_MAX)):
                counts, times = zip(*some, strict=True)
                yield b"".join(
                    (
                        name_item(name),
                        _HEAD.pack(priority, len(some)),
                        struct.pack(f">{len(some)}I{len(some)}Q", *counts, *times),
                    )
                )


class SentLoader:
    """Loads them."""

    def __init__(self, machine: MachineState) -> None:
        self._queues = machine.executor.queues
        self._time_ms = machine.time_ms
        self._last = (b"", 0)  # queue and priority of the last item
        self._is_full = False  # it may go on in the next one
        self._places: Iterator[int] = iter(())  # of its messages that have no time yet
        self._sent = no_times()
        self._ms = -1  # the last time

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """Some runs; the offset behind them."""
        name, offset = take_name(piece, offset)
        priority, count = take(_HEAD, piece, offset)
        layout = struct.Struct(f">{min(count, RUNS_MAX + 1)}I{min(count, RUNS_MAX + 1)}Q")
        numbers = take(layout, piece, offset + _HEAD.size)
        if (name, priority) > self._last:
            self._begin(name, priority)
        elif (name, priority) != self._last or not self._is_full:
            raise MalformedError("invalid snapshot: enqueue times are out of order")
        if not 1 <= count <= RUNS_MAX:
            raise MalformedError("invalid snapshot: an item has too many enqueue times, or none")
        self._is_full = count == RUNS_MAX
        for many, ms in zip(numbers[:count], numbers[count:], strict=True):
            place = next(self._places, 0)
            if not (place and many and self._ms < ms <= self._time_ms):
                raise MalformedError(
                    "invalid snapshot: enqueue times refer to missing messages or do not increase"
                )
            if ms:
                self._sent.extend((place, ms))
            self._ms = ms
            if many > 1 and next(islice(self._places, many - 2, None), 0) == 0:
                raise MalformedError("invalid snapshot: there are more enqueue times than messages")
        return offset + _HEAD.size + layout.size

    def _begin(self, name: bytes, priority: int) -> None:
        self._finish()
        self._last = name, priority
        queue = self._queues.by_name.get(name)
        level = queue if not priority else queue and (queue.levels or {}).get(priority)
        if queue is None or not level or not level.ids:
            raise MalformedError(
                "invalid snapshot: there are enqueue times for a queue without messages"
            )
        self._places = iter(level.ids)
        self._sent = no_times()
        self._ms = -1
        if not priority:
            queue.sent = self._sent
        else:
            queue.sent_above = (queue.sent_above or {}) | {priority: self._sent}

    def _finish(self) -> None:
        if next(self._places, 0) or self._last[0] and not self._ms:
            raise MalformedError("invalid snapshot: enqueue times are missing for some messages")

    def end(self) -> None:
        """The last priority is whole."""
        self._finish()
