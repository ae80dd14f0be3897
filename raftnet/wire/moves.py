"""PACK, PARCEL, CHUNK and DROP: the commands that move slots (protocol.md, Moves).

As in commands.py, an encoder returns a command with its length and a decoder takes it without.
Decoders raise MalformedError. A set of slots is an integer with one bit for each slot.
"""

from enum import IntEnum
from struct import Struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields
from raftnet.wire.operations import Operation
from raftnet.wire.shards import (
    CHUNK_BYTES,
    Label,
    encode_label,
    set_of,
    slots_in,
    take_label,
)
from raftnet.wire.slots import SLOTS

INSTALLED = 0xFFFF_FFFF     # the result of a CHUNK, in the place of the next chunk's number

_PACK = Struct(">BHQ")              # target, count, limit
_PACKED = Struct(">QH")             # size, obstacles
_OBSTACLE = Struct(">BQ")           # reason, size
_U16, _U32 = Struct(">H"), Struct(">I")


class Reason(IntEnum):
    """Why PACK left slots behind. Part of the protocol: never renumber."""

    PARCEL = 1          # the source still has a parcel
    OLD_LEASE = 2       # the queue has a lease from before the cluster was sharded
    LINK = 3            # the queue is linked with another, whose slot would not go along
    SIZE = 4            # the slots exceed the limit


class Obstacle(NamedTuple):
    """One reason for leaving a slot behind, and a name in that slot."""

    reason: Reason
    name: bytes = b""
    other: bytes = b""      # LINK: the other queue
    size: int = 0           # SIZE: the estimate


class Packed(NamedTuple):
    """The result of PACK."""

    slots: int              # the set that was packed; 0: nothing was changed
    size: int               # of the parcel
    obstacles: list[Obstacle]


def _encode_set(slots: int) -> bytes:
    return b"".join(map(_U16.pack, (slots.bit_count(), *slots_in(slots))))


def _take_set(data: bytes, offset: int) -> tuple[int, int]:
    (count,), start = fields.take(_U16, data, offset)
    offset = start + count * _U16.size
    if count > SLOTS or offset > len(data):
        raise MalformedError("a list of slots is too long, or cut short")
    rows = list(_U16.iter_unpack(data[start:offset]))
    if any(slot >= SLOTS for (slot,) in rows):
        raise MalformedError(f"a slot is a number from 0 to {SLOTS - 1}")
    return set_of(slot for (slot,) in rows), offset


def encode_pack(slots: int, target: int, count: int, limit: int) -> bytes:
    """Return a PACK of the shard's own slots in the set: of all or none of them, or else of up to
    `count`. `limit` is the largest estimated size."""
    return fields.encode_command(Operation.PACK, _encode_set(slots),
                                 _PACK.pack(target, count, limit))


def decode_pack(command: bytes) -> tuple[int, int, int, int]:
    """Return the arguments of `encode_pack`."""
    slots, offset = _take_set(command, 1)
    target, count, limit = fields.take_rest(_PACK, command, offset)
    return slots, target, count, limit


def encode_packed(packed: Packed) -> bytes:
    """Return the result of a PACK."""
    return _encode_set(packed.slots) + _PACKED.pack(packed.size, len(packed.obstacles)) + b"".join(
        _OBSTACLE.pack(reason, size) + fields.encode_text(name) + fields.encode_text(other)
        for reason, name, other, size in packed.obstacles)


def decode_packed(payload: bytes) -> Packed:
    """Return the result of a PACK."""
    slots, offset = _take_set(payload, 0)
    (size, count), offset = fields.take(_PACKED, payload, offset)
    obstacles = []
    for _ in range(count):
        (reason, estimate), offset = fields.take(_OBSTACLE, payload, offset)
        name, offset = fields.take_text(payload, offset)
        other, offset = fields.take_text(payload, offset)
        if not min(Reason) <= reason <= max(Reason):
            raise MalformedError(f"PACK: unknown reason {reason}")
        obstacles.append(Obstacle(Reason(reason), name, other, estimate))
    fields.check_end(payload, offset)
    return Packed(slots, size, obstacles)


def encode_parcel(entry: int, number: int) -> bytes:
    """Return a PARCEL, which reads one chunk of the parcel whose label has this entry. Its status
    is EMPTY if there is no such chunk."""
    return fields.encode_command(Operation.PARCEL, entry.to_bytes(8), _U32.pack(number))


def decode_parcel(command: bytes) -> tuple[int, int]:
    """Return the arguments of `encode_parcel`."""
    return int.from_bytes(command[1:9]), fields.take_rest(_U32, command, 9)[0]


def encode_chunk(label: Label, number: int, data: bytes) -> bytes:
    """Return a CHUNK. Its result is the number of the chunk to send next, or INSTALLED."""
    return fields.encode_command(Operation.CHUNK, encode_label(label), _U32.pack(number), data)


def decode_chunk(command: bytes) -> tuple[Label, int, bytes]:
    """Return the arguments of `encode_chunk`."""
    label, offset = take_label(command, 1)
    (number,), offset = fields.take(_U32, command, offset)
    if not 0 < len(command) - offset == min(CHUNK_BYTES, label.size - number * CHUNK_BYTES):
        raise MalformedError("CHUNK: the size does not match the label")
    return label, number, command[offset:]


def encode_chunk_result(number: int) -> bytes:
    """Return the result of a CHUNK."""
    return _U32.pack(number)


def decode_chunk_result(payload: bytes) -> int:
    """Return the result of a CHUNK."""
    return fields.take_rest(_U32, payload, 0)[0]


def encode_drop(label: Label) -> bytes:
    """Return a DROP. Its status is EMPTY if the shard has no parcel with this label."""
    return fields.encode_command(Operation.DROP, encode_label(label))


def decode_drop(command: bytes) -> Label:
    """Return the label."""
    label, offset = take_label(command, 1)
    fields.check_end(command, offset)
    return label
