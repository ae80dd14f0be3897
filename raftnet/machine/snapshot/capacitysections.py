"""The sections of the throttle and of shortened deduplication windows in a snapshot.

While memory is short, the *throttle* limits deliveries: the leader grants an *allowance*, from
which each queue draws *credits*. When a queue's deduplication window is shortened, the ids that it
has so far become a *period*, with a time by which they all expire. A period covers the messages
below its `end_id`.

A snapshot is a sequence of *pieces*, each with some *items* of one section. A loader's `item`
method reads one item; its `first` says that the item starts the piece, and is not needed here.
`end` is called after the last item. Both raise MalformedError if the data is invalid. sections.py
states the rules for all sections.
"""

import struct
from collections.abc import Iterator

from raftnet.errors import MalformedError
from raftnet.machine.contents.dedup import PERIODS_MAX
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.sectionitems import name_item, take, take_name
from raftnet.wire.throttle import LAYOUT, Allowance

_CREDIT = struct.Struct(">Q")
_PERIOD = struct.Struct(">QQ")  # the first message id after it, the time when its ids expire


def throttle_items(machine: MachineState) -> Iterator[bytes]:
    """Yield what is left of the allowance, and then the credits by queue, if the throttle is on."""
    throttle = machine.executor.throttle
    if throttle.is_on:
        yield LAYOUT.pack(*throttle.left)
        for name, credit in sorted(throttle.credits.items()):
            yield name_item(name) + _CREDIT.pack(credit)


class ThrottleLoader:
    """Loads the items of `throttle_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._throttle = machine.executor.throttle
        self._previous_name = b""  # the queue of the previous item

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load the allowance or the credit of one queue, and return the offset after it."""
        if not self._throttle.is_on:  # the first item is the allowance, which turns it on
            self._throttle.set(Allowance(*take(LAYOUT, piece, offset)))
            if not self._throttle.is_on:
                raise MalformedError("invalid snapshot: the throttle is off")
            return offset + LAYOUT.size
        name, offset = take_name(piece, offset)
        if name <= self._previous_name:
            raise MalformedError("invalid snapshot: the credits of queues are out of order")
        self._previous_name = name
        (self._throttle.credits[name],) = take(_CREDIT, piece, offset)
        return offset + _CREDIT.size

    def end(self) -> None:
        """Do nothing: the section may end after any item."""


def period_items(machine: MachineState) -> Iterator[bytes]:
    """Yield the periods of all queues, sorted by queue and then from the oldest to the newest."""
    dedups = {
        name: queue.dedup for name, queue in machine.executor.queues.by_name.items() if queue.dedup
    }
    for name in sorted(dedups):
        for period in dedups[name].shortened():
            yield name_item(name) + _PERIOD.pack(period.end_id, period.expires_ms)


class PeriodLoader:
    """Loads the items of `period_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._executor = machine.executor
        self._last = (b"", 0)  # the queue and the end id of the previous period

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load one period, and return the offset after it."""
        executor = self._executor
        name, offset = take_name(piece, offset)
        end_id, expires_ms = take(_PERIOD, piece, offset)
        queue = executor.queues.by_name.get(name)
        if (
            (name, end_id) <= self._last  # out of order
            or end_id > executor.next_message_id
            or queue is None
            or not queue.dedup
            or len(queue.dedup.periods) == PERIODS_MAX
            or not queue.dedup.restore_period(end_id, expires_ms)  # the period has no ids
        ):
            raise MalformedError("invalid snapshot: invalid period of deduplication ids")
        self._last = name, end_id
        # The queue's ids may now expire earlier, so set its timer to the first of those expiries.
        executor.deliveries.dedups.note_first(name)
        return offset + _PERIOD.size

    def end(self) -> None:
        """Do nothing: the section may end after any item."""
