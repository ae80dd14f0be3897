"""What the items of a snapshot's sections are put together from: names, numbers, and columns of
numbers with values (files.md, State in a snapshot).

Rules: what is taken from bytes is compared with the bytes that are there; else it is a
MalformedError. Each `take_` gives what it found, and the offset behind it.
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import lt

from raftnet.config import KIB
from raftnet.errors import MalformedError
from raftnet.machine.paging.page import SHARED_BYTES_MIN, PagedBody
from raftnet.machine.snapshot.bodies import BodyReader, BodyWriter

PIECE_BYTES = 64 * KIB          # about; one large message or reply may make a piece larger
PIECE_HEAD_BYTES = 5            # section and number of items (pieces.py)

_U32 = struct.Struct(">I")
_COLUMN_ROW_BYTES = 12                      # number and length of each value


def columns(head: bytes, numbers: Iterable[int], values: Iterable[bytes],
            bodies: BodyWriter | None = None) -> Iterator[bytes]:
    """Yield at least one item. Each begins with `head` and holds as many numbers and values as fit
    into a piece, so two never fit into one. Pass `bodies` if the values are messages."""
    room = PIECE_BYTES - PIECE_HEAD_BYTES - len(head) - _U32.size
    numbers = iter(numbers)
    run: list[bytes] = []
    lengths: list[int] = []
    size = 0
    for value in values:
        if type(value) is PagedBody or (length := len(value)) >= SHARED_BYTES_MIN and bodies:
            length, value = bodies.encode(value)
        size += _COLUMN_ROW_BYTES + len(value)
        if size > room and run:
            yield column(head, list(islice(numbers, len(run))), run, lengths)
            run, lengths, size = [], [], _COLUMN_ROW_BYTES + len(value)
        run.append(value)
        lengths.append(length)
    yield column(head, list(numbers), run, lengths)


def column(head: bytes, numbers: list[int], values: list[bytes],
           lengths: list[int] | None = None) -> bytes:
    """Return one item of these numbers and values, and of their length fields if these differ."""
    count = len(values)
    table = struct.pack(f">I{count}Q{count}I", count, *numbers, *(lengths or map(len, values)))
    return b"".join((head, table, *values))


def take_column(piece: bytes, offset: int, bodies: BodyReader | None = None,
                queue: bytes = b"") -> tuple[tuple[int, ...], list[bytes], int]:
    """Return the numbers, the values and the offset after them. For messages, pass `bodies` and
    the name of their `queue`."""
    start = offset + _U32.size
    count = _U32.unpack_from(piece, offset)[0] if start <= len(piece) else 0
    table = start
    start += _COLUMN_ROW_BYTES * count
    if start > len(piece):
        raise MalformedError("invalid snapshot: an item is truncated")
    fields = struct.unpack_from(f">{count}Q{count}I", piece, table)
    if bodies is not None:
        return fields[:count], *bodies.take_all(piece, start, fields[count:], queue)
    values = []
    append = values.append
    for length in fields[count:]:
        stop = start + length
        append(piece[start:stop])
        start = stop
    if start > len(piece):      # then at least one of the slices was too short
        raise MalformedError("invalid snapshot: a reply is truncated")
    return fields[:count], values, start


def take(layout: struct.Struct, piece: bytes, offset: int) -> tuple:
    """The numbers of that layout, without an offset."""
    if offset + layout.size > len(piece):
        raise MalformedError("invalid snapshot: an item is truncated")
    return layout.unpack_from(piece, offset)


def take_text(piece: bytes, offset: int) -> tuple[bytes, int]:
    """0 to 255 bytes with their number before them."""
    end = offset + 1 + (piece[offset] if offset < len(piece) else 0)
    if end > len(piece):
        raise MalformedError("invalid snapshot: a text is truncated")
    return piece[offset + 1:end], end


def take_counted(piece: bytes, offset: int) -> tuple[bytes, int]:
    """Bytes with their number (u32) before them."""
    (length,) = take(_U32, piece, offset)
    start = offset + _U32.size
    end = start + length
    if end > len(piece):
        raise MalformedError("invalid snapshot: a message or a value is truncated")
    return piece[start:end], end


def name_item(name: bytes) -> bytes:
    """1 to 255 bytes, or none for a text, with their number before them."""
    return bytes((len(name),)) + name


def take_name(piece: bytes, offset: int) -> tuple[bytes, int]:
    """The name of a queue, or a key."""
    end = offset + 1 + (piece[offset] if offset < len(piece) else 0)
    if not offset + 1 < end <= len(piece):
        raise MalformedError("invalid snapshot: a name is truncated or empty")
    return piece[offset + 1:end], end


def ascending(numbers: tuple[int, ...]) -> bool:
    """Each is above the one before it."""
    return all(map(lt, numbers, numbers[1:]))
