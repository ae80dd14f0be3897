"""The keys: for each its value, its version and the replicated time at which it expires.

Rules: one version counter for the whole store, raised by every change (put, delete, expiry); a
key's version is that of its last put. An item is never changed, a put makes a new one, so that
undoing means to put the old one back. A key past its expiry is absent for everybody at once; that
it is taken away, with a version of its own, comes later: with a put over it, or as `expire` gets to
it, in the order of (time, version).

Every change is noted in `changes` for those who watch. Inside of an atomic list it gives its
inverse to the journal; called in reverse order they leave everything as it was: items, counter,
names, deadlines and `changes`. Nobody may take the changes in between.

A key is either in `plain`, or in `packed` (packedresults.py). `by_key` and `ordered` show both.
"""

import heapq
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, groupby, islice, repeat

from raftnet.wire.jobs import RESULT_FOLDER
from raftnet.machine.containers.deadlines import Deadlines
from raftnet.machine.containers.shardeddict import ShardedDict
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.packedresults import Item, PackedResults, stem_of
from raftnet.wire.watches import EventType

PUT, DELETED, EXPIRED = int(EventType.PUT), int(EventType.DELETED), int(EventType.EXPIRED)

# Type, key, version of the change, value (b"" unless PUT).
Change = tuple[int, bytes, int, bytes]
_PACKED_FROM = 4        # keys of one stem; fewer need less memory without a block


class AllItems(Mapping):
    """A read-only view of the plain and packed items, by key."""

    __slots__ = ("_plain", "_packed")

    def __init__(self, plain: ShardedDict, packed: PackedResults) -> None:
        self._plain, self._packed = plain, packed

    def __len__(self) -> int:
        return self._plain.size + self._packed.size

    def __iter__(self) -> Iterator[bytes]:
        return chain(self._plain, (key for key, _ in self._packed.ordered(b"", b"")))

    def __getitem__(self, key: bytes) -> Item:
        if (item := self._plain.get(key) or self._packed.get(key)) is None:
            raise KeyError(key)
        return item

    def get(self, key: bytes, default=None):
        """Return the item, or the default."""
        return self._plain.get(key) or self._packed.size and self._packed.get(key) or default


class KeyValue:
    """All keys. `journal` is the executor's: None outside of an atomic list."""

    __slots__ = ("by_key", "version", "plain", "plain_names", "packed", "changes", "_deadlines")

    def __init__(self):
        self.version = 0                    # of the last change. Invariant: >= that of every item
        self.changes: list[Change] = []     # since they were taken, in order
        self._deadlines = Deadlines()
        self.plain: ShardedDict[bytes, Item] = ShardedDict()
        self.plain_names = SortedSet()      # Invariant: exactly the keys of `plain`
        self.packed = PackedResults(self._deadlines)
        # Those past their expiry included, until it is carried out: see `find`.
        self.by_key = AllItems(self.plain, self.packed)

    def find(self, key: bytes, now_ms: int) -> Item | None:
        """The item, unless it is past its expiry."""
        item = self.plain.get(key)
        if item is None and self.packed.size:
            item = self.packed.get(key)
        if item is not None and item.expires_ms and item.expires_ms <= now_ms:
            return None
        return item

    def ordered(self, prefix: bytes = b"", after: bytes = b"") -> Iterator[tuple[bytes, Item]]:
        """Return the keys with the prefix that follow `after`, in order and with their items."""
        names, get = self.plain_names, self.plain.get
        plain = ((key, get(key)) for key in (
            names.from_prefix(prefix, after) if prefix or after else names))
        return heapq.merge(plain, self.packed.ordered(prefix, after)) if self.packed.size else plain

    def put(self, key: bytes, value: bytes, expires_ms: int, now_ms: int,
            journal: list | None) -> int:
        """Give the key a value; the version. `expires_ms`: replicated time, 0: never."""
        before = self.plain.get(key)
        if before is None and self.packed.size:
            before = self.packed.get(key)
        if before is not None and before.expires_ms and before.expires_ms <= now_ms:
            self._remove(key, before, EXPIRED, journal)
            before = None
        self.version = version = self.version + 1
        item = Item(value, version, expires_ms)
        if (expires_ms or before is not None and before.expires_ms) and key.find(
                RESULT_FOLDER) >= 0:
            self._replace(key, before, item)
        else:
            if before is None:
                self.plain_names.add(key)
            elif before.expires_ms:
                self._deadlines.discard((before.expires_ms, before.version, key))
            self.plain.put(key, item)
            if expires_ms:
                self._deadlines.add((expires_ms, version, key))
        self.changes.append((PUT, key, version, value))
        if journal is not None:
            journal.append((self._undo, key, before))
        return version

    def put_all(self, keys: Sequence[bytes], values: Sequence[bytes],
                expiries_ms: Sequence[int]) -> range:
        """`put` each key in order, and return the versions. Only outside of an atomic list, and
        while no key is past its expiry."""
        versions = range(self.version + 1, self.version + 1 + len(keys))
        has_deadlines = self._deadlines.size or any(expiries_ms)
        if has_deadlines and RESULT_FOLDER in b"".join(keys):
            for each in zip(keys, values, expiries_ms):
                self.put(*each, 0, None)
            return versions
        items = list(map(Item, values, versions, expiries_ms))
        replaced = self.plain.swap_all(keys, items)
        self.plain_names.merge(sorted([key for key, old in zip(keys, replaced) if old is None]))
        if has_deadlines:
            for key, before, item in zip(keys, replaced, items):
                if before is not None and before.expires_ms:
                    self._deadlines.discard((before.expires_ms, before.version, key))
                if item.expires_ms:
                    self._deadlines.add((item.expires_ms, item.version, key))
        self.changes += zip(repeat(PUT), keys, versions, values)
        self.version += len(keys)
        return versions

    def delete(self, key: bytes, journal: list | None) -> int:
        """Take away a key that `find` finds; the version of that."""
        self._remove(key, self.by_key[key], DELETED, journal)
        return self.version

    def due_ms(self) -> int:
        """No key expires before this; above every stamp where none does."""
        return self._deadlines.due_ms()

    def earliest_ms(self) -> int | None:
        """When the next key expires; None: never."""
        first = self._deadlines.earliest()
        return None if first is None else first[0]

    def expire(self, now_ms: int, count: int) -> int:
        """Take away at most `count` keys that are past their expiry, in order of (time, version);
        how many these were."""
        end = self.version + count
        while self.version < end and (first := self._deadlines.earliest()) and first[0] <= now_ms:
            if item := self.plain.get(first[2]):
                self._remove(first[2], item, EXPIRED, None)
                continue
            for key in self.packed.expire(first[2], now_ms, end - self.version):
                self.version += 1
                self.changes.append((EXPIRED, key, self.version, b""))
        return count - (end - self.version)

    def take_changes(self) -> list[Change]:
        """What changed since the last call, in order."""
        changes = self.changes
        if changes:
            self.changes = []
        return changes

    def adopt(self, keys: list[bytes], items: list[Item]) -> None:
        """Add new keys from a snapshot or another shard, in order of name. The caller sets
        `version` first."""
        if RESULT_FOLDER in b"".join(keys):
            keys, items = self._adopt_results(keys, items)
        self.plain.add_new(keys, items)
        self.plain_names.add_rising(keys)
        for key, item in zip(keys, items):
            assert item.version <= self.version
            if item.expires_ms:
                self._deadlines.add((item.expires_ms, item.version, key))

    def _adopt_results(self, keys: list[bytes], items: list[Item]) -> tuple[list, list]:
        """Add the keys that can be packed, and return the other keys and items."""
        stems = list(map(stem_of, keys, items))
        for stem, same in groupby(filter(stems.__getitem__, range(len(keys))), stems.__getitem__):
            pairs = [(keys[at], items[at]) for at in same]
            if len(pairs) >= _PACKED_FROM:
                self.packed.extend(stem, pairs)
            else:
                for key, item in pairs:
                    self._replace(key, None, item)
        return ([key for key, stem in zip(keys, stems) if not stem],
                [item for item, stem in zip(items, stems) if not stem])

    def give_away(self, keys: list[bytes], items: list[Item]) -> None:
        """Remove keys that move to another shard, in order of name. That is no change of a key."""
        plain = []
        for key, item in zip(keys, items):
            if self.packed.size and key not in self.plain:
                self.packed.remove(key)
                continue
            plain.append(key)
            self.plain.discard(key)
            if item.expires_ms:
                self._deadlines.discard((item.expires_ms, item.version, key))
        self.plain_names.discard_rising(plain)

    def give_back(self, count: int) -> bool:
        """Forget about `count` keys, of a machine that nobody uses any more (dismantle.py); whether
        any are left."""
        parts = self.plain, self.plain_names, self.packed.blocks, self._deadlines
        for part in parts:
            part.give_back(count)
        return any(parts)

    def _replace(self, key: bytes, old: Item | None, new: Item | None) -> None:
        """Exchange the key's item, wherever each of the two belongs."""
        if old is not None:
            if old.expires_ms and key not in self.plain:
                self.packed.remove(key)
            else:
                del self.plain[key]
                self.plain_names.discard(key)
                if old.expires_ms:
                    self._deadlines.discard((old.expires_ms, old.version, key))
        if new is None:
            return
        if (stem := stem_of(key, new)) and (block := self.packed.block_of(key)):
            self.packed.add(block, key, new)
        elif stem and any(islice(self.plain_names.from_prefix(stem), _PACKED_FROM - 2, None)):
            self.packed.extend(stem, [(key, new)])
        else:
            self.plain.put(key, new)
            self.plain_names.add(key)
            if new.expires_ms:
                self._deadlines.add((new.expires_ms, new.version, key))

    def _remove(self, key: bytes, before: Item, change: int, journal: list | None) -> None:
        self.version += 1
        self._replace(key, before, None)
        self.changes.append((change, key, self.version, b""))
        if journal is not None:
            journal.append((self._undo, key, before))

    def _undo(self, key: bytes, before: Item | None) -> None:
        """Take back the last change: it was of this key, and `before` was there."""
        self._replace(key, self.by_key.get(key), before)
        self.version -= 1
        self.changes.pop()
