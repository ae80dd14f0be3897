"""The map of a sharded store, and the commands SHARDS, MAP and TAKE_OVER (protocol.md, Shards).

As in commands.py, an encoder returns a command with its length and a decoder takes it without.
Decoders raise MalformedError. A set of slots is an integer with one bit for each slot.
"""

from collections.abc import Iterable
from itertools import groupby
from struct import Struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields
from raftnet.wire.address import check_address
from raftnet.wire.operations import Operation
from raftnet.wire.requests import pack_string, unpack_strings
from raftnet.wire.slots import FIRST_SHARD, SLOTS

SHARDS_MAX = 255
CHUNK_BYTES = 512 * 1024
ALL_SLOTS = (1 << SLOTS) - 1
SET_BYTES = SLOTS // 8
EPOCH_MAX = 0xFFFF_FFFF
LOST_ID = b"\xff" * 16  # listed as the cluster id of a shard that was given up

_MAP = Struct(">16sQB")  # store id, version, shards
_SHARD = Struct(">16sB")  # cluster id, is removed
_RUN = Struct(">HBI")  # so many slots in a row have this owner and epoch
_LABEL = Struct(">16sBBQQQI")  # store id, source, target, entry, time, size, checksum
_ROW = Struct(">HI")  # slot, epoch
_VIEW = Struct(">QBQI")  # time, number, since, token serial
_TAKE_OVER = Struct(">QQ")  # counter, entry
_U8, _U16, _U64 = Struct(">B"), Struct(">H"), Struct(">Q")


def set_of(slots: Iterable[int]) -> int:
    """Return the set of these slots."""
    return sum(1 << slot for slot in set(slots))


def slots_in(slots: int) -> list[int]:
    """Return the slots of a set, in ascending order."""
    return [slot for slot in range(SLOTS) if slots >> slot & 1]


class Shard(NamedTuple):
    """One cluster of a store. A removed shard stays in the list, so its number is never reused."""

    cluster_id: bytes
    addresses: tuple[str, ...]
    is_removed: bool = False

    @property
    def is_lost(self) -> bool:
        """Whether it was given up. Clients of earlier releases see only that it is removed."""
        return self.is_removed and self.cluster_id == LOST_ID


class ShardMap(NamedTuple):
    """The shards of a store, and the owner of each slot. The default is an unsharded cluster's."""

    store_id: bytes = bytes(16)  # the cluster id that shard 1 had when it became a shard
    version: int = 0  # of `shards`; the shard `first` has the master copy
    shards: tuple[Shard, ...] = ()  # shard 1 comes first
    owners: bytes = b"\1" * SLOTS
    epochs: tuple[int, ...] = (0,) * SLOTS

    @property
    def lost(self) -> set[int]:
        """The numbers of the shards that were given up."""
        return {number for number, shard in enumerate(self.shards, 1) if shard.is_lost}

    @property
    def first(self) -> int:
        """The shard with the master copy of the list and the tokens: shard 1, or if that is lost,
        the lowest one that is not removed."""
        if not self.shards or not self.shards[0].is_lost:
            return 1
        return next(
            (number for number, shard in enumerate(self.shards, 1) if not shard.is_removed), 1
        )

    def owner_of(self, slot: int) -> int:
        """Return the number of the shard that owns a real slot or FIRST_SHARD."""
        return self.first if slot == FIRST_SHARD else self.owners[slot]

    def slots_of(self, number: int) -> int:
        """Return the set of slots whose rows name this shard."""
        return sum(1 << slot for slot, owner in enumerate(self.owners) if owner == number)

    def in_use(self) -> list[int]:
        """Return the numbers of the shards that are not removed, or still have slots."""
        return [
            number
            for number, shard in enumerate(self.shards, 1)
            if not shard.is_removed or number in self.owners
        ]

    def with_rows(self, rows: Iterable[tuple[int, int, int]]) -> "ShardMap":
        """Return the map with these rows of (slot, owner, epoch) in the place of its own."""
        owners, epochs = bytearray(self.owners), list(self.epochs)
        for slot, owner, epoch in rows:
            owners[slot], epochs[slot] = owner, epoch
        return self._replace(owners=bytes(owners), epochs=tuple(epochs))

    def merged(self, other: "ShardMap", receiver: int = 0) -> "ShardMap":
        """Return the newer list of shards, and the newer row for each slot. The shard `receiver`
        neither gains nor loses a slot: only a move changes what it owns."""
        newer = other if other.version > self.version else self
        return self._replace(version=newer.version, shards=newer.shards).with_rows(
            (slot, owner, epoch)
            for slot, (owner, epoch) in enumerate(zip(other.owners, other.epochs, strict=True))
            if epoch > self.epochs[slot]
            and owner <= len(newer.shards)
            and receiver not in (owner, self.owners[slot])
        )

    def learned(self, view: "View") -> "ShardMap":
        """Return a client's map after it has read this view. A lost shard may still be running, so
        its view is ignored, and the news of a loss replaces all rows that may have come from it."""
        lost = self.lost
        if view.number in lost:
            return self
        return view.map if view.map.lost > lost else self.merged(view.map)


class Label(NamedTuple):
    """The description of a parcel. No two parcels have the same one."""

    store_id: bytes
    source: int
    target: int
    entry: int  # the index of the PACK in the source's log
    packed_ms: int  # the source's replicated time then
    size: int
    checksum: int  # CRC-32 of the parcel
    rows: tuple[tuple[int, int], ...]  # (slot, its new epoch), in ascending order

    @property
    def chunks(self) -> int:
        """The number of chunks."""
        return -(-self.size // CHUNK_BYTES)

    @property
    def slots(self) -> int:
        """The set of the parcel's slots."""
        return set_of(slot for slot, _ in self.rows)


class View(NamedTuple):
    """The result of SHARDS: what one cluster knows about its store."""

    now_ms: int
    number: int  # 0: the cluster is not a shard
    since_ms: int  # when it became one
    token_serial: int
    is_restored: bool  # from a backup; it serves nothing until a MAP resumes it
    is_empty: bool  # it holds no queues, keys or schedules
    map: ShardMap
    parcel: Label | None

    def owns(self, slot: int) -> bool:
        """Return whether the cluster serves a real slot or FIRST_SHARD."""
        return self.map.owner_of(slot) == self.number and not self.is_restored


# --- the parts of commands and results


def encode_map(shard_map: ShardMap) -> bytes:
    """Return the bytes of a map."""
    parts = [_MAP.pack(shard_map.store_id, shard_map.version, len(shard_map.shards))]
    for shard in shard_map.shards:
        parts += (
            _SHARD.pack(shard.cluster_id, shard.is_removed),
            len(shard.addresses).to_bytes(2),
            *map(pack_string, shard.addresses),
        )
    runs = [
        _RUN.pack(len(list(same)), *row)
        for row, same in groupby(zip(shard_map.owners, shard_map.epochs, strict=True))
    ]
    return b"".join((*parts, _U16.pack(len(runs)), *runs))


def take_map(data: bytes, offset: int) -> tuple[ShardMap, int]:
    """Return the map at `offset`, and the offset after it."""
    (store_id, version, count), offset = fields.take(_MAP, data, offset)
    shards = []
    for _ in range(count):
        (cluster_id, is_removed), offset = fields.take(_SHARD, data, offset)
        addresses, offset = unpack_strings(data, offset, "a shard")
        if not addresses or is_removed > 1:
            raise MalformedError("a shard has no addresses, or an invalid flag")
        for address in addresses:
            check_address(address)
        shards.append(Shard(cluster_id, tuple(addresses), bool(is_removed)))
    runs, offset = _take_rows(_RUN, data, offset)
    if sum(run[0] for run in runs) != SLOTS or not all(
        1 <= run[1] <= max(count, 1) for run in runs
    ):
        raise MalformedError("the map does not give each slot an owner from its list of shards")
    return ShardMap(
        store_id,
        version,
        tuple(shards),
        b"".join(bytes((owner,)) * slots for slots, owner, _ in runs),
        tuple(epoch for slots, _, epoch in runs for _ in range(slots)),
    ), offset


def _take_rows(layout: Struct, data: bytes, offset: int) -> tuple[list[tuple], int]:
    """Return the rows that follow their count (u16), and the offset after them."""
    (count,), start = fields.take(_U16, data, offset)
    end = start + count * layout.size
    if count > SLOTS or end > len(data):
        raise MalformedError("a list of slots is too long, or cut short")
    return list(layout.iter_unpack(data[start:end])), end


def encode_label(label: Label) -> bytes:
    """Return the bytes of a label."""
    return _LABEL.pack(*label[:-1]) + _encode_rows(label.rows)


def _encode_rows(rows: tuple[tuple[int, int], ...]) -> bytes:
    return _U16.pack(len(rows)) + b"".join(_ROW.pack(*row) for row in rows)


def take_label(data: bytes, offset: int) -> tuple[Label, int]:
    """Return the label at `offset`, and the offset after it."""
    head, offset = fields.take(_LABEL, data, offset)
    rows, offset = _take_rows(_ROW, data, offset)
    label = Label._make((*head, tuple(rows)))
    if not (rows and _is_ascending(rows) and label.size and 0 < label.source != label.target > 0):
        raise MalformedError("the label of a parcel is invalid")
    return label, offset


def _is_ascending(rows: list[tuple]) -> bool:
    """Return whether the rows are of real slots, in order and without repeats."""
    slots = [slot for slot, _ in rows] + [SLOTS]
    return slots == sorted(set(slots))


# --- SHARDS and MAP


def encode_shards() -> bytes:
    """Return a SHARDS, which reads the cluster's View."""
    return fields.encode_command(Operation.SHARDS)


def encode_view(view: View) -> bytes:
    """Return the result of a SHARDS. Like a page of messages, it begins with the time."""
    return b"".join(
        (
            _VIEW.pack(*view[:4]),
            bytes((view.is_restored, view.is_empty)),
            encode_map(view.map),
            bytes((view.parcel is not None,)),
            encode_label(view.parcel) if view.parcel else b"",
        )
    )


def decode_view(payload: bytes) -> View:
    """Return the result of a SHARDS."""
    (now_ms, number, since_ms, serial), offset = fields.take(_VIEW, payload, 0)
    is_restored, offset = fields.take_flag(payload, offset)
    is_empty, offset = fields.take_flag(payload, offset)
    shard_map, offset = take_map(payload, offset)
    parcel, (has_parcel, offset) = None, fields.take_flag(payload, offset)
    if has_parcel:
        parcel, offset = take_label(payload, offset)
    fields.check_end(payload, offset)
    if max(number, parcel.target if parcel else 0) > len(shard_map.shards):
        raise MalformedError("a shard is not in the list of shards")
    return View(now_ms, number, since_ms, serial, is_restored, is_empty, shard_map, parcel)


def encode_map_command(number: int, shard_map: ShardMap, resumes: bool = False) -> bytes:
    """Return a MAP for the shard with this number. It makes an unsharded cluster that shard. With
    `resumes`, a restored shard takes the rows as they are, and serves again."""
    return fields.encode_command(Operation.MAP, bytes((number, resumes)), encode_map(shard_map))


def decode_map_command(command: bytes) -> tuple[int, ShardMap, bool]:
    """Return the arguments of `encode_map_command`."""
    (number,), offset = fields.take(_U8, command, 1)
    resumes, offset = fields.take_flag(command, offset)
    shard_map, offset = take_map(command, offset)
    fields.check_end(command, offset)
    if not 1 <= number <= len(shard_map.shards):
        raise MalformedError("MAP: the receiver is not in the list of shards")
    return number, shard_map, resumes


# --- TAKE_OVER


class Takeover(NamedTuple):
    """The arguments of TAKE_OVER. `seen` is the shard's map on which the decision rests."""

    counter: int  # ids, deliveries and versions continue from at least this number
    entry: int  # of the parcel that the shard takes back; 0: none
    seen: ShardMap
    rows: tuple[tuple[int, int], ...] = ()  # (slot, its new epoch), in ascending order


def encode_take_over(takeover: Takeover) -> bytes:
    """Return a TAKE_OVER. Its status is EMPTY if the map has changed, or the parcel is gone."""
    return fields.encode_command(
        Operation.TAKE_OVER,
        _TAKE_OVER.pack(*takeover[:2]),
        encode_map(takeover.seen),
        _encode_rows(takeover.rows),
    )


def decode_take_over(command: bytes) -> Takeover:
    """Return the argument of `encode_take_over`."""
    (counter, entry), offset = fields.take(_TAKE_OVER, command, 1)
    seen, offset = take_map(command, offset)
    rows, offset = _take_rows(_ROW, command, offset)
    fields.check_end(command, offset)
    if not _is_ascending(rows):
        raise MalformedError("TAKE_OVER: the slots are invalid, or out of order")
    return Takeover(counter, entry, seen, tuple(rows))


def encode_take_over_result(counter: int) -> bytes:
    """Return the result of a TAKE_OVER: the highest of the shard's counters."""
    return _U64.pack(counter)


def decode_take_over_result(payload: bytes) -> int:
    """Return the result of a TAKE_OVER."""
    return fields.take_rest(_U64, payload, 0)[0]
