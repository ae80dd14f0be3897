"""PackedResults: the keys of finished jobs with small results, stored without an object for each.

A key such as `mail/jobs/42` is split into its *stem*, `mail/jobs/`, and its *id*, `42`. The stem
ends at the first "/jobs/" that a digit follows, so the keys of different stems never interleave. A
key's *record* is its *stamp* (expiry time and version) followed by its value, and a *row* is (id,
record). Stamps are big-endian, so as bytes they sort in the order of expiry.

A *block* holds all packed keys of one stem in a range of keys, which ends with the block's *bound*.
The key-value store has a sorted index of *deadlines*, (expiry time, version, key). Of each block,
only the key that expires first is in that index.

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
_LOWEST_ID = b"0"
_ABOVE_ALL_IDS = b":"  # sorts after all digits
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
    """Return the key's stem if the item can be packed, or else b"".

    It can be packed if it is the small result of a finished job, and has an expiry time.
    """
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
        # Sort the (id, record) rows by the stamp at the start of the record, and then by id.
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
        """Return (size, key) of the key that takes the most bytes together with its value."""
        row_size, id = max([(len(id) + size, id) for id, size in zip(self.ids(), self.sizes)])
        return len(self.stem) + row_size - _STAMP_BYTES, self.stem + id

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
        index = self._ids.count(b"/", 0, offset)  # one slash for each earlier id
        start = sum(self.sizes[:index])
        return _item(self._records[start : start + self.sizes[index]])

    def append(self, id: bytes, record: bytes) -> bool:
        """Add a key if it expires after all others, and return whether it was added."""
        last_record = self._records[-self.sizes[-1] :]
        expires_last = record[:_STAMP_BYTES] > last_record  # which starts with its stamp
        if expires_last:
            self._ids += id + b"/"
            self.sizes += b"%c" % len(record)  # one byte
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
        index = ids.count(b"/", 0, offset)  # one slash for each earlier id
        start = sum(sizes[:index])
        self._ids = ids[:offset] + ids[offset + len(id) + 1 :]
        self.sizes = sizes[:index] + sizes[index + 1 :]
        self._records = self._records[:start] + self._records[start + sizes[index] :]

    def remove_due(self, limit: bytes, most: int) -> list[bytes]:
        """Remove up to `most` keys in order of expiry, and return their ids.

        The first key is always removed, and each further one only if its stamp is below `limit`.
        """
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
        # Find the first (bound, block) with `bound >= key`. `(key,)` sorts before `(key, block)`.
        entry = self.blocks.first_after((key,))
        if not entry:
            return None
        block = entry[1]
        # A key that sorts before the lowest possible key of this stem is in no block.
        return block if key >= block.stem + _LOWEST_ID else None

    def get(self, key: bytes) -> Item | None:
        block = self.block_of(key)
        if block is None:
            return None
        return block.get(key[len(block.stem) :])

    def add(self, block: Block, key: bytes, item: Item) -> None:
        """Add a new key to its block, and split the block if it becomes too large."""
        id = key[len(block.stem) :]
        record = _record(item)
        # `append` accepts only a key that expires after all others of the block.
        if not block.append(id, record):
            # The key may become the first to expire in its block, so renew the block's deadline.
            self._deadlines.discard(block.deadline())
            block.insert(id, record)
            self._deadlines.add(block.deadline())
        self.size += 1
        self.data_bytes += len(key) + len(item.value)
        if len(block.sizes) > BLOCK_KEYS_MAX:  # `sizes` has one entry for each key
            rows = self._remove_block(block)
            self._add_blocks(block.stem, block.bound, rows)

    def extend(self, stem: bytes, pairs: list[tuple[bytes, Item]]) -> None:
        """Add new keys of one stem, given as (key, item) in order of key.

        The existing blocks in the range of these keys are removed, and their rows are stored in new
        blocks together with the new ones.
        """
        rows = [(key[len(stem) :], _record(item)) for key, item in pairs]
        bound = stem + _ABOVE_ALL_IDS
        first_key = pairs[0][0]
        last_key = pairs[-1][0]
        while block := self.block_of(first_key):  # usually one block at most
            rows += self._remove_block(block)
            if block.bound >= last_key:
                bound = block.bound
                break
        self._add_blocks(stem, bound, sorted(rows))

    def remove(self, key: bytes) -> None:
        block = self._begin_removal(key)
        block.remove(key[len(block.stem) :])
        self._end_removal(block)

    def expire(self, key: bytes, now_ms: int, most: int) -> list[bytes]:
        """Remove `key`, which expires first in the whole store, and return the removed keys.

        Further expired keys of the same block are removed with it, up to `most` keys in all. Keys
        must be removed in order of expiry, so this stops when a key outside the block is next.
        """
        block = self._begin_removal(key)
        limit = _STAMP.pack(now_ms, _VERSION_MAX)  # above the stamp of every expired key
        next_deadline = self._deadlines.earliest()  # of the keys outside this block
        if next_deadline:
            expires_ms, version, _ = next_deadline
            limit = min(limit, _STAMP.pack(expires_ms, version))
        ids = block.remove_due(limit, most)
        self._end_removal(block)
        return [block.stem + id for id in ids]

    def ordered(self, prefix: bytes, after: bytes) -> Iterator[tuple[bytes, Item]]:
        """Yield the keys with the prefix that follow `after`, in order and with their items."""
        start = max(prefix, after + b"\0")  # the zero byte gives the lowest key above `after`
        for _, block in self.blocks.after((start,)):
            if not (block.stem.startswith(prefix) or prefix.startswith(block.stem)):
                return  # this block and all later ones are past the prefix
            for id, record in block.rows():
                key = block.stem + id
                if key >= start:
                    if not key.startswith(prefix):
                        return
                    yield key, _item(record)

    def _count(self, block: Block, sign: int) -> None:
        """With `sign` 1, add a block's keys to the totals and its first deadline to the index. With
        -1, remove them."""
        if sign > 0:
            self._deadlines.add(block.deadline())
        else:
            self._deadlines.discard(block.deadline())
        key_count = len(block.sizes)  # `sizes` has one entry for each key
        self.size += sign * key_count
        self.data_bytes += sign * block.data_bytes

    def _begin_removal(self, key: bytes) -> Block:
        """Return the block of a packed key, ready for keys to be removed from it.

        The block is taken out of the totals and the deadline index, which would otherwise become
        wrong. Call `_end_removal` afterwards to put it back.
        """
        block = self.block_of(key)
        assert block is not None
        self._count(block, -1)
        return block

    def _end_removal(self, block: Block) -> None:
        """Put a block back into the totals and the deadline index after keys were removed from it.
        Drop it if it is empty, and merge it with the next block if it is small."""
        if not block.sizes:
            self.blocks.discard((block.bound, block))
            return
        self._count(block, 1)
        if len(block.sizes) < BLOCK_KEYS_MAX // 4:
            # The zero byte gives the lowest key above this block's range.
            next_block = self.block_of(block.bound + b"\0")
            if next_block:
                rows = self._remove_block(block) + self._remove_block(next_block)
                self._add_blocks(block.stem, next_block.bound, rows)

    def _remove_block(self, block: Block) -> list[Row]:
        """Remove a block, and return its rows."""
        self.blocks.discard((block.bound, block))
        self._count(block, -1)
        return block.rows()

    def _add_blocks(self, stem: bytes, bound: bytes, rows: list[Row]) -> None:
        """Divide rows, which are sorted by id, evenly among as few new blocks as possible. The last
        block ends at `bound`, and each other one at its own last key."""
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
