"""Raw frames to one node over many connections, by one thread: very many clients cost little."""

import selectors
import socket
import time
from collections.abc import Iterable, Iterator

from raftnet.client.values.statuses import LIMIT_MEANING
from raftnet.errors import ErrorCode, RaftnetError
from raftnet.server.network.connectionlimit import allow_descriptors
from raftnet.wire import queuecommands, requests
from raftnet.wire.address import parse_address
from raftnet.wire.commands import Status
from raftnet.wire.frames import FrameReader, Kind, encode_frame

_LIMIT_S = 60.0
_RECEIVE_BYTES = 1 << 20
_OWN_DESCRIPTORS = 100


class Talk:
    """Connections to one node, on which frames are sent and their answers counted."""

    def __init__(self, address: str, connections: int = 1):
        allow_descriptors(connections + _OWN_DESCRIPTORS)
        self._selector = selectors.DefaultSelector()
        self._readers: dict[socket.socket, FrameReader] = {}
        self._left: dict[socket.socket, memoryview] = {}
        for _ in range(connections):
            sock = socket.create_connection(parse_address(address), _LIMIT_S)
            sock.setblocking(False)
            self._readers[sock] = FrameReader()
            self._selector.register(sock, selectors.EVENT_READ)

    def close(self) -> None:
        """All at once."""
        self._selector.close()
        for sock in self._readers:
            sock.close()
        self._readers = {}

    def ask(self, frames: Iterable[bytes], answers: int | None = None) -> list[tuple]:
        """Send these, in turn on each connection, and wait for so many answers (None: for one
        each); these, as (kind, request id, body)."""
        sockets = list(self._readers)
        pieces: list[list[bytes]] = [[] for _ in sockets]
        count = 0
        for count, frame in enumerate(frames, 1):
            pieces[count % len(sockets)].append(frame)
        self._left = {
            sock: memoryview(b"".join(piece)) for sock, piece in zip(sockets, pieces) if piece
        }
        for sock in self._left:
            self._selector.modify(sock, selectors.EVENT_READ | selectors.EVENT_WRITE)
        found: list[tuple] = []
        until = time.monotonic() + _LIMIT_S
        while self._left or len(found) < (count if answers is None else answers):
            if time.monotonic() > until:
                raise RaftnetError(f"{len(found)} answers of {answers or count} in {_LIMIT_S} s")
            for key, events in self._selector.select(1.0):
                self._serve(key.fileobj, events, found)  # type: ignore[arg-type]
        return found

    def _serve(self, sock: socket.socket, events: int, found: list[tuple]) -> None:
        if events & selectors.EVENT_WRITE:
            left = self._left[sock]
            left = left[sock.send(left[:_RECEIVE_BYTES]) :]
            if left:
                self._left[sock] = left
            else:
                del self._left[sock]
                self._selector.modify(sock, selectors.EVENT_READ)
        if events & selectors.EVENT_READ:
            data = sock.recv(_RECEIVE_BYTES)
            if not data:
                raise RaftnetError("the node has closed a connection")
            found += self._readers[sock].feed(data)


def request(*pieces: bytes, session: bytes = requests.NO_SESSION, first: int = 1) -> bytes:
    """A frame with these commands, which get the sequences from `first` on."""
    return encode_frame(
        Kind.REQUEST, 1, requests.encode_request(session, first, first - 1, list(pieces))
    )


def read(command: bytes) -> bytes:
    """A frame that asks for a reading command."""
    return encode_frame(Kind.READ, 1, requests.encode_read(False, command))


def waits(queue: bytes, count: int) -> list[bytes]:
    """Frames with a LEASE each, which waits for ten minutes in a session of its own."""
    command = queuecommands.encode_lease(queue, 60_000, 1, 600_000)
    return [request(command, session=b"%016d" % number) for number in range(1, count + 1)]


def results(answers: list[tuple]) -> Iterator[tuple[int, bytes]]:
    """(status, payload) of each command. Raises RaftnetError where a request was refused."""
    for kind, _, body in answers:
        if kind != Kind.REPLY:
            raise RaftnetError(f"an answer of kind {kind}: {requests.decode_error(body)}")
        reply = requests.decode_reply(body)
        if reply.refusal is not None:
            raise RaftnetError(f"refused: {reply.refusal}")
        yield from reply.results or []


def refusals(answers: list[tuple]) -> Iterator[tuple[int, str]]:
    """(error code, text) of what was refused; the text as the client library has it."""
    for kind, _, body in answers:
        if kind == Kind.ERROR:
            code, _, text = requests.decode_error(body)
            yield code, text
            continue
        reply = requests.decode_reply(body)
        if reply.refusal is not None:
            yield reply.refusal
        for status, payload in reply.results or []:
            if status == Status.LIMIT:
                yield ErrorCode.TOO_LARGE, LIMIT_MEANING.get(payload.decode(), payload.decode())
