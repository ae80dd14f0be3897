"""Shifting the times of a parcel, because each shard has its own replicated time.

The time between PACK and the install does not count, so no lease, lock or delay ends early.
"""

from array import array

from raftnet.machine.containers.deadlines import Deadlines
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.expiring import ExpiringSet
from raftnet.machine.contents.history import pack
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import U64_MAX, Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.machinestate import MachineState
from raftnet.machine.sharding.survey import Contents

_MS_NS = 1_000_000


def shift(parcel: MachineState, contents: Contents, now_ms: int, index: int) -> None:
    """Change the contents of a loaded parcel as if they had been packed at `now_ms`, in the entry
    with this index. Only transfer.copy may use the parcel afterwards."""
    clock = _Shift(now_ms - parcel.time_ms, now_ms, index)
    for name in contents.queues:
        clock.of_queue(parcel.executor.queues.by_name[name])
    for item in contents.items:
        if item.expires_ms:
            item.expires_ms = clock.deadline(item.expires_ms)


class _Shift:
    """Converts times from the source shard's clock to the target's. A time of 0 means "none", and
    stays 0."""

    def __init__(self, difference_ms: int, now_ms: int, index: int) -> None:
        self._difference_ms = difference_ms
        self._now_ms = now_ms
        self._index = index

    def deadline(self, time_ms: int) -> int:
        """Convert a time that may lie in the future. A real time never becomes 0."""
        if not time_ms:
            return 0
        return min(max(time_ms + self._difference_ms, 1), U64_MAX)

    def past(self, time_ms: int) -> int:
        """Convert the time of a past event, which must not end up later than now."""
        return min(self.deadline(time_ms), self._now_ms)

    def of_queue(self, queue: Queue) -> None:
        """Convert all times of a queue and its messages, in place."""
        for times in (queue.sent, *(queue.sent_above or {}).values()):
            # These arrays alternate between places and times (contents/senttimes.py).
            times[1::2] = array("Q", map(self.past, times[1::2]))
        if queue.free_ns:
            queue.free_ns = max(queue.free_ns + self._difference_ms * _MS_NS, 0)
        for entry in list((queue.by_id or {}).values()):
            if isinstance(entry, Lease):
                entry.deadline_ms = self.deadline(entry.deadline_ms)
                entry.taken_ms = self.past(entry.taken_ms)
                self._of_message(entry.message)
            elif isinstance(entry, Message):
                self._of_message(entry)
            else:  # a delayed message, which must be sorted in again by its new due time
                due_ms, _, message = entry
                queue.undo_delay(due_ms, message)
                self._of_message(message)
                queue.delay(self.deadline(due_ms), message)
        if queue.expiries:
            old_expiries = queue.expiries
            queue.expiries = Deadlines()
            for _, place, message in old_expiries:
                queue.expiries.add((message.expires_ms, place, message))
            for level in (queue, *(queue.levels or {}).values()):
                if isinstance(level.special, ExpiringSet):
                    level.special.shift(self.deadline, self.past, queue.expiries)
        if queue.dedup:
            old_dedup = queue.dedup
            queue.dedup = Dedup()
            for dedup_id, (message_id, _) in old_dedup.by_id.items():
                queue.dedup.add(dedup_id, message_id, self.deadline(old_dedup.expiry_of(dedup_id)))

    def _of_message(self, message: Message) -> None:
        """Convert the times of a message in place. A Message is normally immutable, but no other
        code has seen this one yet."""
        message.expires_ms = self.deadline(message.expires_ms)
        message.sent_ms = self.past(message.sent_ms)
        message.ready_ms = self.past(message.ready_ms)
        if message.events:
            message.events = pack(
                event._replace(
                    taken_ms=self.past(event.taken_ms),
                    ended_ms=self.past(event.ended_ms),
                    index=self._index,
                )
                for event in message.history
            )
