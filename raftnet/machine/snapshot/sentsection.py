"""The section of a snapshot with the enqueue times of *plain* messages, which have only an id and a
body. Every other message is stored with its own time (messagesection.py).

A *level* holds a queue's ready messages of one priority, and `level.ids` has the ids, or *places*,
of the plain ones. The queue itself is the level of priority 0. In memory, the times of a level are
an array of (first place, time) pairs (senttimes.py): `queue.sent` for priority 0, and
`queue.sent_above[priority]` for the others. The time 0 means unknown.

The items of the section are sorted by queue and priority. Each has a list of *runs*: a number of
consecutive messages, and the time that they share. A priority without any known time has no item.
sections.py states the rules for all sections.
"""

import struct
from collections.abc import Iterator
from itertools import islice

from raftnet.errors import MalformedError
from raftnet.machine.contents.senttimes import no_times, runs, time_of
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.queuesections import places_of
from raftnet.machine.snapshot.sectionitems import name_item, take, take_name

RUNS_MAX = 1_000  # per item; further runs continue in the next item
_HEAD = struct.Struct(">BI")  # priority, number of runs


def sent_items(machine: MachineState) -> Iterator[bytes]:
    """Yield the enqueue times of all plain messages."""
    by_name = machine.executor.queues.by_name
    for name in sorted(by_name):
        queue = by_name[name]
        higher_levels = sorted((queue.levels or {}).items())  # (priority, level)
        for priority, level in ((0, queue), *higher_levels):
            if priority:
                times = (queue.sent_above or {}).get(priority)
            else:
                times = queue.sent
            # Times never fall. So if the time of the last message is 0, no time is known.
            if times is None or not level.ids or not time_of(times, level.ids[-1]):
                continue
            remaining_runs = runs(times, places_of(level))  # `level.ids`, as a range if possible
            while item_runs := list(islice(remaining_runs, RUNS_MAX)):
                counts, run_times = zip(*item_runs, strict=True)
                run_count = len(item_runs)
                columns = struct.pack(f">{run_count}I{run_count}Q", *counts, *run_times)
                yield b"".join((name_item(name), _HEAD.pack(priority, run_count), columns))


class SentLoader:
    """Loads the items of `sent_items`, after the messages themselves."""

    def __init__(self, machine: MachineState) -> None:
        self._queues = machine.executor.queues
        self._snapshot_ms = machine.time_ms
        self._last_queue_and_priority = (b"", 0)  # of the last item
        self._was_item_full = False  # the last item had RUNS_MAX runs, so the next may continue it
        # These three describe the current queue and priority.
        self._places_left: Iterator[int] = iter(())  # the places of the messages without a time yet
        self._sent = no_times()  # the array that is being filled
        self._last_run_ms = -1

    def item(self, piece: bytes, offset: int, _starts_piece: bool) -> int:
        """Load the runs of one item, and return the offset after it."""
        name, offset = take_name(piece, offset)
        priority, run_count = take(_HEAD, piece, offset)
        capped_count = min(run_count, RUNS_MAX + 1)  # `run_count` is checked below
        # First come the message counts of all runs, and then their times.
        layout = struct.Struct(f">{capped_count}I{capped_count}Q")
        numbers = take(layout, piece, offset + _HEAD.size)
        # An item starts a new queue or priority, or continues the previous item if that was full.
        if (name, priority) > self._last_queue_and_priority:
            self._begin(name, priority)
        elif (name, priority) != self._last_queue_and_priority or not self._was_item_full:
            raise MalformedError("invalid snapshot: enqueue times are out of order")
        if not 1 <= run_count <= RUNS_MAX:
            raise MalformedError("invalid snapshot: an item has too many enqueue times, or none")
        self._was_item_full = run_count == RUNS_MAX
        for message_count, sent_ms in zip(numbers[:run_count], numbers[run_count:], strict=True):
            place = next(self._places_left, 0)  # of the run's first message; 0 if none is left
            # `_last_run_ms` starts at -1, so the first run may have the time 0, unknown.
            if not (place and message_count and self._last_run_ms < sent_ms <= self._snapshot_ms):
                raise MalformedError(
                    "invalid snapshot: enqueue times refer to missing messages or do not increase"
                )
            if sent_ms:
                self._sent.extend((place, sent_ms))
            self._last_run_ms = sent_ms
            # Check that the run's last message exists. Its first was taken above, so skip the
            # `message_count - 2` between them.
            if (
                message_count > 1
                and next(islice(self._places_left, message_count - 2, None), 0) == 0
            ):
                raise MalformedError("invalid snapshot: there are more enqueue times than messages")
        return offset + _HEAD.size + layout.size

    def _begin(self, name: bytes, priority: int) -> None:
        """Finish the previous queue and priority, and start to load the times of this one."""
        self._finish()
        self._last_queue_and_priority = name, priority
        queue = self._queues.by_name.get(name)
        level = None
        if queue is not None:
            level = (queue.levels or {}).get(priority) if priority else queue
        if queue is None or not level or not level.ids:
            raise MalformedError(
                "invalid snapshot: there are enqueue times for a queue without messages"
            )
        self._places_left = iter(level.ids)
        self._sent = no_times()
        self._last_run_ms = -1  # so that the first run may have the time 0
        if not priority:
            queue.sent = self._sent
        else:
            queue.sent_above = (queue.sent_above or {}) | {priority: self._sent}

    def _finish(self) -> None:
        """Check that the runs of the current priority covered all its messages, and that at least
        one time was known."""
        queue_name, _ = self._last_queue_and_priority  # the name is b"" before the first item
        place_without_time = next(self._places_left, 0)  # 0 if there is none; places start at 1
        # Times rise, so if the last run's time is 0, no time was known.
        if place_without_time or (queue_name and self._last_run_ms == 0):
            raise MalformedError("invalid snapshot: enqueue times are missing for some messages")

    def end(self) -> None:
        """Check that the last priority is complete."""
        self._finish()
