"""Fetcher: asks the other members for message bodies or for a snapshot.

It needs no leader. A snapshot is downloaded like a backup, so a member that runs an older release
can supply one: TAKE_SNAPSHOT has the member write it, and READ_SNAPSHOT reads it in parts. BODIES
asks for single message bodies.

The methods that wait are generators (`Steps`). They yield the time in ms at which they want to
continue, and may be resumed earlier. A yielded 0 means the next turn of the event loop.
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
# Stands for the answer of a member whose release does not know BODIES.
OLDER = Bodies(tag=0, applied_index=1 << 64, is_stalled=False, bodies=[])
# The number of election timeouts after which a request counts as lost.
_STATUS_TIMEOUTS = 2  # for a request that asks only for the member's state
_DATA_TIMEOUTS = 10
_PART_TRIES = 3
_DECODERS: dict[int, Callable[[bytes], Any]] = {
    Kind.BODIES_REPLY: decode_bodies_reply,
    Kind.SNAPSHOT_TAKEN: snapshots.decode_snapshot_taken,
    Kind.SNAPSHOT_PART: snapshots.decode_snapshot_part,
}
_REFUSALS = (ErrorCode.NOT_READY, ErrorCode.NO_SNAPSHOT, ErrorCode.BUSY, ErrorCode.DISK_FULL)


class Fetcher:
    """Sends the requests of a repair. At most one is in flight, to one or several members."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        # The number of the last BODIES request, which its replies repeat. It starts at random.
        self._tag = state.process
        self._request = (0, b"")  # the kind and body of the frame in flight
        self._waiting: list[str] = []  # the addresses that have not answered it yet
        self._arrived: list[tuple[str, Any]] = []  # (address, decoded reply); None for a refusal
        self._take_timeouts = _DATA_TIMEOUTS  # how long a member may need to take a snapshot

    def answered(self, address: str, kind: int, body: bytes) -> bool:
        """Record a frame from a member if it may answer the request in flight.

        Return True if the caller need not handle the frame any further. A refusal is recorded as
        None, but returns False: it may answer a request that another part of the node has sent.
        Raises MalformedError.
        """
        reply = None
        if kind in _DECODERS:
            reply = _DECODERS[kind](body)
        elif kind != Kind.ERROR:
            return False
        else:
            code, _, text = requests.decode_error(body)
            if code == ErrorCode.UNKNOWN_KIND and str(Kind.BODIES.value) in text:
                reply = OLDER  # the member's release is too old to know BODIES
            elif code not in _REFUSALS:
                return False
        if address in self._waiting:
            self._arrived.append((address, reply))
        return reply is not None

    def connected(self, address: str) -> None:
        """Repeat the request in flight on a new connection."""
        if address in self._waiting:
            self._state.links.send_frame(address, *self._request)

    def _ask(
        self,
        addresses: Iterable[str],
        kind: Kind,
        body: bytes,
        timeouts: int,
        fits: Callable[[Any], bool],
    ) -> Steps[dict[str, Any]]:
        """Send a request to each address, and return the replies that arrive in time, by address.

        A refusal is returned as None. `timeouts` is the time limit, in election timeouts. `fits`
        says whether a reply belongs to this request; other replies are ignored.
        """
        state = self._state
        replies = {}
        assert state.raft is not None
        self._request = (kind, body)
        self._waiting = list(addresses)
        for address in self._waiting:
            state.links.send_frame(address, kind, body)
        longest_timeout_ms = max(map(state.raft.timeout_of, state.raft.membership.voters))
        end_ms = state.now_ms + timeouts * longest_timeout_ms
        try:
            # Stop early once every member has answered or is known to be down.
            while state.now_ms < end_ms and not state.gone.issuperset(self._waiting):
                yield end_ms
                arrived = self._arrived
                self._arrived = []
                for address, reply in arrived:
                    if address in self._waiting and (reply is None or fits(reply)):
                        self._waiting.remove(address)
                        replies[address] = reply
        finally:
            self._waiting = []
            self._arrived = []
        return replies

    def bodies(self, addresses: Iterable[str], wanted: list[Wanted]) -> Steps[dict[str, Bodies]]:
        """Ask members for message bodies, and return their replies by address, without refusals.

        If `wanted` is empty, this only asks for each member's applied index, and whether damage has
        stalled it. A member whose release is too old for this request has the reply OLDER.
        """
        self._tag = (self._tag + 1) % (1 << 64)
        tag = self._tag
        timeouts = _DATA_TIMEOUTS if wanted else _STATUS_TIMEOUTS
        replies = yield from self._ask(
            addresses,
            Kind.BODIES,
            encode_bodies(tag, self._state.cluster_id, wanted),
            timeouts,
            fits=lambda reply: reply is OLDER or (isinstance(reply, Bodies) and reply.tag == tag),
        )
        return {address: reply for address, reply in replies.items() if reply is not None}

    def snapshot(self, address: str) -> Steps[None]:
        """Download the member's snapshot. If that succeeds, it replaces this node's machine."""
        state = self._state
        raft = state.raft
        assert raft is not None
        replies = yield from self._ask(
            [address],
            Kind.TAKE_SNAPSHOT,
            snapshots.encode_take_snapshot(local=True),
            self._take_timeouts,
            fits=lambda reply: isinstance(reply, snapshots.Taken),
        )
        if not replies and address not in state.gone:
            # The member is up, but did not finish in time. Allow more for its large state.
            self._take_timeouts += _DATA_TIMEOUTS
        taken = replies.get(address)
        if taken is None or taken.index < state.machine.applied_index:
            return

        # Raft accepts the snapshot only if its last entry is committed here, so wait for that.
        end_ms = state.now_ms + _DATA_TIMEOUTS * raft.election_timeout_ms
        while raft.log.commit_index < taken.index and state.now_ms < end_ms:
            yield state.now_ms + POLL_MS
        snapshot_id = SnapshotId(taken.index, taken.term, taken.size, taken.checksum)
        incoming = install.begin_fetch(raft, snapshot_id)
        if incoming is None:  # Raft cannot use it
            return
        state.actions.say(
            "fetch", "copying the snapshot up to entry %d from %s", taken.index, address
        )
        try:
            while raft.incoming is incoming:  # until it is installed, or Raft abandons it
                # Wait while the previous part is being written, or after the last one.
                is_writing = bool(incoming.pieces or incoming.writing_job)
                if is_writing or incoming.next_offset == taken.size:
                    yield state.now_ms + POLL_MS
                    continue
                data = yield from self._download_part(address, taken, incoming.next_offset)
                if not data or raft.incoming is not incoming:
                    return
                install.add_fetched(raft, data)
        finally:
            if raft.incoming is incoming:
                raft.incoming = None

    def _download_part(self, address: str, taken: snapshots.Taken, offset: int) -> Steps[bytes]:
        """Return the part of the snapshot that starts at `offset`, or b"" if the download fails."""
        for _ in range(_PART_TRIES):
            replies = yield from self._ask(
                [address],
                Kind.READ_SNAPSHOT,
                snapshots.encode_read_snapshot(taken.index, offset, PART_BYTES),
                _DATA_TIMEOUTS,
                fits=lambda reply: (
                    isinstance(reply, snapshots.Part)
                    and (reply.index, reply.offset) == (taken.index, offset)
                ),
            )
            if replies:
                part = replies[address]
                if not part or part.size != taken.size:  # refused, or a different file
                    return b""
                return part.data[: taken.size - offset]
        return b""
