"""SortedSet: a set that is always in order, in which a change costs the same however many items
there are.

Rules: the items lie in sorted chunks of at most CHUNK_ITEMS_MAX, and the chunks in the order of
their first items. A look-up is two binary searches; a change moves the rest of one chunk. Small
neighbours are joined, so that removed items leave no empty chunks behind; items that are added in
order fill their chunks whole.

The items are names of keys and queues, deadlines, numbers of deliveries, or (place, message). No
two that cannot be compared are ever in one set: no two messages have the same place.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import chain
from typing import Any

CHUNK_ITEMS_MAX = 512                           # about sqrt of as many as a machine may hold
_JOINED_ITEMS_MAX = CHUNK_ITEMS_MAX // 2        # two neighbours with no more become one
_SPARSE = 16            # one item in so many is better added or removed by itself


class SortedSet:
    """A set of items that are not empty, always in order. Not to be changed during an iteration."""

    __slots__ = ("_chunks", "_firsts", "size")

    def __init__(self):
        # Invariant: no chunk is empty, and _firsts[n] == _chunks[n][0].
        self._chunks: list[list[bytes]] = []
        self._firsts: list[bytes] = []
        self.size = 0           # read elsewhere where len() would cost a call for each message

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator[Any]:
        for chunk in self._chunks:
            yield from chunk

    def first(self) -> Any:
        """The one before all others; None: there is none."""
        return self._firsts[0] if self._firsts else None

    def last(self) -> Any:
        """Return the greatest item, or None if the set is empty."""
        return self._chunks[-1][-1] if self._chunks else None

    def add(self, item: Any) -> None:
        """Let the item be among them."""
        assert item, "b'' stands for what is before all items"
        chunks = self._chunks
        if chunks and item > (chunk := chunks[-1])[-1] and len(chunk) < CHUNK_ITEMS_MAX:
            chunk.append(item)
            self.size += 1
            return
        if not chunks or item > chunk[-1]:
            chunks.append([item])
            self._firsts.append(item)
            self.size += 1
            return
        which = max(bisect_right(self._firsts, item) - 1, 0)
        chunk = self._chunks[which]
        at = bisect_left(chunk, item)
        if at < len(chunk) and chunk[at] == item:
            return
        self.size += 1
        if len(chunk) == CHUNK_ITEMS_MAX:
            if at == CHUNK_ITEMS_MAX:
                # Behind a whole chunk: in the next, which begins with a greater item, or in a new.
                which += 1
                if which == len(self._chunks) or len(self._chunks[which]) == CHUNK_ITEMS_MAX:
                    self._chunks.insert(which, [item])
                    self._firsts.insert(which, item)
                    return
                chunk, at = self._chunks[which], 0
            else:
                chunk, which, at = self._split(which, at)
        chunk.insert(at, item)
        if not at:
            self._firsts[which] = item

    def add_rising(self, items: list[bytes]) -> None:
        """`add` items that are in order, each once. Quick where all are behind what is there."""
        if not items or self._chunks and items[0] <= self._chunks[-1][-1]:
            for item in items:
                self.add(item)
            return
        room = CHUNK_ITEMS_MAX - len(self._chunks[-1]) if self._chunks else 0
        if room:
            self._chunks[-1] += items[:room]
        for at in range(room, len(items), CHUNK_ITEMS_MAX):
            self._chunks.append(items[at:at + CHUNK_ITEMS_MAX])
            self._firsts.append(items[at])
        self.size += len(items)

    def merge(self, items: list[bytes]) -> None:
        """`add` new items that are in order, each once. Quick if they are close to each other."""
        if not items:
            return
        start, end = (max(bisect_right(self._firsts, items[at]), 1) for at in (0, -1))
        if (not self._chunks or items[0] > self._chunks[-1][-1]
                or _SPARSE * len(items) < CHUNK_ITEMS_MAX * (end - start + 1)):
            self.add_rising(items)
            return
        merged = sorted(chain(*self._chunks[start - 1:end], items))
        count = -(-len(merged) // CHUNK_ITEMS_MAX)
        size = -(-len(merged) // count)
        self._chunks[start - 1:end] = [merged[at:at + size] for at in range(0, len(merged), size)]
        self._firsts[start - 1:end] = merged[::size]
        self.size += len(items)

    def _split(self, which: int, at: int) -> tuple[list[bytes], int, int]:
        """Halve a chunk; (chunk, its number, place in it) for what was to stand at `at`."""
        chunk = self._chunks[which]
        half = CHUNK_ITEMS_MAX // 2
        behind = chunk[half:]
        del chunk[half:]
        self._chunks.insert(which + 1, behind)
        self._firsts.insert(which + 1, behind[0])
        return (chunk, which, at) if at <= half else (behind, which + 1, at - half)

    def discard(self, item: Any) -> None:
        """Let the item not be among them."""
        firsts = self._firsts
        if firsts and item == firsts[0]:    # what is due, or next
            which = 0
            chunk = self._chunks[0]
            del chunk[0]
        else:
            which = bisect_right(firsts, item) - 1
            if which < 0:
                return
            chunk = self._chunks[which]
            at = bisect_right(chunk, item) - 1
            if chunk[at] != item:
                return
            del chunk[at]
        self.size -= 1
        if not chunk:
            del self._chunks[which], firsts[which]
            return
        firsts[which] = chunk[0]
        if len(firsts) > 1 and (size := len(chunk)) <= _JOINED_ITEMS_MAX:
            if (which + 1 < len(firsts)
                    and size + len(self._chunks[which + 1]) <= _JOINED_ITEMS_MAX):
                self._join(which)
            elif which and size + len(self._chunks[which - 1]) <= _JOINED_ITEMS_MAX:
                self._join(which - 1)

    def discard_member(self, item: Any) -> None:
        """`discard` an item that is known to be among them. Quicker while there is one chunk."""
        chunk = self._chunks[0]
        if self.size == len(chunk) > 1:
            del chunk[bisect_left(chunk, item)]
            self._firsts[0] = chunk[0]
            self.size -= 1
        else:
            self.discard(item)

    def discard_rising(self, items: list[bytes]) -> None:
        """`discard` items that are in order, each once, and all among them. Quick where they are
        close to each other."""
        at = 0
        while at < len(items):
            which = bisect_right(self._firsts, items[at]) - 1
            is_last = which + 1 == len(self._firsts)
            end = len(items) if is_last else bisect_left(items, self._firsts[which + 1], at)
            chunk = self._chunks[which]
            if _SPARSE * (end - at) < len(chunk):
                for item in items[at:end]:
                    self.discard(item)
            else:
                gone = set(items[at:end])
                kept = [item for item in chunk if item not in gone]
                self.size -= end - at
                if kept:
                    self._chunks[which], self._firsts[which] = kept, kept[0]
                else:
                    del self._chunks[which], self._firsts[which]
                if kept and which and (
                        len(kept) + len(self._chunks[which - 1]) <= _JOINED_ITEMS_MAX):
                    self._join(which - 1)
            at = end

    def _join(self, which: int) -> None:
        """One chunk out of this and the next."""
        self._chunks[which] += self._chunks.pop(which + 1)
        del self._firsts[which + 1]

    def give_back(self, count: int) -> None:
        """Forget about `count` of them, of a machine that nobody uses any more (dismantle.py)."""
        while self._chunks and count > 0:
            chunk = self._chunks[-1]
            some = min(count, len(chunk))
            if some == len(chunk):
                self._chunks.pop()
                self._firsts.pop()
            else:
                del chunk[-some:]
            self.size -= some
            count -= some

    def every(self, step: int) -> list:
        """Return every `step`-th item, without visiting the others."""
        found, start = [], 0
        for chunk in self._chunks:
            found += chunk[start::step]
            start = (start - len(chunk)) % step
        return found

    def after(self, item: Any) -> Iterator[Any]:
        """The items strictly behind `item` (b"": all), in order, as they are asked for."""
        which = max(bisect_right(self._firsts, item) - 1, 0)
        yield from self._from(which, bisect_right, item)

    def first_after(self, item: tuple) -> tuple | None:
        """Return the first item that is greater than `item`, or None."""
        following = bisect_right(self._firsts, item)
        if following:
            chunk = self._chunks[following - 1]
            at = bisect_right(chunk, item)
            if at < len(chunk):
                return chunk[at]
        return self._firsts[following] if following < len(self._firsts) else None

    def pop_first_of(self, head: bytes) -> tuple | None:
        """Remove and return the first tuple that starts with `head`, or None. It mostly needs one
        search, whereas `first_after` and `discard` need two."""
        probe: Any = (head,)
        following = bisect_right(self._firsts, probe)
        chunk = self._chunks[following - 1] if following else []
        at = bisect_right(chunk, probe)
        if at < len(chunk) > _JOINED_ITEMS_MAX + 1:     # neither a chunk's first, nor a join
            if chunk[at][0] != head:
                return None
            self.size -= 1
            return chunk.pop(at)
        item = self.first_after(probe)
        if item is None or item[0] != head:
            return None
        self.discard(item)
        return item

    def from_prefix(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        """The items that begin with `prefix` and are strictly behind `after`, in order, as they are
        asked for."""
        if after >= prefix:
            items = self.after(after)
        else:
            which = max(bisect_left(self._firsts, prefix) - 1, 0)
            items = self._from(which, bisect_left, prefix)
        for item in items:
            if not item.startswith(prefix):
                return
            yield item

    def _from(self, which: int, bisect, item: bytes) -> Iterator[bytes]:
        """All from where `item` has its place in a chunk."""
        if which < len(self._chunks):
            chunk = self._chunks[which]
            for at in range(bisect(chunk, item), len(chunk)):
                yield chunk[at]
            for behind in range(which + 1, len(self._chunks)):
                yield from self._chunks[behind]
