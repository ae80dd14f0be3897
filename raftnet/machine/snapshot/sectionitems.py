"""What the items of a snapshot's sections are put together from: names, numbers, and columns of
numbers with values (files.md, State in a snapshot).

Rules: what is taken from bytes is compared with the bytes that are there; else it is a
MalformedError. Each `take_` gives what it found, and the offset behind it.
"""

import struct
import sys
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from operator import lt

from raftnet.config import KIB
from raftnet.errors import MalformedError
from raftnet.machine.paging.page import SHARED_BYTES_MIN, Body, PagedBody
from raftnet.machine.snapshot.bodies import ROW_WEIGHT, BodyReader, BodyWriter

PIECE_BYTES = 64 * KIB          # about; one large message or reply may make a piece larger
PIECE_HEAD_BYTES = 5            # section and number of items (pieces.py)
ROWS_MAX = PIECE_BYTES // ROW_WEIGHT    # of a packed item

_U32 = struct.Struct(">I")
_COLUMN_ROW_BYTES = 12                      # number and length of each value
_PACKED = 1 << 31                           # added to the count of a packed item
_PLANES = range(8) if sys.byteorder == "big" else range(7, -1, -1)      # most significant first


def columns(head: bytes, numbers: Iterable[int], values: Iterable[bytes],
            bodies: BodyWriter | None = None) -> Iterator[bytes]:
    """Yield at least one item. Each begins with `head` and holds as many numbers and values as fit
    into a piece, so two never fit into one. Pass `bodies` if the values are messages."""
    room = PIECE_BYTES - PIECE_HEAD_BYTES - len(head) - _U32.size
    numbers = iter(numbers)
    if bodies is not None and bodies.refers:
        values = iter(values)
        while (rows := bodies.encode_rows(islice(values, ROWS_MAX), PIECE_BYTES))[0]:
            yield packed_item(head, [array("Q", list(islice(numbers, len(rows[0]))))], *rows)
        return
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


def packed_item(head: bytes, numbers: Iterable[array], references: list[int], lengths: list[int],
                data: list[bytes]) -> bytes:
    """Return one item of these columns of numbers, and of a result of `BodyWriter.encode_rows`."""
    parts = [head, _U32.pack(_PACKED + len(references))]
    for each in (*numbers, array("Q", references), array("Q", lengths)):
        whole = each.tobytes()
        planes = [whole[at::8] for at in _PLANES]
        varies = [plane != plane[:1] * len(plane) for plane in planes]
        parts.append(bytes((sum(128 >> at for at in range(8) if varies[at]),)) if each else b"")
        parts += [plane if varies[at] else plane[:1] for at, plane in enumerate(planes)]
    return b"".join(parts + data)


def take_packed(piece: bytes, offset: int, width: int, bodies: BodyReader,
                queue: bytes) -> tuple[list[array], Sequence[Body], int]:
    """Return the `width` columns of a packed item, its bodies, and the offset after it."""
    count, offset = take(_U32, piece, offset)[0] - _PACKED, offset + _U32.size
    if not 1 <= count <= ROWS_MAX:
        raise MalformedError("invalid snapshot: a packed item has too many messages, or none")
    found = []
    for _ in range(width + 1):
        numbers, offset = _take_numbers(piece, offset, count)
        found.append(numbers)
    references = found.pop().tolist()
    lengths, offset = _take_numbers(piece, offset, references.count(0))
    return found, *bodies.take_rows(piece, offset, references, lengths.tolist(), queue, found[0])


def _take_numbers(piece: bytes, offset: int, count: int) -> tuple[array, int]:
    whole = bytearray(8 * count)
    if count:
        mask, offset = int.from_bytes(piece[offset:offset + 1]), offset + 1
        for bit, at in enumerate(_PLANES):
            size = count if mask & 128 >> bit else 1
            if offset + size > len(piece):
                raise MalformedError("invalid snapshot: an item is truncated")
            whole[at::8] = piece[offset:offset + size] * (count // size)
            offset += size
    return array("Q", whole), offset


def take_column(piece: bytes, offset: int, bodies: BodyReader | None = None,
                queue: bytes = b"") -> tuple[tuple[int, ...], list[bytes], int]:
    """Return the numbers, the values and the offset after them. For messages, pass `bodies` and
    the name of their `queue`."""
    start = offset + _U32.size
    count = _U32.unpack_from(piece, offset)[0] if start <= len(piece) else 0
    if count >= _PACKED and bodies is not None:
        (numbers,), messages, offset = take_packed(piece, offset, 1, bodies, queue)
        return numbers.tolist(), messages, offset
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
