"""ShardedDict: a dict that never grows all at once.

Rules: Python rebuilds a dict when it is full, which takes 30 ms at 700,000 entries and twice as
long each time that they double. Here more than a few entries are spread over SHARDS dicts. These
are rebuilt one by one, at different moments, as each has a different number of keys by chance.

The entries have no order: it differs from one process to the next.
"""

from collections.abc import Iterator, MutableMapping, Sequence
from itertools import chain

SHARDS = 64                 # a power of two
ONE_SHARD_MAX = 4_096       # entries; above it there are SHARDS, which are kept until none is left


class ShardedDict(MutableMapping):
    """Entries by key; none is None. Not to be changed during an iteration."""

    __slots__ = ("_shards", "_mask", "size")

    def __init__(self):
        # Invariant: a key lies in the shard that the end of its hash names. It is not hash(key):
        # that of a number is the number, and numbers in a row would fill all shards alike.
        self._shards: list[dict] = [{}]
        self._mask = 0
        self.size = 0       # read elsewhere where len() would cost a call for each message

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator:
        for shard in self._shards:
            yield from shard

    def pairs(self) -> Iterator[tuple]:
        """Return the (key, entry) pairs. Unlike `items`, this needs no look-up for each key."""
        return chain.from_iterable(shard.items() for shard in self._shards)

    def slices(self, count: int) -> Iterator[list]:
        """Yield the entries, up to `count` at a time. Changes in between may or may not show."""
        for shard in list(self._shards):
            entries = list(shard.values())
            for start in range(0, len(entries), count):
                yield entries[start:start + count]

    def __contains__(self, key) -> bool:
        return key in self._shards[hash((key,)) & self._mask]

    def __getitem__(self, key):
        return self._shards[hash((key,)) & self._mask][key]

    def get(self, key, default=None):
        """The entry, or the default."""
        return self._shards[self._mask and hash((key,)) & self._mask].get(key, default)

    def __setitem__(self, key, entry) -> None:
        shard = self._shards[self._mask and hash((key,)) & self._mask]
        before = len(shard)
        shard[key] = entry
        if len(shard) > before:
            self.size += 1
            if self.size > ONE_SHARD_MAX and not self._mask:
                self._split()

    put = __setitem__       # Python calls a method faster than it calls an operator

    def add(self, key, entry) -> None:
        """Add an entry whose key is not there."""
        self._shards[self._mask and hash((key,)) & self._mask][key] = entry
        self.size = size = self.size + 1
        if size > ONE_SHARD_MAX and not self._mask:
            self._split()

    def add_new(self, keys: Sequence, entries: list) -> None:
        """Add entries whose keys are not there."""
        self.size += len(keys)
        if self.size > ONE_SHARD_MAX and not self._mask:
            self._split()
        shards, mask = self._shards, self._mask
        if not mask:
            shards[0].update(zip(keys, entries))
            return
        for key, entry in zip(keys, entries):
            shards[hash((key,)) & mask][key] = entry

    def swap_all(self, keys: Sequence, entries: list) -> list:
        """Set the entries in order, and return the one that each has replaced, or None."""
        shards, mask, replaced = self._shards, self._mask, []
        for key, entry in zip(keys, entries):
            shard = shards[hash((key,)) & mask]
            replaced.append(shard.get(key))
            shard[key] = entry
        self.size = sum(map(len, shards))
        if self.size > ONE_SHARD_MAX and not mask:
            self._split()
        return replaced

    def _split(self) -> None:
        (one,) = self._shards
        self._mask = SHARDS - 1
        self._shards = [{} for _ in range(SHARDS)]
        for key, entry in one.items():
            self._shards[hash((key,)) & self._mask][key] = entry

    def __delitem__(self, key) -> None:
        del self._shards[self._mask and hash((key,)) & self._mask][key]
        self.size -= 1
        if not self.size:
            self.clear()        # the tables too

    remove = __delitem__    # as `put`

    def discard(self, key) -> None:
        """Remove the entry if there is one."""
        shard = self._shards[self._mask and hash((key,)) & self._mask]
        if shard.pop(key, None) is not None:
            self.size -= 1
            if not shard:
                shard.clear()       # frees its table
                if self._mask and not self.size:
                    self.clear()

    def clear(self) -> None:
        """Remove all."""
        self._shards = [{}]
        self._mask = self.size = 0

    def give_back(self, count: int) -> None:
        """Forget about `count` of them, of a machine that nobody uses any more (dismantle.py)."""
        while self.size and count > 0:
            shard = self._shards[-1]
            some = min(count, len(shard))
            for _ in range(some):
                shard.popitem()
            if not shard:
                self._shards.pop()
            self.size -= some
            count -= some
