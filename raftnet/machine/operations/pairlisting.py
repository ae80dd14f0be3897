"""One page of a listing that is sorted by pairs of names: subscriptions or schedules."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.operations.handlers import LIMIT, OK, REPLY_FULL, Prepared, Result
from raftnet.wire import pages
from raftnet.wire.pages import Cursor

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

EncodeRow = Callable[[Cursor], bytes]  # returns b"" for a pair that is not listed


def prepare_page(
    executor: "Executor",
    pairs: SortedSet,
    prefix: bytes,
    after: Cursor,
    limit: int,
    encode_row: EncodeRow,
) -> Prepared:
    """Check a command that lists the pairs after `after` whose first name has the prefix."""
    if not 1 <= limit <= pages.ROWS_MAX:
        return LIMIT, b"limit: 1 to %d" % pages.ROWS_MAX

    def perform(*_: object) -> Result:
        if not executor.listings:
            return REPLY_FULL, b""
        executor.listings -= 1
        rows: list[bytes] = []
        room, more = executor.room - pages.HEAD_BYTES, False
        for pair in pairs.after(max(after, (prefix, b""))):
            if not pair[0].startswith(prefix):
                break
            if row := encode_row(pair):
                more = len(rows) == limit or len(row) > room
                if more:
                    break
                room -= len(row)
                rows.append(row)
        if room < 0 or more and not rows:
            return executor.no_room()
        executor.room = room
        return OK, pages.encode_page(more, rows)

    return OK, (perform, prefix, None)
