"""ClosedSessions: how far each closed session had come, for a late copy of one of its requests.

Rules: a million of them take 46 MB, as a row of bytes each: the id, the last sequence, and when it
was closed. The rows lie in SHARDS by their ids, each shard in the order of time, so that one is
found by a search through a few thousand bytes. `_order` has the shard of every row in the order of
time: whoever expires next is the first one of the first shard there. So nothing is ever rebuilt,
and each step costs the same however many there are.

The row of a session that goes on stays in its place until it expires, with 0 as the last sequence.
"""

from collections.abc import Iterator
from struct import Struct

from raftnet.wire.slots import SESSION_MARK

ROW = Struct(">16sQQ")
SHARDS = 8_192
_ID_BYTES = 16
_NUMBER = Struct(">H")  # of a shard
_LAST = Struct(">Q")


class ClosedSessions:
    """By id, and in the order in which they were closed."""

    __slots__ = ("_order", "_shards")

    def __init__(self) -> None:
        self._shards: list[bytearray] = []  # made with the first row
        self._order = bytearray()

    def __len__(self) -> int:
        return len(self._order) // _NUMBER.size

    def add(self, session_id: bytes, last: int, closed_ms: int) -> None:
        """One that is not there, closed at that replicated time: not before any other."""
        if not self._shards:
            self._shards = [bytearray() for _ in range(SHARDS)]
        number = hash(session_id) % SHARDS
        self._shards[number] += ROW.pack(session_id, last, closed_ms)
        self._order += _NUMBER.pack(number)

    def last(self, session_id: bytes) -> int | None:
        """Its last sequence; None: it is not there."""
        shard, at = self._find(session_id)
        return None if at < 0 else _LAST.unpack_from(shard, at + _ID_BYTES)[0] or None

    def reopen(self, session_id: bytes) -> None:
        """Forget a session that continues, or that moves to another shard."""
        shard, at = self._find(session_id)
        _LAST.pack_into(shard, at + _ID_BYTES, 0)

    def _find(self, session_id: bytes) -> tuple[bytearray, int]:
        """(shard, offset of its newest row there; below 0: it has none)."""
        if not self._order:
            return self._order, -1
        shard = self._shards[hash(session_id) % SHARDS]
        at = shard.rfind(session_id)
        while at > 0 and at % ROW.size:  # by chance, across two fields
            at = shard.rfind(session_id, 0, at + _ID_BYTES - 1)
        return shard, at

    def marked(self) -> Iterator[tuple[bytes, int]]:
        """Yield (id, last sequence) of those whose id names a home, in any order."""
        for shard in self._shards:
            at = shard.find(SESSION_MARK)
            while at >= 0:
                if not at % ROW.size and (row := ROW.unpack_from(shard, at))[1]:
                    yield row[:2]
                at = shard.find(SESSION_MARK, at + 1)

    def first_ms(self) -> int | None:
        """When the first of them was closed."""
        if not self._order:
            return None
        return ROW.unpack_from(self._shards[_NUMBER.unpack_from(self._order)[0]])[2]

    def expire(self, closed_ms: int, limit: int) -> None:
        """Forget those that were closed by that time, the first ones first, so many at most."""
        for _ in range(limit):
            first_ms = self.first_ms()
            if first_ms is None or first_ms > closed_ms:
                return
            del self._shards[_NUMBER.unpack_from(self._order)[0]][: ROW.size]
            del self._order[: _NUMBER.size]

    def rows(self) -> Iterator[bytes]:
        """All rows, in the order of time."""
        offsets = [0] * SHARDS
        for (number,) in _NUMBER.iter_unpack(self._order):
            offset = offsets[number]
            offsets[number] = offset + ROW.size
            yield bytes(self._shards[number][offset : offset + ROW.size])
