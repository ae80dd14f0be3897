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

# Bytes for any message, more for one that is not plain, and for a deduplication id.
_MEMORY_PLAIN, _MEMORY_SPECIAL, _MEMORY_ID = MESSAGE_BYTES, 350, DEDUP_ID_BYTES
_DISK_PLAIN, _DISK_SPECIAL, _DISK_ID = 12, 90, 40
_PAGED_FROM = PagingConfig().body_bytes_min
_RANKED = 3  # the first of LARGEST_COLUMNS


def _row(name: bytes, queue: Queue) -> tuple[int, int, int, int, bytes]:
    """Return the values of LARGEST_COLUMNS, and the name."""
    messages, size = queue.held(), queue.size_bytes + queue.away_bytes
    special = 0 if queue.by_id is None else queue.by_id.size
    ids = 0 if queue.dedup is None else len(queue.dedup)
    in_memory = size if size < _PAGED_FROM * messages else 0
    return (
        in_memory + _MEMORY_PLAIN * messages + _MEMORY_SPECIAL * special + _MEMORY_ID * ids,
        size + _DISK_PLAIN * messages + _DISK_SPECIAL * special + _DISK_ID * ids,
        ids,
        messages,
        name,
    )


class LargestQueues:
    """The largest queues of one scan."""

    def __init__(self) -> None:
        self._rows: list[tuple[int, int, int, int, bytes]] = []

    def add(self, queues: list[tuple[bytes, Queue]]) -> None:
        """Compare these queues with the largest so far."""
        rows = self._rows + [_row(name, queue) for name, queue in queues]
        self._rows = list(
            dict.fromkeys(
                row
                for column in range(_RANKED)
                for row in nlargest(LARGEST_NAMED, rows, key=itemgetter(column))
                if row[column]
            )
        )

    def table(self) -> Table:
        """Return the table for the reply, after all queues were added."""
        return Table(LARGEST, LARGEST_COLUMNS, [(row[-1], row[:-1]) for row in self._rows])
