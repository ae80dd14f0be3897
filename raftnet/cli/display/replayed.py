"""What became of the commands in the log. Their results are not in it: they come from applying the
entries to a state of our own, as every node does (raftnet/machine).

Rules: that is possible from entry 1 on alone, and done only for so much as takes a moment. Without
it the commands are given without results.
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
    """One command, and what became of it."""

    command: bytes                              # as commands.split_commands gives it
    result: tuple[int, bytes] | None = None     # status and payload; None: not known, or it waits
    refusal: str = ""                           # why the request was not executed
    repeated: bool = False                      # it was executed by an earlier entry
    asked_at: int = 0                           # the entry in which it began to wait


class Replay:
    """Applies entries. `over`: why there are no results from some entry on; "" while there are."""

    def __init__(self) -> None:
        self.over = ""
        self._machine = Machine(MachineConfig(), WireConfig())
        self._bytes = 0
        self._waits: dict[tuple[bytes, int], tuple[int, bytes]] = {}    # (entry, command)

    def apply(self, entry: Entry) -> list[Done]:
        """The commands of the next entry, and those that waited until then."""
        requests_ = _requests_of(entry)
        if not self.over:
            self._bytes += len(entry.data)
            if entry.index != self._machine.applied_index + 1:
                self.over = f"entries before {entry.index} are kept in a snapshot only"
            elif entry.index > ENTRIES_MAX or self._bytes > BYTES_MAX:
                self.over = f"the log up to entry {entry.index} is too large to be replayed here"
        if self.over:
            return [Done(piece) for _, _, pieces in requests_ for piece in pieces]
        repeated = self._repeated(requests_)
        try:
            applied = self._machine.apply(entry)
        except RaftnetError as error:           # of a newer version
            self.over = str(error)
            return []
        return self._done(entry.index, requests_, repeated, applied)

    def _repeated(self, requests_: list[tuple[bytes, int, list[bytes]]]) -> list[bool]:
        """For each request, whether it was executed before."""
        last: dict[bytes, int] = {}
        found = []
        for session, first, pieces in requests_:
            known = last.get(session, self._machine.last_sequence(session) or 0)
            found.append(session not in (NO_SESSION, INTERNAL_SESSION) and first <= known)
            last[session] = known + len(pieces) if first == known + 1 else known
        return found

    def _done(self, index: int, requests_: list[tuple[bytes, int, list[bytes]]],
              repeated: list[bool], applied: Applied) -> list[Done]:
        found = []
        for (session, first, pieces), again, reply in zip(requests_, repeated, applied.replies,
                                                          strict=False):
            if reply is None:
                self._waits.setdefault((session, first), (index, pieces[0]))
                found.append(Done(pieces[0], repeated=again))
                continue
            refusal, results = _results(pieces, reply)
            found += [Done(piece, result, refusal, again)
                      for piece, result in zip(pieces, results, strict=False)]
        for session, first, reply in applied.completions:
            asked_at, piece = self._waits.pop((session, first), (0, b""))
            if asked_at == index:       # it is among those above, still without a result
                found[found.index(Done(piece))] = Done(piece, _results([piece], reply)[1][0])
            elif piece:
                found.append(Done(piece, _results([piece], reply)[1][0], asked_at=asked_at))
        return found


def _requests_of(entry: Entry) -> list[tuple[bytes, int, list[bytes]]]:
    """(session, first sequence, commands) of each request in the entry."""
    found: list[tuple[bytes, int, list[bytes]]] = []
    if entry.kind != EntryKind.BATCH:
        return found
    for body in commands.decode_batch(entry.payload):
        try:
            session, first, _, _ = requests.decode_request_head(body)
            found.append((session, first, commands.split_commands(body, REQUEST_HEAD_BYTES)))
        except MalformedError:
            found.append((NO_SESSION, 1, [b""]))    # no client of ours sends that
    return found


def _results(pieces: list[bytes], reply: bytes) -> tuple[str, list[tuple[int, bytes] | None]]:
    """(refusal, status and payload of each command)."""
    decoded = requests.decode_reply(reply)
    if decoded.refusal is not None:
        return requests.describe_error(decoded.refusal[0]), [None] * len(pieces)
    if decoded.results is None:                 # plain enqueues
        return "", [(0, b"")] * len(pieces)
    return "", list(decoded.results)
