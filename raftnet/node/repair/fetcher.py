"""Fetcher: asks the other members for message bodies or for a snapshot.

It needs no leader. A snapshot is downloaded like a backup, so a member that runs an older release
can supply one. The methods are generators, which yield the time at which they want to continue.
"""

from collections.abc import Callable, Generator, Iterable
from typing import Any, TypeVar

from raftnet.errors import ErrorCode
from raftnet.node.state import NodeState
from raftnet.raft import install
from raftnet.raft.types import SnapshotId
from raftnet.wire import requests, snapshots
from raftnet.wire.bodies import Bodies, Wanted, decode_bodies_reply, encode_bodies
from raftnet.wire.frames import Kind

T = TypeVar("T")
Steps = Generator[int, None, T]

PART_BYTES = 256 * 1024
POLL_MS = 20
OLDER = Bodies(0, 1 << 64, False, [])  # the answer of a release that does not know BODIES
_SURVEY_TIMEOUTS, _DATA_TIMEOUTS = 2, 10  # election timeouts until a request counts as lost
_PART_TRIES = 3
_DECODERS: dict[int, Callable[[bytes], Any]] = {
    Kind.BODIES_REPLY: decode_bodies_reply,
    Kind.SNAPSHOT_TAKEN: snapshots.decode_snapshot_taken,
    Kind.SNAPSHOT_PART: snapshots.decode_snapshot_part,
}
_REFUSALS = (ErrorCode.NOT_READY, ErrorCode.NO_SNAPSHOT, ErrorCode.BUSY, ErrorCode.DISK_FULL)


class Fetcher:
    """Has at most one request open, to one or several members."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._tag = state.process
        self._frame = (0, b"")
        self._waiting: list[str] = []
        self._arrived: list[tuple[str, Any]] = []  # decoded replies; None for a refusal
        self._take_timeouts = _DATA_TIMEOUTS

    def answered(self, address: str, kind: int, body: bytes) -> bool:
        """Look at a frame from a member, and return whether it concerns nobody else. Raises
        MalformedError."""
        reply = None
        if kind in _DECODERS:
            reply = _DECODERS[kind](body)
        elif kind != Kind.ERROR:
            return False
        else:
            code, _, text = requests.decode_error(body)
            if code == ErrorCode.UNKNOWN_KIND and str(Kind.BODIES.value) in text:
                reply = OLDER
            elif code not in _REFUSALS:
                return False
        if address in self._waiting:
            self._arrived.append((address, reply))
        return reply is not None

    def connected(self, address: str) -> None:
        """Repeat the open request on a new connection."""
        if address in self._waiting:
            self._state.links.send_frame(address, *self._frame)

    def _ask(
        self,
        addresses: Iterable[str],
        kind: Kind,
        body: bytes,
        timeouts: int,
        fits: Callable[[Any], bool],
    ) -> Steps[dict[str, Any]]:
        """Return the replies that arrive in time, by address; None for a refusal."""
        state, replies = self._state, {}
        assert state.raft is not None
        self._frame, self._waiting = (kind, body), list(addresses)
        for address in self._waiting:
            state.links.send_frame(address, kind, body)
        end_ms = state.now_ms + timeouts * max(
            map(state.raft.timeout_of, state.raft.membership.voters)
        )
        try:
            while state.now_ms < end_ms and not state.gone.issuperset(self._waiting):
                yield end_ms
                arrived, self._arrived = self._arrived, []
                for address, reply in arrived:
                    if address in self._waiting and (reply is None or fits(reply)):
                        self._waiting.remove(address)
                        replies[address] = reply
        finally:
            self._waiting, self._arrived = [], []
        return replies

    def bodies(self, addresses: Iterable[str], wanted: list[Wanted]) -> Steps[dict[str, Bodies]]:
        """Return the members' replies. Without `wanted`, this only asks for their state."""
        tag = self._tag = (self._tag + 1) % (1 << 64)
        replies = yield from self._ask(
            addresses,
            Kind.BODIES,
            encode_bodies(tag, self._state.cluster_id, wanted),
            _DATA_TIMEOUTS if wanted else _SURVEY_TIMEOUTS,
            lambda reply: reply is OLDER or isinstance(reply, Bodies) and reply.tag == tag,
        )
        return {address: reply for address, reply in replies.items() if reply is not None}

    def snapshot(self, address: str) -> Steps[None]:
        """Download the member's snapshot. If that succeeds, it replaces this node's machine."""
        state, raft = self._state, self._state.raft
        assert raft is not None
        replies = yield from self._ask(
            [address],
            Kind.TAKE_SNAPSHOT,
            snapshots.encode_take_snapshot(True),
            self._take_timeouts,
            lambda reply: isinstance(reply, snapshots.Taken),
        )
        if not replies and address not in state.gone:
            self._take_timeouts += _DATA_TIMEOUTS  # a large state takes longer
        if (taken := replies.get(address)) is None or taken.index < state.machine.applied_index:
            return
        end_ms = state.now_ms + _DATA_TIMEOUTS * raft.election_timeout_ms
        while raft.log.commit_index < taken.index and state.now_ms < end_ms:
            yield state.now_ms + POLL_MS
        if (incoming := install.begin_fetch(raft, SnapshotId(*taken[:4]))) is None:
            return
        state.actions.say(
            "fetch", "copying the snapshot up to entry %d from %s", taken.index, address
        )
        try:
            while raft.incoming is incoming:
                if incoming.pieces or incoming.writing_job or incoming.next_offset == taken.size:
                    yield state.now_ms + POLL_MS
                    continue
                data = yield from self._part(address, taken, incoming.next_offset)
                if not data or raft.incoming is not incoming:
                    return
                install.add_fetched(raft, data)
        finally:
            if raft.incoming is incoming:
                raft.incoming = None

    def _part(self, address: str, taken: snapshots.Taken, offset: int) -> Steps[bytes]:
        for _ in range(_PART_TRIES):
            replies = yield from self._ask(
                [address],
                Kind.READ_SNAPSHOT,
                snapshots.encode_read_snapshot(taken.index, offset, PART_BYTES),
                _DATA_TIMEOUTS,
                lambda reply: (
                    isinstance(reply, snapshots.Part)
                    and (reply.index, reply.offset) == (taken.index, offset)
                ),
            )
            if replies:
                part = replies[address]
                return part.data[: taken.size - offset] if part and part.size == taken.size else b""
        return b""
