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
    executor: Executor,
    pairs: SortedSet,
    prefix: bytes,
    after: Cursor,
    limit: int,
    encode_row: EncodeRow,
) -> Prepared:
    """Check the limit of a listing command, and return the action that lists one page.

    The page has up to `limit` of the pairs that follow `after` and whose first name starts with
    `prefix`. `encode_row` returns a pair's row, or b"" to skip the pair. The result is a refusal,
    or (OK, (function, name, argument)), with which the executor calls the function later.
    """
    if not 1 <= limit <= pages.ROWS_MAX:
        return LIMIT, b"limit: 1 to %d" % pages.ROWS_MAX

    def perform(*_: object) -> Result:
        """Return the page, or REPLY_FULL if it does not fit into the reply."""
        if not executor.listings:  # a request may make only a limited number of listings
            return REPLY_FULL, b""
        executor.listings -= 1
        rows: list[bytes] = []
        room = executor.room - pages.HEAD_BYTES  # the bytes that are left for rows
        has_more = False
        start = max(after, (prefix, b""))  # skip the pairs that sort before the prefix
        for pair in pairs.after(start):
            if not pair[0].startswith(prefix):
                break
            row = encode_row(pair)
            if row:
                has_more = len(rows) == limit or len(row) > room
                if has_more:
                    break
                room -= len(row)
                rows.append(row)
        if room < 0 or (has_more and not rows):  # not even the head, or the first row, fits
            return executor.no_room()
        executor.room = room
        return OK, pages.encode_page(has_more, rows)

    return OK, (perform, prefix, None)
