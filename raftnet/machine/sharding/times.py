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

    `contents` lists the queues and keys of `parcel` to convert. Each event in a message's history
    has a log index, which is replaced by `index`, the target's current one.

    The parcel's sorted indexes of lease and key deadlines keep the old times. So afterwards the
    parcel is only good for transfer.copy, which builds new indexes in the target.
    """
    clock = _Shift(now_ms - parcel.time_ms, now_ms, index)
    for name in contents.queues:
        clock.convert_queue(parcel.executor.queues.by_name[name])
    for item in contents.items:  # the values of the keys
        if item.expires_ms:
            item.expires_ms = clock.deadline(item.expires_ms)


class _Shift:
    """Converts times from the source shard's clock to the target's. A time of 0 means "none", and
    stays 0. `deadline` converts any time; `convert_past_time` also caps the result at now."""

    def __init__(self, difference_ms: int, now_ms: int, index: int) -> None:
        self._difference_ms = difference_ms
        self._now_ms = now_ms
        self._target_log_index = index

    def deadline(self, time_ms: int) -> int:
        """Convert a time that may lie in the future. A real time never becomes 0."""
        if not time_ms:
            return 0
        return min(max(time_ms + self._difference_ms, 1), U64_MAX)

    def convert_past_time(self, time_ms: int) -> int:
        """Like `deadline`, but for a past event: the result is never later than now."""
        return min(self.deadline(time_ms), self._now_ms)

    def convert_queue(self, queue: Queue) -> None:
        """Convert all times of a queue and its messages, in place."""
        # The enqueue times of messages that have only an id and a body. There is an array for
        # priority 0 and one for each higher priority, and every second number in it is a time.
        for times in (queue.sent, *(queue.sent_above or {}).values()):
            times[1::2] = array("Q", map(self.convert_past_time, times[1::2]))
        if queue.free_ns:  # when the rate limit allows the next delivery
            queue.free_ns = max(queue.free_ns + self._difference_ms * _NS_PER_MS, 0)
        # The messages that are stored as objects.
        for entry in list((queue.by_id or {}).values()):
            if isinstance(entry, Lease):
                entry.deadline_ms = self.deadline(entry.deadline_ms)
                entry.taken_ms = self.convert_past_time(entry.taken_ms)
                self._convert_message(entry.message)
            elif isinstance(entry, Message):
                self._convert_message(entry)
            else:  # a delayed message, which must be sorted in again by its new due time
                due_ms, _, message = entry
                queue.undo_delay(due_ms, message)
                self._convert_message(message)
                queue.delay(self.deadline(due_ms), message)
        # Rebuild the index of expiry times from the converted messages.
        if queue.expiries:
            old_expiries = queue.expiries
            queue.expiries = Deadlines()
            for _, place, message in old_expiries:
                queue.expiries.add((message.expires_ms, place, message))
            # Each priority has a *level*, and the Queue itself is the level of priority 0. A
            # level's set `special` may store expiring messages in arrays, and not as objects.
            for level in (queue, *(queue.levels or {}).values()):
                if isinstance(level.special, ExpiringSet):
                    level.special.shift(self.deadline, self.convert_past_time, queue.expiries)
        if queue.dedup:
            old_dedup = queue.dedup
            queue.dedup = Dedup()
            for dedup_id, (message_id, _) in old_dedup.by_id.items():
                queue.dedup.add(dedup_id, message_id, self.deadline(old_dedup.expiry_of(dedup_id)))

    def _convert_message(self, message: Message) -> None:
        """Convert the times of a message in place. A Message is normally immutable, but no other
        code has seen this one yet."""
        message.expires_ms = self.deadline(message.expires_ms)
        message.sent_ms = self.convert_past_time(message.sent_ms)
        message.ready_ms = self.convert_past_time(message.ready_ms)
        if message.history:
            message.events = pack(
                event._replace(
                    taken_ms=self.convert_past_time(event.taken_ms),
                    ended_ms=self.convert_past_time(event.ended_ms),
                    index=self._target_log_index,  # the source's log index means nothing here
                )
                for event in message.history
            )
