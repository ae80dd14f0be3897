"""SIZES, PACK, PARCEL, CHUNK and DROP: the commands that move slots (protocol.md, Moves).

As in commands.py, an encoder returns a command with its length and a decoder takes it without.
Decoders raise MalformedError. A set of slots is an integer with one bit for each slot.
"""

from enum import IntEnum
from operator import add
from struct import Struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields
from raftnet.wire.operations import Operation
from raftnet.wire.shards import (
    CHUNK_BYTES,
    SET_BYTES,
    Label,
    encode_label,
    set_of,
    slots_in,
    take_label,
)
from raftnet.wire.slots import SLOTS

INSTALLED = 0xFFFF_FFFF  # the result of a CHUNK, in the place of the next chunk's number
KEY_PADDING = 50  # in the size of a key: PACK needs the memory, but the parcel lacks it

_PACK = Struct(">BHQ")  # target, count, limit
_PACKED = Struct(">QH")  # size, obstacles
_OBSTACLE = Struct(">BQ")  # reason, size
_ROOM, _TOTALS = Struct(">QQQ"), Struct(">5I")
_SLOT = Struct(">HHQQ")  # slot, group, size, objects
_U16, _U32 = Struct(">H"), Struct(">I")


class Reason(IntEnum):
    """Why PACK left slots behind. Part of the protocol: never renumber."""

    PARCEL = 1  # the source still has a parcel
    OLD_LEASE = 2  # the queue has a lease from before the cluster was sharded
    LINK = 3  # the queue is linked with another, whose slot would not go along
    SIZE = 4  # the slots exceed the limit


class Obstacle(NamedTuple):
    """One reason for leaving a slot behind, and a name in that slot."""

    reason: Reason
    name: bytes = b""
    other: bytes = b""  # LINK: the other queue
    size: int = 0  # SIZE: the estimate


class Packed(NamedTuple):
    """The result of PACK."""

    slots: int  # the set that was packed; 0: nothing was changed
    size: int  # of the parcel
    obstacles: list[Obstacle]


class Totals(NamedTuple):
    """Counts of the items of which a shard may hold only a limited number."""

    keys: int = 0
    settings: int = 0
    dedup_ids: int = 0
    schedules: int = 0
    subscriptions: int = 0


class Load(NamedTuple):
    """The parcel size, memory and totals that a move of some items needs."""

    size: int = 0  # in a parcel, at most
    objects: int = 0  # bytes of memory, in addition to the data
    totals: Totals = Totals()

    @property
    def data_size(self) -> int:
        """The size without the keys' padding, which is what --max-size limits."""
        return self.size - KEY_PADDING * self.totals.keys

    def plus(self, other: "Load") -> "Load":
        """Return the load of both together."""
        return Load(
            self.size + other.size,
            self.objects + other.objects,
            Totals._make(map(add, self.totals, other.totals)),
        )


class SlotLoad(NamedTuple):
    """A slot that holds anything, or is linked."""

    slot: int
    group: int  # the lowest of the slots that can only move together with it
    load: Load
    name: bytes  # of its largest item
    old_lease: bytes  # a queue with a lease from before the cluster was sharded, or empty


class Room(NamedTuple):
    """The bytes that every voter of a shard has for a move."""

    parcel: int = 0  # the largest parcel that it can make
    memory: int = 0  # below its warning level
    disk: int = 0  # the largest parcel that leaves its disk below the warning level


class Sizes(NamedTuple):
    """The result of SIZES."""

    room: Room
    left: Totals  # how many more it may hold
    slots: list[SlotLoad]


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


def encode_sizes(slots: int) -> bytes:
    """Return a SIZES, which reads the shard's room and the loads of its own slots in the set."""
    return fields.encode_command(
        Operation.SIZES, fields.encode_text(slots.to_bytes(SET_BYTES).lstrip(b"\0"))
    )


def decode_sizes(command: bytes) -> int:
    """Return the set of slots."""
    slots, offset = fields.take_text(command, 1)
    fields.check_end(command, offset)
    if len(slots) > SET_BYTES:
        raise MalformedError(f"a slot is a number from 0 to {SLOTS - 1}")
    return int.from_bytes(slots)


def encode_sizes_result(sizes: Sizes) -> bytes:
    """Return the result of a SIZES."""
    return b"".join(
        (
            _ROOM.pack(*sizes.room),
            _TOTALS.pack(*sizes.left),
            _U16.pack(len(sizes.slots)),
            *(
                _SLOT.pack(slot, group, *load[:2])
                + _TOTALS.pack(*load.totals)
                + fields.encode_text(name)
                + fields.encode_text(old_lease)
                for slot, group, load, name, old_lease in sizes.slots
            ),
        )
    )


def with_room(payload: bytes, room: Room) -> bytes:
    """Return the result of a SIZES with this room, which is no part of the replicated state."""
    return _ROOM.pack(*room) + payload[_ROOM.size :]


def decode_sizes_result(payload: bytes) -> Sizes:
    """Return the result of a SIZES."""
    room, offset = fields.take(_ROOM, payload, 0)
    left, offset = fields.take(_TOTALS, payload, offset)
    (count,), offset = fields.take(_U16, payload, offset)
    slots = []
    for _ in range(count):
        (slot, group, size, objects), offset = fields.take(_SLOT, payload, offset)
        totals, offset = fields.take(_TOTALS, payload, offset)
        name, offset = fields.take_text(payload, offset)
        old_lease, offset = fields.take_text(payload, offset)
        slots.append(SlotLoad(slot, group, Load(size, objects, Totals(*totals)), name, old_lease))
    fields.check_end(payload, offset)
    return Sizes(Room(*room), Totals(*left), slots)


def encode_pack(slots: int, target: int, count: int, limit: int) -> bytes:
    """Return a PACK of the shard's own slots in the set: of all or none of them, or else of up to
    `count`. `limit` is the largest estimated size."""
    return fields.encode_command(
        Operation.PACK, _encode_set(slots), _PACK.pack(target, count, limit)
    )


def decode_pack(command: bytes) -> tuple[int, int, int, int]:
    """Return the arguments of `encode_pack`."""
    slots, offset = _take_set(command, 1)
    target, count, limit = fields.take_rest(_PACK, command, offset)
    return slots, target, count, limit


def limited(commands: bytes, limit: int) -> bytes:
    """Return the commands of a request. If they are a single valid PACK, the only case in which a
    PACK is executed, its limit is at most `limit` now."""
    if int.from_bytes(commands[:4]) != len(commands) - 4 or commands[4] != Operation.PACK:
        return commands
    return commands[:-8] + min(int.from_bytes(commands[-8:]), limit).to_bytes(8)


def encode_packed(packed: Packed) -> bytes:
    """Return the result of a PACK."""
    return (
        _encode_set(packed.slots)
        + _PACKED.pack(packed.size, len(packed.obstacles))
        + b"".join(
            _OBSTACLE.pack(reason, size) + fields.encode_text(name) + fields.encode_text(other)
            for reason, name, other, size in packed.obstacles
        )
    )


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
