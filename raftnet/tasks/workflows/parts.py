"""Writer: plans the puts that store a job's entries, in one key or in parts.

Small entries are one JSON object, which each change rewrites. Larger ones become a text with a line
for each change. Its end stays in the main key, and the rest moves to parts, which are written once.
"""

from typing import NamedTuple

from raftnet.client import ErrorCode, RefusedError
from raftnet.client.values.storedsteps import (
    KEPT_S,
    VALUE_BYTES_MAX,
    Entries,
    Head,
    update,
)
from raftnet.tasks.calls import OPERATIONS_MAX, Operation, dumps
from raftnet.wire.reservedkeys import JobKeys

TOTAL_BYTES_MAX = 64 << 20
WHOLE_BYTES = 16 << 10      # up to this size, there are no parts
PART_BYTES_MIN = 4 << 10
_REQUEST_BYTES = 3 << 19    # of values and messages; a request has room for 2 MiB


class Plan(NamedTuple):
    """Each operation of `ahead` is a transaction of its own, and has no effect on readers until
    the transaction with `operations` succeeds."""

    ahead: list[Operation]
    operations: list[Operation]
    head: Head
    pieces: dict[str, bytes | None]
    size: int


class Writer:
    """The entries as the cluster has them. It changes only in `commit`."""

    def __init__(self, keys: JobKeys, head: Head, entries: Entries) -> None:
        self.head = head
        self._keys = keys
        self._pieces = {name: _piece(name, entry) for name, entry in entries.items()}
        self._size = sum(map(len, self._pieces.values()))
        self._has_written = False

    @property
    def can_fold(self) -> bool:
        """Whether there are parts, although one key would do."""
        return 0 < self.head.parts <= OPERATIONS_MAX and self._size <= VALUE_BYTES_MAX

    def plan(self, changes: Entries, others: list[Operation], now: float, folds: bool) -> Plan:
        """Plan a write beside the `others`. If it `folds`, or is the run's first, it uses one key
        if possible. Raises RefusedError if the entries are too large."""
        pieces = {name: None if entry is None else _piece(name, entry)
                  for name, entry in changes.items()}
        size = self._size + sum(len(piece or b"") - len(self._pieces.get(name, b""))
                                for name, piece in pieces.items())
        check_size(size, TOTAL_BYTES_MAX, "the stored results of this job are")
        room = _REQUEST_BYTES - sum(sum(map(len, each.get("messages", ()))) for each in others)
        fits = size <= max(min(VALUE_BYTES_MAX, room), WHOLE_BYTES)
        head, keys = self.head, self._keys
        if (folds or not self._has_written or size <= WHOLE_BYTES) and fits and (
                not head.parts or head.parts + len(others) <= OPERATIONS_MAX):
            whole = self._whole(pieces)
            return Plan([], [put(keys.steps, whole), *self.deletes()], Head(whole), pieces, size)
        if head.parts:
            text = head.tail + _joined([piece or _piece(name, None)
                                        for name, piece in pieces.items()]) + b"\n"
        else:
            text, head = self._whole(pieces) + b"\n", Head(written=int(now))
        starts = range(0, len(text), VALUE_BYTES_MAX) if len(text) >= PART_BYTES_MIN else ()
        puts = [put(keys.part(number), text[at:at + VALUE_BYTES_MAX])
                for number, at in enumerate(starts, head.parts)]
        head = Head(b"" if puts else text, head.parts + len(puts), head.written)
        ahead, along = (puts, []) if len(text) > room else ([], puts)
        return Plan(ahead, [*along, put(keys.steps, head.encode())], head, pieces, size)

    def commit(self, plan: Plan) -> None:
        """Note that the plan's operations have been executed."""
        self.head, self._size, self._has_written = plan.head, plan.size, True
        update(self._pieces, plan.pieces)

    def deletes(self) -> list[Operation]:
        """Return the operations that delete all parts."""
        return [{"delete": self._keys.part(number)} for number in range(self.head.parts)]

    def _whole(self, changed: dict[str, bytes | None]) -> bytes:
        update(pieces := self._pieces.copy(), changed)
        return _joined(list(pieces.values()))


def put(key: str | bytes, value: bytes) -> Operation:
    """Return the operation that stores one of a workflow's keys."""
    return {"put": key, "value": value, "ttl": KEPT_S}


def check_size(size: int, most: int, subject: str) -> None:
    """Raise RefusedError if data is too large to be stored."""
    if size > most:
        raise RefusedError(ErrorCode.TOO_LARGE, f"{subject} too large: {size} bytes (maximum: "
                           f"{most}); store the data elsewhere, and return its location")


def _piece(name: str, entry: object) -> bytes:
    return dumps({name: entry})[1:-1] + b", "


def _joined(pieces: list[bytes]) -> bytes:
    return b"{%b}" % b"".join(pieces)[:-2]
