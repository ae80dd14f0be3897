"""PackedResults: the keys of finished jobs with small results, stored without an object for each.

A key is split into its *stem*, `QUEUE/jobs/`, and the digits of its *id*. The stem ends at the
first "/jobs/" that a digit follows, so the keys of different stems never interleave. A key's
*record* is its *stamp* (expiry time and version) followed by its value. A *block* holds a range of
one stem's keys, however far apart their ids are. Only its first deadline is among the store's
deadlines.

Packing is not replicated state. Nodes may pack different keys, so no result may depend on it.
"""

import re
import struct
from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate, pairwise

from raftnet.machine.containers.deadlines import Deadlines
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.wire.jobs import DONE, FAILED, RESULT_FOLDER

BLOCK_KEYS_MAX = 128
_STAMP = struct.Struct(">QQ")  # expiry and version; big-endian, so stamps sort as deadlines do
_STAMP_BYTES = _STAMP.size
_VERSION_MAX = (1 << 64) - 1
VALUE_BYTES_MAX = 255 - _STAMP_BYTES  # so that the size of a record fits into one byte
_BLOCK_BYTES = 700  # the memory of a block's own objects
_START = b"0"  # the lowest id
_END = b":"  # sorts after all digits
_FOLDER_AND_ID = re.compile(RESULT_FOLDER + b"([0-9]+)")

Row = tuple[bytes, bytes]  # an id, and its record: the stamp followed by the value


class Item:
    """A key's value, version and expiry. A put replaces the whole item."""

    __slots__ = ("expires_ms", "value", "version")

    def __init__(self, value: bytes, version: int, expires_ms: int) -> None:
        self.value = value
        self.version = version
        self.expires_ms = expires_ms  # replicated time; 0: never


def stem_of(key: bytes, item: Item) -> bytes:
    """Return the key's stem if the item can be packed, or else b""."""
    is_small_result = len(item.value) <= VALUE_BYTES_MAX and item.value.startswith((DONE, FAILED))
    if not is_small_result or not item.expires_ms:
        return b""
    match = _FOLDER_AND_ID.search(key)
    if match is None or match.end() != len(key):
        return b""
    return key[: match.start(1)]


def _record(item: Item) -> bytes:
    """Encode an item as a record: its stamp, followed by its value."""
    return _STAMP.pack(item.expires_ms, item.version) + item.value


def _item(record: bytes) -> Item:
    """Decode a record."""
    expires_ms, version = _STAMP.unpack_from(record)
    return Item(record[_STAMP_BYTES:], version, expires_ms)


class Block:
    """The keys of one stem up to the key `bound`, inclusive, in three columns of bytes.

    `_ids` has the ids as b"/12/7/30/", `sizes` has one byte with the size of each record, and
    `_records` has the records. The keys are in the order of their deadlines, so a new key is
    usually appended, and the first one expires next.
    """

    __slots__ = ("_ids", "_records", "bound", "sizes", "stem")

    def __init__(self, stem: bytes, bound: bytes, rows: list[Row]) -> None:
        self.stem = stem
        self.bound = bound
        by_stamp_and_id = sorted(rows, key=lambda row: row[1][:_STAMP_BYTES] + row[0])
        ids, records = zip(*by_stamp_and_id)
        self._ids = b"/%b/" % b"/".join(ids)
        self.sizes = bytes(map(len, records))
        self._records = b"".join(records)

    @property
    def memory_bytes(self) -> int:
        return _BLOCK_BYTES + len(self._ids) + len(self.sizes) + len(self._records)

    @property
    def data_bytes(self) -> int:
        """The total length of the keys and values."""
        count = len(self.sizes)
        id_bytes = len(self._ids) - count - 1  # without the slashes
        value_bytes = len(self._records) - count * _STAMP_BYTES
        return count * len(self.stem) + id_bytes + value_bytes

    def ids(self) -> list[bytes]:
        return self._ids[1:-1].split(b"/")

    def largest(self) -> tuple[int, bytes]:
        """Return (size, key) of the largest key. The size is that of the key and its value."""
        size, id = max([(len(id) + size, id) for id, size in zip(self.ids(), self.sizes)])
        return len(self.stem) + size - _STAMP_BYTES, self.stem + id

    def rows(self) -> list[Row]:
        """Return the rows in the order of their keys."""
        records = self._records
        offsets = accumulate(self.sizes, initial=0)
        split_records = [records[start:end] for start, end in pairwise(offsets)]
        return sorted(zip(self.ids(), split_records))

    def deadline(self) -> tuple[int, int, bytes]:
        """Return (expiry time, version, key) of the key that expires first."""
        expires_ms, version = _STAMP.unpack_from(self._records)
        first_id = self._ids[1 : self._ids.index(b"/", 1)]
        return expires_ms, version, self.stem + first_id

    def get(self, id: bytes) -> Item | None:
        """Return the item with this id, or None if the block does not have it."""
        if not id.isdigit():
            return None
        offset = self._ids.find(b"/%b/" % id)
        if offset < 0:
            return None
        index = self._ids.count(b"/", 0, offset)
        start = sum(self.sizes[:index])
        return _item(self._records[start : start + self.sizes[index]])

    def append(self, id: bytes, record: bytes) -> bool:
        """Add a key if it expires after all others, and return whether it was added."""
        last_record = self._records[-self.sizes[-1] :]
        expires_last = record[:_STAMP_BYTES] > last_record
        if expires_last:
            self._ids += id + b"/"
            self.sizes += b"%c" % len(record)
            self._records += record
        return expires_last

    def insert(self, id: bytes, record: bytes) -> None:
        """Add a key at its position in the order of stamps and ids."""
        ids = self.ids()
        records = self._records
        starts = [0, *accumulate(self.sizes)]

        def stamp_and_id(row: int) -> bytes:
            return records[starts[row] : starts[row] + _STAMP_BYTES] + ids[row]

        index = bisect_left(range(len(ids)), record[:_STAMP_BYTES] + id, key=stamp_and_id)
        ids.insert(index, id)
        self._ids = b"/%b/" % b"/".join(ids)
        self.sizes = b"%b%c%b" % (self.sizes[:index], len(record), self.sizes[index:])
        self._records = records[: starts[index]] + record + records[starts[index] :]

    def remove(self, id: bytes) -> None:
        """Remove the key with this id, which must be in the block."""
        ids = self._ids
        sizes = self.sizes
        offset = ids.index(b"/%b/" % id)
        index = ids.count(b"/", 0, offset)
        start = sum(sizes[:index])
        self._ids = ids[:offset] + ids[offset + len(id) + 1 :]
        self.sizes = sizes[:index] + sizes[index + 1 :]
        self._records = self._records[:start] + self._records[start + sizes[index] :]

    def remove_due(self, limit: bytes, most: int) -> list[bytes]:
        """Remove the first key, and the next ones with a stamp below `limit`, up to `most` keys in
        all. Returns their ids."""
        sizes = self.sizes
        records = self._records
        most = min(most, len(sizes))
        count = 1
        end = sizes[0]  # the end of the records to remove
        while count < most and records[end : end + _STAMP_BYTES] < limit:
            end += sizes[count]
            count += 1
        _, *removed_ids, remaining_ids = self._ids.split(b"/", count + 1)
        self._ids = b"/" + remaining_ids
        self.sizes = sizes[count:]
        self._records = records[end:]
        return removed_ids


class PackedResults:
    """All packed keys of the key-value store. `size` is their number, and `data_bytes` the total
    length of the keys and their values."""

    __slots__ = ("_deadlines", "blocks", "data_bytes", "size")

    def __init__(self, deadlines: Deadlines) -> None:
        self.blocks = SortedSet()  # of (bound, block); no block is empty
        self.size = self.data_bytes = 0
        self._deadlines = deadlines

    def block_of(self, key: bytes) -> Block | None:
        """Return the block whose range includes the key, or None."""
        entry = self.blocks.first_after((key,))
        if not entry:
            return None
        block = entry[1]
        return block if key >= block.stem + _START else None

    def get(self, key: bytes) -> Item | None:
        block = self.block_of(key)
        if block is None:
            return None
        return block.get(key[len(block.stem) :])

    def add(self, block: Block, key: bytes, item: Item) -> None:
        """Add a new key to its block, and split the block if it becomes too large."""
        id = key[len(block.stem) :]
        record = _record(item)
        if not block.append(id, record):
            self._deadlines.discard(block.deadline())
            block.insert(id, record)
            self._deadlines.add(block.deadline())
        self.size += 1
        self.data_bytes += len(key) + len(item.value)
        if len(block.sizes) > BLOCK_KEYS_MAX:
            self._store(block.stem, block.bound, self._take(block))

    def extend(self, stem: bytes, pairs: list[tuple[bytes, Item]]) -> None:
        """Add new keys of one stem, given in order as (key, item). The blocks that their range
        overlaps are rebuilt."""
        rows = [(key[len(stem) :], _record(item)) for key, item in pairs]
        bound = stem + _END
        first_key = pairs[0][0]
        last_key = pairs[-1][0]
        while block := self.block_of(first_key):  # usually one block at most
            rows += self._take(block)
            if block.bound >= last_key:
                bound = block.bound
                break
        self._store(stem, bound, sorted(rows))

    def remove(self, key: bytes) -> None:
        block = self._open(key)
        block.remove(key[len(block.stem) :])
        self._close(block)

    def expire(self, key: bytes, now_ms: int, most: int) -> list[bytes]:
        """Remove `key`, which has the store's first deadline, and the due keys of its block that
        expire directly after it, up to `most` in all. Returns the removed keys."""
        block = self._open(key)
        limit = _STAMP.pack(now_ms, _VERSION_MAX)
        next_deadline = self._deadlines.earliest()  # of the keys outside this block
        if next_deadline:
            expires_ms, version, _ = next_deadline
            limit = min(limit, _STAMP.pack(expires_ms, version))
        ids = block.remove_due(limit, most)
        self._close(block)
        return [block.stem + id for id in ids]

    def ordered(self, prefix: bytes, after: bytes) -> Iterator[tuple[bytes, Item]]:
        """Yield the keys with the prefix that follow `after`, in order and with their items."""
        start = max(prefix, after + b"\0")
        for _, block in self.blocks.after((start,)):
            if not (block.stem.startswith(prefix) or prefix.startswith(block.stem)):
                return
            for id, record in block.rows():
                key = block.stem + id
                if key >= start:
                    if not key.startswith(prefix):
                        return
                    yield key, _item(record)

    def _count(self, block: Block, sign: int) -> None:
        """Add a block to the totals and the deadlines, or with -1 remove it from them."""
        if sign > 0:
            self._deadlines.add(block.deadline())
        else:
            self._deadlines.discard(block.deadline())
        self.size += sign * len(block.sizes)
        self.data_bytes += sign * block.data_bytes

    def _open(self, key: bytes) -> Block:
        """Return the block of a packed key, and take it out of the totals and the deadlines so that
        keys can be removed from it. Call `_close` afterwards."""
        block = self.block_of(key)
        assert block is not None
        self._count(block, -1)
        return block

    def _close(self, block: Block) -> None:
        """Count a block again after `_open`. Drop it if it is empty, and merge it with the next
        block if it is small."""
        if not block.sizes:
            self.blocks.discard((block.bound, block))
            return
        self._count(block, 1)
        if len(block.sizes) < BLOCK_KEYS_MAX // 4:
            next_block = self.block_of(block.bound + b"\0")
            if next_block:
                rows = self._take(block) + self._take(next_block)
                self._store(block.stem, next_block.bound, rows)

    def _take(self, block: Block) -> list[Row]:
        """Remove a block, and return its rows."""
        self.blocks.discard((block.bound, block))
        self._count(block, -1)
        return block.rows()

    def _store(self, stem: bytes, bound: bytes, rows: list[Row]) -> None:
        """Divide sorted rows evenly among new blocks. The last block gets the bound."""
        block_count = (len(rows) + BLOCK_KEYS_MAX - 1) // BLOCK_KEYS_MAX
        cuts = (len(rows) * number // block_count for number in range(block_count + 1))
        for start, end in pairwise(cuts):
            if end == len(rows):
                block_bound = bound
            else:
                last_id, _ = rows[end - 1]
                block_bound = stem + last_id
            block = Block(stem, block_bound, rows[start:end])
            self.blocks.add((block.bound, block))
            self._count(block, 1)
