"""The sections of subscriptions and schedules in a snapshot.

A snapshot is a sequence of *pieces*, each with some *items* of one section. A loader's `item`
method reads one item; its `first` says that the item starts the piece, and is not needed here.
`end` is called after the last item. Both raise MalformedError if the data is invalid. sections.py
states the rules for all sections.
"""

from collections.abc import Iterator

from raftnet.errors import MalformedError
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.sectionitems import take_name
from raftnet.wire import pages, schedules


def subscription_items(machine: MachineState) -> Iterator[bytes]:
    """Yield the subscriptions, sorted by topic and queue."""
    return map(pages.encode_pair, machine.executor.topics.by_topic)


class SubscriptionLoader:
    """Loads the items of `subscription_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._executor = machine.executor
        self._previous_key = pages.START

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load one subscription, and return the offset after it."""
        executor = self._executor
        topic, offset = take_name(piece, offset)
        subscriber, offset = take_name(piece, offset)
        if (topic, subscriber) <= self._previous_key:
            raise MalformedError("invalid snapshot: subscriptions are out of order")
        if len(executor.queues.make(topic).subscribers) >= executor.config.subscribers_max:
            raise MalformedError("invalid snapshot: too many subscriptions")
        self._previous_key = topic, subscriber
        executor.topics.set(topic, subscriber, subscribed=True)
        return offset

    def end(self) -> None:
        """Do nothing: the section may end after any item."""


def schedule_items(machine: MachineState) -> Iterator[bytes]:
    """Yield the schedules, sorted by queue and name."""
    table = machine.executor.schedules
    return (schedules.encode_row(table.by_key[key]) for key in table.keys)


class ScheduleLoader:
    """Loads the items of `schedule_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._table = machine.executor.schedules
        self._applied_index = machine.applied_index
        self._previous_key = pages.START

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load one schedule, and return the offset after it."""
        row, offset = schedules.take_row(piece, offset)
        key = row.queue, row.name
        if key <= self._previous_key:
            raise MalformedError("invalid snapshot: schedules are out of order")
        if row.next_s:  # the time of the next tick, which must be after the last one
            has_valid_plan = row.next_s > row.last_s
        else:  # no tick is planned yet, so it cannot have a UTC offset
            has_valid_plan = not row.offset_s
        if (
            not row.rule
            or self._table.why_invalid(row)
            or not 1 <= row.version <= self._applied_index  # a version is a log index
            or not has_valid_plan
        ):
            raise MalformedError("invalid snapshot: invalid schedule")
        self._previous_key = key
        self._table.set(key, row)
        return offset

    def end(self) -> None:
        """Do nothing: the section may end after any item."""
