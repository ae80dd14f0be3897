"""Finds the queues that use the most memory, disk space and deduplication ids, during the scan of
all queues for a STATISTICS request.

The sizes are estimates from counters that each queue has anyway, so the work per queue does not
grow with its messages.
"""

from heapq import nlargest
from operator import itemgetter

from raftnet.config import PagingConfig
from raftnet.machine.contents.queue import Queue
from raftnet.wire.largest import (
    DEDUP_ID_BYTES,
    LARGEST,
    LARGEST_COLUMNS,
    LARGEST_NAMED,
    MESSAGE_BYTES,
)
from raftnet.wire.statistics import Table

# The bytes in memory and on disk for any message, more for one that is not plain, and for a
# deduplication id.
_MEMORY_PER_MESSAGE = MESSAGE_BYTES
_MEMORY_PER_SPECIAL = 350
_MEMORY_PER_DEDUP_ID = DEDUP_ID_BYTES
_DISK_PER_MESSAGE = 12
_DISK_PER_SPECIAL = 90
_DISK_PER_DEDUP_ID = 40
_PAGED_BYTES_MIN = PagingConfig().body_bytes_min  # bodies of this size are moved to page files
_RANKED_COLUMN_COUNT = 3  # queues are ranked by each of the first three LARGEST_COLUMNS


def _row(name: bytes, queue: Queue) -> tuple[int, int, int, int, bytes]:
    """Return a queue's memory bytes, disk bytes, deduplication ids, messages and name."""
    messages = queue.held()  # in any state
    body_bytes = queue.size_bytes + queue.away_bytes  # of the ready messages, and of all others
    special_count = 0  # messages with attributes, such as a delay or a group, need more space
    if queue.by_id is not None:  # the index of such messages
        special_count = queue.by_id.size
    dedup_ids = 0
    if queue.dedup is not None:
        dedup_ids = len(queue.dedup)
    memory = (
        _MEMORY_PER_MESSAGE * messages
        + _MEMORY_PER_SPECIAL * special_count
        + _MEMORY_PER_DEDUP_ID * dedup_ids
    )
    if body_bytes < _PAGED_BYTES_MIN * messages:  # the average body is too small to go to disk
        memory += body_bytes
    disk = (
        body_bytes
        + _DISK_PER_MESSAGE * messages
        + _DISK_PER_SPECIAL * special_count
        + _DISK_PER_DEDUP_ID * dedup_ids
    )
    return memory, disk, dedup_ids, messages, name


class LargestQueues:
    """The largest queues of one scan."""

    def __init__(self) -> None:
        self._rows: list[tuple[int, int, int, int, bytes]] = []

    def add(self, queues: list[tuple[bytes, Queue]]) -> None:
        """Compare these queues with the largest so far, and keep LARGEST_NAMED queues per column.

        The ranked columns are memory, disk space and deduplication ids.
        """
        rows = self._rows + [_row(name, queue) for name, queue in queues]
        self._rows = []
        for column in range(_RANKED_COLUMN_COUNT):
            for row in nlargest(LARGEST_NAMED, rows, key=itemgetter(column)):
                if row[column] and row not in self._rows:
                    self._rows.append(row)

    def table(self) -> Table:
        """Return the table for the reply, after all queues were added."""
        # The last field of a row is the queue's name.
        return Table(LARGEST, LARGEST_COLUMNS, [(row[-1], row[:-1]) for row in self._rows])
