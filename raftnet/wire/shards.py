"""The map of a sharded store, and the commands SHARDS, MAP and TAKE_OVER (protocol.md, Shards).

A *store* consists of several clusters, its *shards*, which are numbered from 1. Every name belongs
to one of 1,024 *slots* (slots.py). The *map* lists the shards, and has a *row* for each slot: its
owner, and its *epoch*, which each move of the slot raises. A *parcel* is the packed state of slots
that are moving to another shard (moves.py), and its *label* describes it. A shard is *lost* if an
operator has given it up, and TAKE_OVER then gives its slots to another shard. A *view* is one
shard's report, with its copy of the map.

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

A set of slots is an integer in which bit n stands for slot n.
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
LOST_ID = b"\xff" * 16  # the map lists this as the cluster id of a lost shard

_MAP = Struct(">16sQB")  # store id, version, shards
_SHARD = Struct(">16sB")  # cluster id, is removed
_RUN = Struct(">HBI")  # a run of consecutive slots: their count, owner and epoch
_LABEL = Struct(">16sBBQQQI")  # store id, source, target, entry, time, size, checksum
_ROW = Struct(">HI")  # slot, epoch
_VIEW = Struct(">QBQI")  # time, number, since, token serial
_TAKE_OVER = Struct(">QQ")  # counter, entry
_U8 = Struct(">B")
_U16 = Struct(">H")
_U64 = Struct(">Q")


def set_of(slots: Iterable[int]) -> int:
    """Return the set of these slots: an integer in which bit n stands for slot n."""
    return sum(1 << slot for slot in set(slots))


def slots_in(slots: int) -> list[int]:
    """Return the slots of a set, in ascending order."""
    return [slot for slot in range(SLOTS) if (slots >> slot) & 1]


class Shard(NamedTuple):
    """One cluster of a store. A removed shard stays in the list, so its number is never reused."""

    cluster_id: bytes
    addresses: tuple[str, ...]
    is_removed: bool = False

    @property
    def is_lost(self) -> bool:
        """Whether the shard was given up.

        The map lists such a shard as removed, with a special cluster id. So clients of earlier
        releases see it only as removed.
        """
        return self.is_removed and self.cluster_id == LOST_ID


class ShardMap(NamedTuple):
    """The shards of a store, and the owner of each slot. The default is an unsharded cluster's."""

    store_id: bytes = bytes(16)  # the cluster id that shard 1 had when it became a shard
    version: int = 0  # the version of `shards`; the shard `first` has the master copy
    shards: tuple[Shard, ...] = ()  # shard 1 comes first
    owners: bytes = b"\1" * SLOTS  # for each slot, the number of its shard
    epochs: tuple[int, ...] = (0,) * SLOTS  # for each slot, its epoch

    @property
    def lost(self) -> set[int]:
        """The numbers of the shards that were given up."""
        return {number for number, shard in enumerate(self.shards, 1) if shard.is_lost}

    @property
    def first(self) -> int:
        """The number of the shard that has the master copy of the shard list and access tokens.

        This is shard 1, unless that is lost. Then it is the lowest shard that is still in use. A
        shard that has left the store stays in the list as *removed*, and so does a lost one.
        """
        if not self.shards or not self.shards[0].is_lost:
            return 1
        for number, shard in enumerate(self.shards, 1):
            if not shard.is_removed:
                return number
        return 1

    def owner_of(self, slot: int) -> int:
        """Return the number of the shard that owns a slot.

        The pseudo-slot FIRST_SHARD stands for the data that belongs to no slot, such as tokens.
        """
        if slot == FIRST_SHARD:
            return self.first
        return self.owners[slot]

    def slots_of(self, number: int) -> int:
        """Return the set of slots that this shard owns according to the map."""
        return sum(1 << slot for slot, owner in enumerate(self.owners) if owner == number)

    def in_use(self) -> list[int]:
        """Return the numbers of the shards that are not removed, or still have slots."""
        return [
            number
            for number, shard in enumerate(self.shards, 1)
            if not shard.is_removed or number in self.owners
        ]

    def with_rows(self, rows: Iterable[tuple[int, int, int]]) -> ShardMap:
        """Return a copy of the map with these new rows, each of them (slot, owner, epoch)."""
        owners = bytearray(self.owners)
        epochs = list(self.epochs)
        for slot, owner, epoch in rows:
            owners[slot] = owner
            epochs[slot] = epoch
        return self._replace(owners=bytes(owners), epochs=tuple(epochs))

    def merged(self, other: ShardMap, receiver: int = 0) -> ShardMap:
        """Return a map with the newer of both lists of shards, and the newer row for each slot.

        `receiver` is the number of the shard whose map this is, or 0 for no shard. A shard's
        own rows change only by a move. So a row is skipped if the receiver is its old or new owner.
        """
        newer = self
        if other.version > self.version:
            newer = other
        newer_rows = []
        for slot, (owner, epoch) in enumerate(zip(other.owners, other.epochs, strict=True)):
            if epoch <= self.epochs[slot]:
                continue
            # The resulting map must not name an owner that is missing from its list of shards.
            is_owner_listed = owner <= len(newer.shards)
            if is_owner_listed and receiver not in (owner, self.owners[slot]):
                newer_rows.append((slot, owner, epoch))
        return self._replace(version=newer.version, shards=newer.shards).with_rows(newer_rows)

    def learned(self, view: View) -> ShardMap:
        """Return this map, which is a client's, updated with the map in a shard's view.

        A lost shard may still be running, so its own view is ignored. If the view reports a newly
        lost shard, any of our rows may have come from that shard. The view's map then replaces ours
        completely.
        """
        lost = self.lost
        if view.number in lost:  # the number of the shard that has sent the view
            return self
        if view.map.lost > lost:  # a proper superset
            return view.map
        return self.merged(view.map)


class Label(NamedTuple):
    """The description of a parcel. No two parcels have the same one."""

    store_id: bytes
    source: int
    target: int
    entry: int  # the index of the PACK in the source's log
    packed_ms: int  # the source's replicated time at the PACK
    size: int
    checksum: int  # CRC-32 of the parcel
    rows: tuple[tuple[int, int], ...]  # (slot, its new epoch), in ascending order

    @property
    def chunks(self) -> int:
        """The number of chunks in which the parcel is sent."""
        return (self.size + CHUNK_BYTES - 1) // CHUNK_BYTES

    @property
    def slots(self) -> int:
        """The set of the parcel's slots."""
        return set_of(slot for slot, _ in self.rows)


class View(NamedTuple):
    """The result of SHARDS: one cluster's knowledge of its store."""

    now_ms: int
    number: int  # the cluster's shard number; 0: it is not a shard
    since_ms: int  # when it became a shard
    token_serial: int  # the highest serial of a token
    is_restored: bool  # it was restored from a backup, and serves nothing until a MAP resumes it
    is_empty: bool  # it holds no queues, keys or schedules
    map: ShardMap
    parcel: Label | None  # its outgoing parcel

    def owns(self, slot: int) -> bool:
        """Return whether this shard owns and serves a slot, which may be FIRST_SHARD.

        A shard that was restored from a backup serves nothing until it is resumed.
        """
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
    # Consecutive slots with the same owner and epoch are written as one run.
    rows = zip(shard_map.owners, shard_map.epochs, strict=True)
    runs = []
    for (owner, epoch), equal_rows in groupby(rows):
        slot_count = len(list(equal_rows))
        runs.append(_RUN.pack(slot_count, owner, epoch))
    return b"".join((*parts, _U16.pack(len(runs)), *runs))


def take_map(data: bytes, offset: int) -> tuple[ShardMap, int]:
    """Return the map at `offset`, and the offset after it."""
    (store_id, version, shard_count), offset = fields.take(_MAP, data, offset)
    shards = []
    for _ in range(shard_count):
        (cluster_id, is_removed), offset = fields.take(_SHARD, data, offset)
        addresses, offset = unpack_strings(data, offset, "a shard")
        if not addresses or is_removed > 1:
            raise MalformedError("a shard has no addresses, or an invalid flag")
        for address in addresses:
            check_address(address)
        shards.append(Shard(cluster_id, tuple(addresses), bool(is_removed)))

    # A run is (slot count, owner, epoch), for consecutive slots that have the same row.
    runs, offset = _take_rows(_RUN, data, offset)
    highest_owner = max(shard_count, 1)  # an unsharded cluster lists no shards, and is owner 1
    covers_all_slots = sum(slot_count for slot_count, _, _ in runs) == SLOTS
    if not covers_all_slots or not all(1 <= owner <= highest_owner for _, owner, _ in runs):
        raise MalformedError("the map does not give each slot an owner from its list of shards")
    owners: list[int] = []
    epochs: list[int] = []
    for slot_count, owner, epoch in runs:
        owners += [owner] * slot_count
        epochs += [epoch] * slot_count
    return ShardMap(store_id, version, tuple(shards), bytes(owners), tuple(epochs)), offset


def _take_rows(layout: Struct, data: bytes, offset: int) -> tuple[list[tuple], int]:
    """Read a count (u16) and that many tuples of `layout`. Return them, and the next offset."""
    (count,), start = fields.take(_U16, data, offset)
    end = start + count * layout.size
    if count > SLOTS or end > len(data):
        raise MalformedError("a list of slots is too long, or cut short")
    return list(layout.iter_unpack(data[start:end])), end


def encode_label(label: Label) -> bytes:
    """Return the bytes of a label: its fixed fields, and then (slot, epoch) for each slot."""
    *head, rows = label
    return _LABEL.pack(*head) + _encode_rows(rows)


def _encode_rows(rows: tuple[tuple[int, int], ...]) -> bytes:
    """Return the bytes of rows of (slot, epoch), after their count."""
    return _U16.pack(len(rows)) + b"".join(_ROW.pack(*row) for row in rows)


def take_label(data: bytes, offset: int) -> tuple[Label, int]:
    """Return the label at `offset`, and the offset after it."""
    head, offset = fields.take(_LABEL, data, offset)
    rows, offset = _take_rows(_ROW, data, offset)  # (slot, epoch) for each slot of the parcel
    label = Label._make((*head, tuple(rows)))
    has_two_shards = label.source > 0 and label.target > 0 and label.source != label.target
    if not (rows and _is_ascending(rows) and label.size and has_two_shards):
        raise MalformedError("the label of a parcel is invalid")
    return label, offset


def _is_ascending(rows: list[tuple]) -> bool:
    """Return whether rows of (slot, epoch) name real slots, in order and without repeats."""
    # SLOTS is appended so that the same comparison rejects any slot that is not below it.
    slots = [slot for slot, _ in rows] + [SLOTS]
    return slots == sorted(set(slots))


# --- SHARDS and MAP


def encode_shards() -> bytes:
    """Return a SHARDS, which reads the cluster's View."""
    return fields.encode_command(Operation.SHARDS)


def encode_view(view: View) -> bytes:
    """Return the result of a SHARDS command."""
    parts = [
        # The time must come first, where `listings.with_time` updates it.
        _VIEW.pack(view.now_ms, view.number, view.since_ms, view.token_serial),
        bytes((view.is_restored, view.is_empty)),
        encode_map(view.map),
        bytes((view.parcel is not None,)),
    ]
    if view.parcel:
        parts.append(encode_label(view.parcel))
    return b"".join(parts)


def decode_view(payload: bytes) -> View:
    """Return the result of a SHARDS."""
    (now_ms, own_number, became_shard_ms, highest_token_serial), offset = fields.take(
        _VIEW, payload, 0
    )
    is_restored, offset = fields.take_flag(payload, offset)
    is_empty, offset = fields.take_flag(payload, offset)
    shard_map, offset = take_map(payload, offset)
    has_parcel, offset = fields.take_flag(payload, offset)
    parcel_label = None
    if has_parcel:
        parcel_label, offset = take_label(payload, offset)
    fields.check_end(payload, offset)
    shard_count = len(shard_map.shards)
    if own_number > shard_count or (parcel_label and parcel_label.target > shard_count):
        raise MalformedError("a shard is not in the list of shards")
    return View(
        now_ms,
        own_number,
        became_shard_ms,
        highest_token_serial,
        is_restored,
        is_empty,
        shard_map,
        parcel_label,
    )


def encode_map_command(number: int, shard_map: ShardMap, resumes: bool = False) -> bytes:
    """Return a MAP command, with which the shard `number` merges `shard_map` into its own map.

    If an unsharded cluster gets the command, it becomes that shard. `resumes` is for a shard that
    was restored from a backup: it adopts all rows unchanged, and serves requests again.
    """
    return fields.encode_command(Operation.MAP, bytes((number, resumes)), encode_map(shard_map))


def decode_map_command(command: bytes) -> tuple[int, ShardMap, bool]:
    """Return the receiver's shard number, the map and the flag `resumes` of a MAP.

    With that flag, a shard that was restored from a backup starts to serve requests again.
    """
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
    entry: int  # `Label.entry` of the parcel that the shard takes back; 0: none
    seen: ShardMap
    rows: tuple[tuple[int, int], ...] = ()  # (slot, its new epoch), in ascending order


def encode_take_over(takeover: Takeover) -> bytes:
    """Return a TAKE_OVER command, which makes a shard the owner of the slots in `takeover.rows`.

    The other fields of `takeover` are:
    - `counter`: the shard's message ids, deliveries and key versions continue from at least this.
    - `entry`: if the shard has packed a parcel for the lost shard, it takes that parcel back. This
      is the log index that identifies the parcel, or 0.
    - `seen`: the shard's map, as the sender last read it.

    The reply has the status EMPTY if the shard's map differs from `seen`, or the parcel is gone.
    """
    return fields.encode_command(
        Operation.TAKE_OVER,
        _TAKE_OVER.pack(takeover.counter, takeover.entry),
        encode_map(takeover.seen),
        _encode_rows(takeover.rows),
    )


def decode_take_over(command: bytes) -> Takeover:
    """Return the arguments of a TAKE_OVER."""
    # The receiver's message ids, deliveries and key versions continue from at least `counter`.
    # `parcel_index` is the log index of a parcel that it had packed for the lost shard, or 0.
    (counter, parcel_index), offset = fields.take(_TAKE_OVER, command, 1)
    expected_map, offset = take_map(command, offset)  # the receiver must still have this map
    rows, offset = _take_rows(_ROW, command, offset)
    fields.check_end(command, offset)
    if not _is_ascending(rows):
        raise MalformedError("TAKE_OVER: the slots are invalid, or out of order")
    return Takeover(counter, parcel_index, expected_map, tuple(rows))


def encode_take_over_result(counter: int) -> bytes:
    """Return the result of a TAKE_OVER: the shard's highest id, delivery or version counter."""
    return _U64.pack(counter)


def decode_take_over_result(payload: bytes) -> int:
    """Return the shard's highest id, delivery or version counter, from a TAKE_OVER's result."""
    return fields.take_rest(_U64, payload, 0)[0]
