"""SIZES, PACK, PARCEL, CHUNK and DROP: the commands that move slots (protocol.md, Moves).

A *slot* is one of the 1,024 groups of names that shards own. In a move, PACK turns slots into a
*parcel* at the source shard. The parcel is read with PARCEL and sent to the target with CHUNK, one
*chunk* at a time, and then removed from the source with DROP. A *label* identifies the parcel, and
its *entry* is the index of the PACK in the source's log. Two queues are *linked* by a subscription
or a dead-letter setting, and can only move together.

SIZES helps to plan a move. It returns each slot's *load*, the space that moving it takes, and the
shard's *room*, the memory and disk space that are free for a move.

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

A set of slots is an integer in which bit n stands for slot n.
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

INSTALLED = 0xFFFF_FFFF  # the result of a CHUNK once the target has installed the whole parcel
# Bytes that are added to the size of each key. PACK needs this memory, but it is not in the parcel.
KEY_PADDING = 50

_PACK = Struct(">BHQ")  # target, count, limit
_PACKED = Struct(">QH")  # size, obstacles
_OBSTACLE = Struct(">BQ")  # reason, size
_ROOM = Struct(">QQQ")
_TOTALS = Struct(">5I")
_SLOT = Struct(">HHQQ")  # slot, group, size, objects
_U16 = Struct(">H")
_U32 = Struct(">I")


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
    size: int  # the parcel's size in bytes
    obstacles: list[Obstacle]


class Totals(NamedTuple):
    """Counts of the items of which a shard may hold only a limited number."""

    keys: int = 0
    settings: int = 0
    dedup_ids: int = 0
    schedules: int = 0
    subscriptions: int = 0


class Load(NamedTuple):
    """The size of some queues and keys, from which the cost of moving them is computed.

    `size` is an upper bound of their bytes in a parcel. `objects` is the memory that they need
    besides their data, in bytes. `totals` counts their keys, schedules and other limited items.
    """

    size: int = 0
    objects: int = 0
    totals: Totals = Totals()

    @property
    def data_size(self) -> int:
        """The amount of data. The `shards` commands limit it for each move with --max-size.

        `size` overstates it by KEY_PADDING bytes for each key, which PACK needs as working memory.
        """
        return self.size - KEY_PADDING * self.totals.keys

    def plus(self, other: Load) -> Load:
        """Return the sum of both loads."""
        return Load(
            self.size + other.size,
            self.objects + other.objects,
            Totals._make(map(add, self.totals, other.totals)),
        )


class SlotLoad(NamedTuple):
    """The load of a slot that is not empty, or is linked with another."""

    slot: int
    group: int  # the lowest of the slots that can only move together with it
    load: Load
    name: bytes  # the name of its largest item
    old_lease: bytes  # a queue with a lease from before the cluster was sharded, or empty


class Room(NamedTuple):
    """The bytes that are available for a move on every voter of a shard."""

    parcel: int = 0  # the largest parcel that every voter can make
    memory: int = 0  # the memory that is left below the warning level
    disk: int = 0  # the largest parcel that leaves every disk below the warning level


class Sizes(NamedTuple):
    """The result of SIZES."""

    room: Room
    left: Totals  # how many more items of each kind the shard may hold
    slots: list[SlotLoad]


def _encode_set(slots: int) -> bytes:
    """Return a set of slots as a count and the slots' numbers, each a u16."""
    numbers = [slots.bit_count(), *slots_in(slots)]
    return b"".join(map(_U16.pack, numbers))


def _take_set(data: bytes, offset: int) -> tuple[int, int]:
    """Return the set of slots that is listed at `offset`, and the offset after the list."""
    (count,), start = fields.take(_U16, data, offset)
    end = start + count * _U16.size
    if count > SLOTS or end > len(data):
        raise MalformedError("a list of slots is too long, or cut short")
    slots = [slot for (slot,) in _U16.iter_unpack(data[start:end])]
    if any(slot >= SLOTS for slot in slots):
        raise MalformedError(f"a slot is a number from 0 to {SLOTS - 1}")
    return set_of(slots), end


def encode_sizes(slots: int) -> bytes:
    """Return a SIZES command for a set of slots. A shard ignores the slots of other shards."""
    bits = slots.to_bytes(SET_BYTES).lstrip(b"\0")
    return fields.encode_command(Operation.SIZES, fields.encode_text(bits))


def decode_sizes(command: bytes) -> int:
    """Return the set of slots that a SIZES asks about."""
    mask_bytes, offset = fields.take_text(command, 1)  # a length, and that many bytes
    fields.check_end(command, offset)
    if len(mask_bytes) > SET_BYTES:  # it has bits for slots that do not exist
        raise MalformedError(f"a slot is a number from 0 to {SLOTS - 1}")
    return int.from_bytes(mask_bytes)


def encode_sizes_result(sizes: Sizes) -> bytes:
    """Return the result of a SIZES: the shard's room, `left`, and the load of each slot.

    `left` is how many more keys, schedules and other limited items the shard may hold.
    """
    parts = [_ROOM.pack(*sizes.room), _TOTALS.pack(*sizes.left), _U16.pack(len(sizes.slots))]
    for slot, lowest_linked_slot, load, largest_name, blocking_queue in sizes.slots:
        parts += (
            _SLOT.pack(slot, lowest_linked_slot, load.size, load.objects),
            _TOTALS.pack(*load.totals),
            fields.encode_text(largest_name),  # the name of the slot's largest queue or key
            fields.encode_text(blocking_queue),  # it has a lease from before sharding; or empty
        )
    return b"".join(parts)


def with_room(payload: bytes, room: Room) -> bytes:
    """Return the encoded result of a SIZES with its first field, the room, replaced.

    The state machine does not know the free memory and disk space, so the node fills them in.
    """
    return _ROOM.pack(*room) + payload[_ROOM.size :]


def decode_sizes_result(payload: bytes) -> Sizes:
    """Return the result of a SIZES."""
    room, offset = fields.take(_ROOM, payload, 0)
    # Totals are counts of keys, schedules and other items of which a shard holds a limited number.
    left, offset = fields.take(_TOTALS, payload, offset)  # how many more the shard may hold
    (count,), offset = fields.take(_U16, payload, offset)
    slots = []
    for _ in range(count):
        (slot, lowest_linked_slot, size, memory_bytes), offset = fields.take(_SLOT, payload, offset)
        totals, offset = fields.take(_TOTALS, payload, offset)
        largest_name, offset = fields.take_text(payload, offset)  # of the slot's queues and keys
        # A queue blocks the move if it has a lease from before the cluster was sharded.
        blocking_queue, offset = fields.take_text(payload, offset)
        load = Load(size, memory_bytes, Totals(*totals))
        slots.append(SlotLoad(slot, lowest_linked_slot, load, largest_name, blocking_queue))
    fields.check_end(payload, offset)
    return Sizes(Room(*room), Totals(*left), slots)


def encode_pack(slots: int, target: int, count: int, limit: int) -> bytes:
    """Return a PACK command, which turns a set of slots into a parcel for the shard `target`.

    Slots of other shards are ignored. If `count` is 0, the command packs all of the slots or none.
    Otherwise it packs up to `count` of them. `limit` is the parcel's maximum estimated size.
    """
    return fields.encode_command(
        Operation.PACK, _encode_set(slots), _PACK.pack(target, count, limit)
    )


def decode_pack(command: bytes) -> tuple[int, int, int, int]:
    """Return the set of slots, the target, the count and the limit of a PACK."""
    slots, offset = _take_set(command, 1)
    target, count, limit = fields.take_rest(_PACK, command, offset)
    return slots, target, count, limit


def limited(commands: bytes, limit: int) -> bytes:
    """If a request's `commands` are a single PACK, lower its size limit to at most `limit`.

    Return any other commands unchanged. A PACK among several commands needs no limit, because it
    is refused anyway.
    """
    # A command begins with its length (4 bytes) and operation. A PACK ends in its limit (8 bytes).
    is_single_command = int.from_bytes(commands[:4]) == len(commands) - 4
    if not is_single_command or commands[4] != Operation.PACK:
        return commands
    requested_limit = int.from_bytes(commands[-8:])
    return commands[:-8] + min(requested_limit, limit).to_bytes(8)


def encode_packed(packed: Packed) -> bytes:
    """Return the result of a PACK: the packed slots, their size, and why others were left out."""
    parts = [_encode_set(packed.slots), _PACKED.pack(packed.size, len(packed.obstacles))]
    # `name` is a queue or key in the slot that was left out. `linked_queue` is set only if a link
    # is the reason, and `estimated_bytes` only if the size is.
    for reason, name, linked_queue, estimated_bytes in packed.obstacles:
        parts += (
            _OBSTACLE.pack(reason, estimated_bytes),
            fields.encode_text(name),
            fields.encode_text(linked_queue),
        )
    return b"".join(parts)


def decode_packed(payload: bytes) -> Packed:
    """Return the result of a PACK: the packed slots, their size, and why others were left out."""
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
    """Return a PARCEL command, which reads chunk `number` of the parcel that `entry` identifies.

    The reply has the status EMPTY if there is no such chunk.
    """
    return fields.encode_command(Operation.PARCEL, entry.to_bytes(8), _U32.pack(number))


def decode_parcel(command: bytes) -> tuple[int, int]:
    """Return the arguments of a PARCEL: the parcel's entry, and the number of the chunk."""
    entry = int.from_bytes(command[1:9])  # the u64 after the operation
    (number,) = fields.take_rest(_U32, command, 9)
    return entry, number


def encode_chunk(label: Label, number: int, data: bytes) -> bytes:
    """Return a CHUNK command, which gives chunk `number` of a parcel to the target shard.

    The target answers with the number of the chunk to send next, or with INSTALLED if it has all.
    """
    return fields.encode_command(Operation.CHUNK, encode_label(label), _U32.pack(number), data)


def decode_chunk(command: bytes) -> tuple[Label, int, bytes]:
    """Return the parcel's label, the chunk's number and the data in a CHUNK."""
    label, offset = take_label(command, 1)
    (number,), offset = fields.take(_U32, command, offset)
    size = len(command) - offset
    expected_size = min(CHUNK_BYTES, label.size - number * CHUNK_BYTES)  # the last may be shorter
    if size <= 0 or size != expected_size:
        raise MalformedError("CHUNK: the size does not match the label")
    return label, number, command[offset:]


def encode_chunk_result(number: int) -> bytes:
    """Return the result of a CHUNK. `number` is the chunk to send next, or INSTALLED."""
    return _U32.pack(number)


def decode_chunk_result(payload: bytes) -> int:
    """Return the number of the chunk to send next, or INSTALLED if the target has all chunks."""
    return fields.take_rest(_U32, payload, 0)[0]


def encode_drop(label: Label) -> bytes:
    """Return a DROP command. The reply has the status EMPTY if there is no such parcel."""
    return fields.encode_command(Operation.DROP, encode_label(label))


def decode_drop(command: bytes) -> Label:
    """Return the label of the parcel that a DROP removes."""
    label, offset = take_label(command, 1)
    fields.check_end(command, offset)
    return label
