"""ReplicatedTime: the time that a leader stamps into each batch.

A stamp is the last stamp in this node's log, uncommitted entries included, plus what the node's
monotonic clock has counted since that entry came. A stamp that was truncated does not count, or
time could run ahead of a later leader's. No time counts across a restart (but see timekeeper.py).
So neither a change of leader nor a jump of a clock ends a wait, a lease or a session early.
"""

from struct import Struct

from raftnet.raft.entry import HEADER_BYTES, Entry, EntryKind
from raftnet.raft.log import RaftLog
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.store import Store

_unpack_stamp = Struct(">Q").unpack_from


def stamp_of(batch: Entry) -> int:
    """The stamp of a BATCH entry, in milliseconds of replicated time."""
    return _unpack_stamp(batch.data, HEADER_BYTES)[0]


class ReplicatedTime:
    """The time that this node would write into a batch."""

    def __init__(self, log: RaftLog, store: Store, applied_time_ms: int = 0):
        self._log = log
        self._store = store
        self.stamp_ms = applied_time_ms     # the last stamp in the log or the snapshot ...
        self._came_ms = 0       # ... and when it came, by our clock
        self._seen_to = 0       # the log is looked through up to here ...
        self._epoch = 0         # ... in this epoch

    def at(self, now_ms: int) -> int:
        """The stamp for a batch made now."""
        return self.stamp_ms + now_ms - self._came_ms

    def has_seen(self, log: RaftLog) -> bool:
        """Whether `follow` has nothing new to look at."""
        return log.last_index == self._seen_to and log.epoch == self._epoch

    def stamped(self, index: int, stamp_ms: int, now_ms: int) -> None:
        """This node has just appended a batch with that stamp, and had seen all before it."""
        self.stamp_ms, self._came_ms, self._seen_to = stamp_ms, now_ms, index

    def follow(self, now_ms: int, applied_time_ms: int) -> None:
        """Look at what the log got since the last call. `applied_time_ms` is the machine's time:
        a stamp of this log too, though its entry may be in the file only."""
        log = self._log
        if applied_time_ms > self.stamp_ms:
            self.stamp_ms, self._came_ms = applied_time_ms, now_ms
        if log.epoch == self._epoch and log.last_index == self._seen_to:
            return
        replaced = log.epoch != self._epoch
        index = log.last_index
        lowest = max(log.base_index, 0 if replaced else self._seen_to) + 1
        self._epoch, self._seen_to = log.epoch, log.last_index
        while index >= lowest:
            # Soon after a start, the last batch may be neither in memory nor applied.
            try:
                entry = log.entry(index) if index >= log.memory_from else next(
                    iter(self._store.read_entries(index, 1, index)), None)
            except BAD_FILE_ERRORS:
                if index > log.applied_index:
                    raise
                break       # the machine has the stamp
            if entry is not None and entry.kind == EntryKind.BATCH:
                self.stamp_ms = stamp_of(entry)
                self._came_ms = now_ms
                return
            index -= 1
        if replaced:
            self.stamp_ms, self._came_ms = applied_time_ms, now_ms
