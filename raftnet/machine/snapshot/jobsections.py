"""The sections of subscriptions and schedules in a snapshot. sections.py states the rules."""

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
        self._last = pages.START

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load one subscription, and return the offset after it."""
        executor = self._executor
        topic, offset = take_name(piece, offset)
        name, offset = take_name(piece, offset)
        if (topic, name) <= self._last:
            raise MalformedError("invalid snapshot: subscriptions are out of order")
        if len(executor.queues.make(topic).subscribers) >= executor.config.subscribers_max:
            raise MalformedError("invalid snapshot: too many subscriptions")
        self._last = topic, name
        executor.topics.set(topic, name, subscribed=True)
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
        self._index = machine.applied_index
        self._last = pages.START

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load one schedule, and return the offset after it."""
        row, offset = schedules.take_row(piece, offset)
        key = row.queue, row.name
        if key <= self._last:
            raise MalformedError("invalid snapshot: schedules are out of order")
        if row.next_s:
            has_valid_plan = row.next_s > row.last_s
        else:  # no tick is planned yet
            has_valid_plan = not row.offset_s
        if (
            not row.rule
            or self._table.why_invalid(row)
            or not 1 <= row.version <= self._index
            or not has_valid_plan
        ):
            raise MalformedError("invalid snapshot: invalid schedule")
        self._last = key
        self._table.set(key, row)
        return offset

    def end(self) -> None:
        """Do nothing: the section may end after any item."""
