"""Shifting the times of a parcel, because each shard has its own replicated time.

A *parcel* carries queues and keys from one shard to another. Its clock stands still between packing
and installing: a lease with 10 s left when it was packed has 10 s left when it is installed. So no
lease, lock or delay ends early.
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

_NS_PER_MS = 1_000_000


def shift(parcel: MachineState, contents: Contents, now_ms: int, index: int) -> None:
    """Convert all times in a loaded parcel to the target's clock, which shows `now_ms`.

    `index` is the target's current log index, which replaces those in the messages' histories. The
    parcel's sorted deadlines of leases and keys are not updated, so only transfer.copy may use it
    afterwards.
    """
    clock = _Shift(now_ms - parcel.time_ms, now_ms, index)
    for name in contents.queues:
        clock.of_queue(parcel.executor.queues.by_name[name])
    for item in contents.items:  # the values of the keys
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
        # The enqueue times of messages that have only an id and a body. There is an array for
        # priority 0 and one for each higher priority, and every second number in it is a time.
        for times in (queue.sent, *(queue.sent_above or {}).values()):
            times[1::2] = array("Q", map(self.past, times[1::2]))
        if queue.free_ns:  # when the rate limit allows the next delivery
            queue.free_ns = max(queue.free_ns + self._difference_ms * _NS_PER_MS, 0)
        # The messages that are stored as objects.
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
        # Rebuild the index of expiry times from the converted messages.
        if queue.expiries:
            old_expiries = queue.expiries
            queue.expiries = Deadlines()
            for _, place, message in old_expiries:
                queue.expiries.add((message.expires_ms, place, message))
            # Each priority may also store expiring messages in arrays. The queue holds priority 0.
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
