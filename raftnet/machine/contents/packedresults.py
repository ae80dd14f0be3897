"""PackedResults: the keys of finished jobs with small results, stored without an object for each.

A key is split into its stem, `QUEUE/jobs/`, and the digits of its id. The stem ends at the first
"/jobs/" that a digit follows, so the keys of different stems never interleave. A block holds a
range of one stem's keys, however far apart their ids are. Only its first deadline is among the
store's deadlines.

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
_STAMP_BYTES, _VERSION_MAX = _STAMP.size, (1 << 64) - 1
VALUE_BYTES_MAX = 255 - _STAMP_BYTES
_BLOCK_BYTES = 700  # of a block's own objects
_START = b"0"  # the lowest id
_END = b":"  # follows all digits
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
    found = _FOLDER_AND_ID.search(key)
    if found is None or found.end() != len(key):
        return b""
    return key[: found.start(1)]


def _record(item: Item) -> bytes:
    return _STAMP.pack(item.expires_ms, item.version) + item.value


def _item(record: bytes) -> Item:
    expires_ms, version = _STAMP.unpack_from(record)
    return Item(record[_STAMP_BYTES:], version, expires_ms)


class Block:
    """Keys up to `bound`, in three columns. They are in the order of their deadlines, so a new key
    is usually appended, and the first one expires next."""

    __slots__ = ("_ids", "_records", "bound", "sizes", "stem")

    def __init__(self, stem: bytes, bound: bytes, rows: list[Row]) -> None:
        self.stem, self.bound = stem, bound
        ids, records = zip(*sorted(rows, key=lambda row: row[1][:_STAMP_BYTES] + row[0]))
        self._ids = b"/%b/" % b"/".join(ids)
        self.sizes = bytes(map(len, records))
        self._records = b"".join(records)

    @property
    def memory_bytes(self) -> int:
        return _BLOCK_BYTES + len(self._ids) + len(self.sizes) + len(self._records)

    @property
    def data_bytes(self) -> int:
        """The total length of the keys and values."""
        return (
            len(self._ids)
            - 1
            + len(self._records)
            + len(self.sizes) * (len(self.stem) - 1 - _STAMP_BYTES)
        )

    def ids(self) -> list[bytes]:
        return self._ids[1:-1].split(b"/")

    def largest(self) -> tuple[int, bytes]:
        """Return the greatest pair of a key's length with its value, and the key."""
        size, id = max([(len(id) + size, id) for id, size in zip(self.ids(), self.sizes)])
        return len(self.stem) + size - _STAMP_BYTES, self.stem + id

    def rows(self) -> list[Row]:
        """Return the rows in the order of their keys."""
        records, ends = self._records, accumulate(self.sizes, initial=0)
        return sorted(zip(self.ids(), [records[start:end] for start, end in pairwise(ends)]))

    def deadline(self) -> tuple[int, int, bytes]:
        expires_ms, version = _STAMP.unpack_from(self._records)
        return expires_ms, version, self.stem + self._ids[1 : self._ids.index(b"/", 1)]

    def get(self, id: bytes) -> Item | None:
        if not id.isdigit() or (offset := self._ids.find(b"/%b/" % id)) < 0:
            return None
        start = sum(self.sizes[: (at := self._ids.count(b"/", 0, offset))])
        return _item(self._records[start : start + self.sizes[at]])

    def append(self, id: bytes, record: bytes) -> bool:
        """Add a key if it expires after all others, and return whether it does."""
        if is_last := record[:_STAMP_BYTES] > self._records[-self.sizes[-1] :]:
            self._ids += id + b"/"
            self.sizes += b"%c" % len(record)
            self._records += record
        return is_last

    def insert(self, id: bytes, record: bytes) -> None:
        ids, records, starts = self.ids(), self._records, [0, *accumulate(self.sizes)]
        at = bisect_left(
            range(len(ids)),
            record[:_STAMP_BYTES] + id,
            key=lambda n: records[starts[n] : starts[n] + _STAMP_BYTES] + ids[n],
        )
        ids.insert(at, id)
        self._ids = b"/%b/" % b"/".join(ids)
        self.sizes = b"%b%c%b" % (self.sizes[:at], len(record), self.sizes[at:])
        self._records = records[: starts[at]] + record + records[starts[at] :]

    def remove(self, id: bytes) -> None:
        ids, sizes = self._ids, self.sizes
        at = ids.count(b"/", 0, offset := ids.index(b"/%b/" % id))
        start = sum(sizes[:at])
        self._ids = ids[:offset] + ids[offset + len(id) + 1 :]
        self.sizes = sizes[:at] + sizes[at + 1 :]
        self._records = self._records[:start] + self._records[start + sizes[at] :]

    def remove_due(self, limit: bytes, most: int) -> list[bytes]:
        """Remove the first key, and the next ones with a stamp below `limit`. Returns their ids."""
        sizes, records = self.sizes, self._records
        count, end, most = 1, sizes[0], min(most, len(sizes))
        while count < most and records[end : end + _STAMP_BYTES] < limit:
            count, end = count + 1, end + sizes[count]
        _, *ids, rest = self._ids.split(b"/", count + 1)
        self._ids, self.sizes, self._records = b"/" + rest, sizes[count:], records[end:]
        return ids


class PackedResults:
    """`size` is the number of keys, and `data_bytes` their total length with their values."""

    __slots__ = ("_deadlines", "blocks", "data_bytes", "size")

    def __init__(self, deadlines: Deadlines) -> None:
        self.blocks = SortedSet()  # of (bound, block); no block is empty
        self.size = self.data_bytes = 0
        self._deadlines = deadlines

    def block_of(self, key: bytes) -> Block | None:
        """Return the block whose range includes the key."""
        found = self.blocks.first_after((key,))
        return found[1] if found and key >= found[1].stem + _START else None

    def get(self, key: bytes) -> Item | None:
        block = self.block_of(key)
        return None if block is None else block.get(key[len(block.stem) :])

    def add(self, block: Block, key: bytes, item: Item) -> None:
        """Add a new key to its block."""
        id, record = key[len(block.stem) :], _record(item)
        if not block.append(id, record):
            self._deadlines.discard(block.deadline())
            block.insert(id, record)
            self._deadlines.add(block.deadline())
        self.size += 1
        self.data_bytes += len(key) + len(item.value)
        if len(block.sizes) > BLOCK_KEYS_MAX:
            self._store(block.stem, block.bound, self._take(block))

    def extend(self, stem: bytes, pairs: list[tuple[bytes, Item]]) -> None:
        """Add new keys of one stem, which are in order."""
        rows, bound = [(key[len(stem) :], _record(item)) for key, item in pairs], stem + _END
        while block := self.block_of(pairs[0][0]):  # usually one at most
            rows += self._take(block)
            if block.bound >= pairs[-1][0]:
                bound = block.bound
                break
        self._store(stem, bound, sorted(rows))

    def remove(self, key: bytes) -> None:
        block = self._open(key)
        block.remove(key[len(block.stem) :])
        self._close(block)

    def expire(self, key: bytes, now_ms: int, most: int) -> list[bytes]:
        """Remove the key with the store's first deadline, and the due keys of its block that come
        directly after it. Returns them all."""
        block = self._open(key)
        limit = _STAMP.pack(now_ms, _VERSION_MAX)
        if other := self._deadlines.earliest():
            limit = min(limit, _STAMP.pack(*other[:2]))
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
                if (key := block.stem + id) >= start:
                    if not key.startswith(prefix):
                        return
                    yield key, _item(record)

    def _count(self, block: Block, sign: int) -> None:
        """Add a block to the totals and the deadlines, or with -1 remove it from them."""
        (self._deadlines.add if sign > 0 else self._deadlines.discard)(block.deadline())
        self.size += sign * len(block.sizes)
        self.data_bytes += sign * block.data_bytes

    def _open(self, key: bytes) -> Block:
        """Return the block of a packed key, for removals. Call `_close` after them."""
        block = self.block_of(key)
        assert block is not None
        self._count(block, -1)
        return block

    def _close(self, block: Block) -> None:
        """Drop an empty block, and merge a small one with the next."""
        if not block.sizes:
            self.blocks.discard((block.bound, block))
            return
        self._count(block, 1)
        if len(block.sizes) < BLOCK_KEYS_MAX // 4 and (after := self.block_of(block.bound + b"\0")):
            self._store(block.stem, after.bound, self._take(block) + self._take(after))

    def _take(self, block: Block) -> list[Row]:
        self.blocks.discard((block.bound, block))
        self._count(block, -1)
        return block.rows()

    def _store(self, stem: bytes, bound: bytes, rows: list[Row]) -> None:
        """Divide sorted rows evenly among new blocks. The last block gets the bound."""
        count = -(-len(rows) // BLOCK_KEYS_MAX)
        for start, end in pairwise(len(rows) * n // count for n in range(count + 1)):
            block = Block(
                stem, bound if end == len(rows) else stem + rows[end - 1][0], rows[start:end]
            )
            self.blocks.add((block.bound, block))
            self._count(block, 1)
