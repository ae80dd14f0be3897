"""The results of logged commands, found by applying the log to a private `Machine`, as nodes do.

The log itself holds no results. A replay must start at entry 1, and stops at ENTRIES_MAX or
BYTES_MAX so that it stays quick. Without a replay, commands are returned without results.
"""

from typing import NamedTuple

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError, RaftnetError
from raftnet.machine.machine import Applied, Machine
from raftnet.raft.entry import Entry, EntryKind
from raftnet.wire import commands, requests
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION, REQUEST_HEAD_BYTES

ENTRIES_MAX = 50_000
BYTES_MAX = 16 * 1024 * 1024


class Done(NamedTuple):
    """A command and its outcome."""

    command: bytes  # as commands.split_commands returns it
    result: tuple[int, bytes] | None = None  # status and payload; None if unknown or waiting
    refusal: str = ""  # why the request was not executed
    repeated: bool = False  # an earlier entry already executed it
    asked_at: int = 0  # the entry in which it began to wait


class Replay:
    """A replay of the log. `over` is the reason why it stopped, or "" while it has results."""

    def __init__(self) -> None:
        self.over = ""
        self._machine = Machine(MachineConfig(), WireConfig())
        self._bytes = 0
        self._waits: dict[tuple[bytes, int], tuple[int, bytes]] = {}  # (entry, command)

    def apply(self, entry: Entry) -> list[Done]:
        """Apply the next entry; return its commands and the waiting ones that it completes."""
        requests_ = _requests_of(entry)
        if not self.over:
            self._bytes += len(entry.data)
            if entry.index != self._machine.applied_index + 1:
                self.over = f"entries before {entry.index} were compacted into a snapshot"
            elif entry.index > ENTRIES_MAX or self._bytes > BYTES_MAX:
                self.over = f"the log up to entry {entry.index} is too large to replay"
        if self.over:
            return [Done(piece) for _, _, pieces in requests_ for piece in pieces]
        repeated = self._repeated(requests_)
        try:
            applied = self._machine.apply(entry)
        except RaftnetError as error:  # the entry needs a newer version
            self.over = str(error)
            return []
        return self._done(entry.index, requests_, repeated, applied)

    def _repeated(self, requests_: list[tuple[bytes, int, list[bytes]]]) -> list[bool]:
        """Return for each request whether it was executed before."""
        last: dict[bytes, int] = {}
        found = []
        for session, first, pieces in requests_:
            known = last.get(session, self._machine.last_sequence(session) or 0)
            found.append(session not in (NO_SESSION, INTERNAL_SESSION) and first <= known)
            last[session] = known + len(pieces) if first == known + 1 else known
        return found

    def _done(
        self,
        index: int,
        requests_: list[tuple[bytes, int, list[bytes]]],
        repeated: list[bool],
        applied: Applied,
    ) -> list[Done]:
        found = []
        for (session, first, pieces), again, reply in zip(
            requests_, repeated, applied.replies, strict=False
        ):
            if reply is None:
                self._waits.setdefault((session, first), (index, pieces[0]))
                found.append(Done(pieces[0], repeated=again))
                continue
            refusal, results = _results(pieces, reply)
            found += [
                Done(piece, result, refusal, again)
                for piece, result in zip(pieces, results, strict=False)
            ]
        for session, first, reply in applied.completions:
            asked_at, piece = self._waits.pop((session, first), (0, b""))
            if asked_at == index:  # already listed above, without a result
                found[found.index(Done(piece))] = Done(piece, _results([piece], reply)[1][0])
            elif piece:
                found.append(Done(piece, _results([piece], reply)[1][0], asked_at=asked_at))
        return found


def _requests_of(entry: Entry) -> list[tuple[bytes, int, list[bytes]]]:
    """Return (session, first sequence number, commands) for each request in the entry."""
    found: list[tuple[bytes, int, list[bytes]]] = []
    if entry.kind != EntryKind.BATCH:
        return found
    for body in commands.decode_batch(entry.payload):
        try:
            session, first, _, _ = requests.decode_request_head(body)
            found.append((session, first, commands.split_commands(body, REQUEST_HEAD_BYTES)))
        except MalformedError:
            found.append((NO_SESSION, 1, [b""]))  # our clients never send this
    return found


def _results(pieces: list[bytes], reply: bytes) -> tuple[str, list[tuple[int, bytes] | None]]:
    """Return the refusal text, and the status and payload of each command."""
    decoded = requests.decode_reply(reply)
    if decoded.refusal is not None:
        return requests.describe_error(decoded.refusal[0]), [None] * len(pieces)
    if decoded.results is None:  # plain enqueues
        return "", [(0, b"")] * len(pieces)
    return "", list(decoded.results)
