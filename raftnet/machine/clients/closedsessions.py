"""ClosedSessions: the last sequence number of each closed session.

A node needs that number if a late copy of one of the session's requests arrives.

Each session is one row of bytes: its id, its last sequence number, and the time when it was closed.
A million rows take 46 MB. The rows are spread over `SHARDS` byte arrays by the hash of their ids,
so a lookup searches only a few thousand bytes. (These *shards* are unrelated to those of a sharded
store.) Each shard is in order of time, and `_order` has the shard number of every row in order of
time. The next row to expire is thus the first row of the first shard in `_order`. So nothing is
ever rebuilt, and each step costs the same however many rows there are.

The row of a reopened session stays in place until it expires, with 0 as its last sequence number.
"""

from collections.abc import Iterator
from struct import Struct

from raftnet.wire.slots import SESSION_MARK

ROW = Struct(">16sQQ")
SHARDS = 8_192
_ID_BYTES = 16
_SHARD_NUMBER = Struct(">H")
_LAST_SEQUENCE = Struct(">Q")


class ClosedSessions:
    """The closed sessions, accessible by id and in the order in which they were closed."""

    __slots__ = ("_order", "_shards")

    def __init__(self) -> None:
        self._shards: list[bytearray] = []  # created when the first row is added
        self._order = bytearray()

    def __len__(self) -> int:
        return len(self._order) // _SHARD_NUMBER.size

    def add(self, session_id: bytes, last: int, closed_ms: int) -> None:
        """Add a session that is not present. `last` is its last sequence number. `closed_ms` is
        replicated time, and must not be earlier than that of any other row."""
        if not self._shards:
            self._shards = [bytearray() for _ in range(SHARDS)]
        shard_number = hash(session_id) % SHARDS
        self._shards[shard_number] += ROW.pack(session_id, last, closed_ms)
        self._order += _SHARD_NUMBER.pack(shard_number)

    def last(self, session_id: bytes) -> int | None:
        """Return the session's last sequence number, or None if it is unknown or reopened."""
        shard, offset = self._find(session_id)
        if offset < 0:
            return None
        return _LAST_SEQUENCE.unpack_from(shard, offset + _ID_BYTES)[0] or None

    def reopen(self, session_id: bytes) -> None:
        """Mark a closed session as no longer closed, by setting its last sequence number to 0.

        Call this when the session continues, or moves to another cluster of a sharded store.
        """
        shard, offset = self._find(session_id)
        _LAST_SEQUENCE.pack_into(shard, offset + _ID_BYTES, 0)

    def _find(self, session_id: bytes) -> tuple[bytearray, int]:
        """Return the session's shard, and the offset of its newest row there or -1 if none."""
        if not self._order:
            # There are no rows, and the shards may not exist yet. Any empty array will do as the
            # shard.
            return self._order, -1
        shard = self._shards[hash(session_id) % SHARDS]
        offset = shard.rfind(session_id)
        while offset > 0 and offset % ROW.size:  # a chance match that is not the start of a row
            # Exclude only its last byte, because the real match may overlap the chance match.
            offset = shard.rfind(session_id, 0, offset + _ID_BYTES - 1)
        return shard, offset

    def marked(self) -> Iterator[tuple[bytes, int]]:
        """Yield (id, last sequence number) of each closed session whose id starts with
        SESSION_MARK, in any order. In a sharded store, such an id says where its session
        belongs."""
        for shard in self._shards:
            offset = shard.find(SESSION_MARK)
            while offset >= 0:
                if offset % ROW.size == 0:  # the match is at the start of a row
                    session_id, last_sequence, _ = ROW.unpack_from(shard, offset)
                    if last_sequence:  # not reopened
                        yield session_id, last_sequence
                offset = shard.find(SESSION_MARK, offset + 1)

    def first_ms(self) -> int | None:
        """Return when the oldest session was closed, or None if there are no rows."""
        if not self._order:
            return None
        (shard_number,) = _SHARD_NUMBER.unpack_from(self._order)
        return ROW.unpack_from(self._shards[shard_number])[2]  # the time is the third field

    def expire(self, closed_ms: int, limit: int) -> None:
        """Forget up to `limit` sessions that were closed by `closed_ms`, the oldest first."""
        for _ in range(limit):
            first_ms = self.first_ms()
            if first_ms is None or first_ms > closed_ms:
                return
            (shard_number,) = _SHARD_NUMBER.unpack_from(self._order)
            del self._shards[shard_number][: ROW.size]
            del self._order[: _SHARD_NUMBER.size]

    def rows(self) -> Iterator[bytes]:
        """Yield all rows, in the order in which the sessions were closed."""
        offsets = [0] * SHARDS  # of the next row in each shard
        for (shard_number,) in _SHARD_NUMBER.iter_unpack(self._order):
            offset = offsets[shard_number]
            offsets[shard_number] = offset + ROW.size
            yield bytes(self._shards[shard_number][offset : offset + ROW.size])
