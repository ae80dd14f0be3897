"""The pages in which tokens, subscriptions and schedules are listed.

A page is a flag that says whether more rows follow, u32 count, and the rows. Subscriptions and
schedules are sorted by a pair of names, and their cursor is the pair after which a page starts.

Each `take` function returns a value and the offset after it.
"""

import struct
from collections.abc import Callable

from raftnet.wire import fields

Cursor = tuple[bytes, bytes]

START: Cursor = (b"", b"")
ROWS_MAX = 1_000  # the highest limit of a command that has a cursor
_HEAD = struct.Struct(">?I")  # more, count
HEAD_BYTES = _HEAD.size


def encode_pair(pair: Cursor) -> bytes:
    """Return the bytes of a pair of names, each after its length."""
    return fields.encode_text(pair[0]) + fields.encode_text(pair[1])


def take_pair(data: bytes, offset: int) -> tuple[Cursor, int]:
    """Return the two texts at `offset`, and the offset after them."""
    first, offset = fields.take_text(data, offset)
    second, offset = fields.take_text(data, offset)
    return (first, second), offset


def encode_page(more: bool, encoded_rows: list[bytes]) -> bytes:
    """Return the bytes of a page. `more` says whether further rows follow this page."""
    return _HEAD.pack(more, len(encoded_rows)) + b"".join(encoded_rows)


def decode_page[Row](
    payload: bytes, take_row: Callable[[bytes, int], tuple[Row, int]]
) -> tuple[bool, list[Row]]:
    """Return whether further rows follow this page, and the page's rows.

    `take_row(payload, offset)` returns the row at that offset, and the offset after it.
    """
    (more, count), offset = fields.take(_HEAD, payload, 0)
    rows = []
    for _ in range(count):
        row, offset = take_row(payload, offset)
        rows.append(row)
    fields.check_end(payload, offset)
    return more, rows
