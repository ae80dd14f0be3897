"""The section of sharding in a snapshot: the map, the outgoing parcel, and the incoming parcels.

The *map* says which shard owns which names. A *parcel* is data that is moving between two shards.
It has a *label*, which describes it, and is divided into *chunks* of CHUNK_BYTES. The label and
each chunk are one item each. Incoming parcels are sorted by their source. An unsharded cluster has
the shard number 0, and no items.

A snapshot is a sequence of *pieces*, each with some *items* of one section. A loader's `item`
method reads one item from a piece, and `end` is called after the last one. Both raise
MalformedError if the data is invalid.
"""

from collections.abc import Iterator
from struct import Struct

from raftnet.errors import MalformedError
from raftnet.machine.machinestate import MachineState
from raftnet.machine.sharding.table import Parcel
from raftnet.wire import fields
from raftnet.wire.shards import (
    CHUNK_BYTES,
    encode_label,
    encode_map,
    take_label,
    take_map,
)

_HEAD = Struct(">BQ")  # the shard's number, and when it became a shard
_COUNT = Struct(">I")  # the number of chunks after a label


def shard_items(machine: MachineState) -> Iterator[bytes]:
    """Yield the shard's number and map, and then the label and the chunks of each parcel."""
    this_shard = machine.shards
    if not this_shard.number:
        return
    yield (
        _HEAD.pack(this_shard.number, this_shard.since_ms)
        + bytes((this_shard.is_restored,))
        + encode_map(this_shard.map)
    )
    incoming = [this_shard.incoming[source] for source in sorted(this_shard.incoming)]
    for parcel in (this_shard.parcel, *incoming):
        if parcel is not None:
            yield encode_label(parcel.label) + _COUNT.pack(len(parcel.chunks))
            yield from parcel.chunks


class ShardLoader:
    """Loads the items of `shard_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._this_shard = machine.shards
        self._snapshot_ms = machine.time_ms
        self._parcel: Parcel | None = None  # the parcel of the last label
        self._chunks_left = 0  # the number of its chunks that have yet to be loaded

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load the map, a label or a chunk, and return the offset after it."""
        if not self._this_shard.number:  # the first item, which sets the number
            return self._load_map(piece, offset)
        if self._parcel is None or not self._chunks_left:
            return self._load_label(piece, offset)
        label, chunks = self._parcel
        bytes_left = label.size - CHUNK_BYTES * len(chunks)
        end = offset + min(CHUNK_BYTES, bytes_left)
        if end > len(piece):
            raise MalformedError("invalid snapshot: a chunk of a parcel is truncated")
        chunks.append(piece[offset:end])
        self._chunks_left -= 1
        return end

    def _load_map(self, piece: bytes, offset: int) -> int:
        """Load the shard's number and map, and return the offset after them."""
        this_shard = self._this_shard
        (number, this_shard.since_ms), offset = fields.take(_HEAD, piece, offset)
        this_shard.is_restored, offset = fields.take_flag(piece, offset)
        shard_map, offset = take_map(piece, offset)
        # `since_ms` is when the cluster became a shard, which cannot be after the snapshot.
        if not 1 <= number <= len(shard_map.shards) or this_shard.since_ms > self._snapshot_ms:
            raise MalformedError("invalid snapshot: the shard's number or age is invalid")
        this_shard.set_map(number, shard_map)
        return offset

    def _load_label(self, piece: bytes, offset: int) -> int:
        """Start a parcel with the label at `offset`, and return the offset after the item."""
        this_shard = self._this_shard
        label, offset = take_label(piece, offset)
        (self._chunks_left,), offset = fields.take(_COUNT, piece, offset)
        parcel = Parcel(label, [])
        if label.source == this_shard.number:
            # The outgoing parcel comes first, and is complete.
            is_valid = (
                self._parcel is None
                and self._chunks_left == label.chunks
                and label.target <= len(this_shard.map.shards)
            )
            this_shard.parcel = parcel
        else:
            # Incoming parcels are incomplete, and sorted by their source.
            is_valid = (
                label.target == this_shard.number
                and 0 < self._chunks_left < label.chunks
                and label.source > max(this_shard.incoming, default=0)
            )
            this_shard.incoming[label.source] = parcel
        if not is_valid or label.store_id != this_shard.map.store_id:
            raise MalformedError("invalid snapshot: a parcel is invalid or out of order")
        self._parcel = parcel
        return offset

    def end(self) -> None:
        """Check that the last parcel has its chunks."""
        if self._chunks_left:
            raise MalformedError("invalid snapshot: chunks of a parcel are missing")
