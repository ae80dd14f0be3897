"""Served: an HttpServer and its clients, raw sockets, in one event loop.

`Pipe` does without sockets: a connection is given bytes in any slicing, and what it writes is kept.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from raftnet.web.http.connection import Connection
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Request, Response, Work
from raftnet.web.http.room import Room
from raftnet.web.http.server import HttpServer

LIMIT_S = 30.0
HOST = "127.0.0.1"


async def echo(request: Request) -> Response:
    """Says what it was asked."""
    return Response(
        200,
        b"%s %s?%s " % (request.method.encode(), request.path.encode(), request.query.encode())
        + request.body,
    )


def begin_echo(_: Request) -> Work:
    """For an HttpServer."""
    return Work(echo, 1 << 20)


class Peer:
    """A client's socket."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter):
        self.reader, self.writer = reader, writer

    async def read_answer(self, method: str = "GET") -> tuple[int, dict[str, str], bytes]:
        """Status, headers by small names, body; of one that has a length or chunks."""
        head = (await self.reader.readuntil(b"\r\n\r\n")).decode("latin-1")
        first, *lines = head[:-4].split("\r\n")
        status = int(first.split(" ")[1])
        headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
        if method == "HEAD" or status in (100, 204, 304):
            return status, headers, b""
        if "transfer-encoding" not in headers:
            return status, headers, await self.reader.readexactly(int(headers["content-length"]))
        body = b""
        while size := int(await self.reader.readuntil(b"\r\n"), 16):
            body += (await self.reader.readexactly(size + 2))[:-2]
        await self.reader.readexactly(2)
        return status, headers, body

    async def ask(self, data: bytes, method: str = "GET") -> tuple[int, dict[str, str], bytes]:
        """One answer."""
        self.writer.write(data)
        return await self.read_answer(method)

    async def rest(self) -> bytes:
        """All that comes until the server closes."""
        return await self.reader.read()


@contextlib.asynccontextmanager
async def serving(
    begin: Callable[[Request], Work] = begin_echo, limits: Limits | None = None, wrap=None
) -> AsyncIterator[Served]:
    """A server that is closed at the end of the block."""
    async with asyncio.timeout(LIMIT_S):
        served = Served(HttpServer(begin, limits, wrap))
        served.port = (await served.server.listen(HOST, 0))[1]
        try:
            yield served
        finally:
            for peer in served.peers:
                peer.writer.close()
            await served.server.close()


class Served:
    """Where it listens, and who has connected."""

    def __init__(self, server: HttpServer):
        self.server = server
        self.port = 0
        self.peers: list[Peer] = []

    async def connect(self) -> Peer:
        """One more client."""
        peer = Peer(*await asyncio.open_connection(HOST, self.port))
        self.peers.append(peer)
        return peer

    async def ask(self, data: bytes, method: str = "GET") -> tuple[int, dict[str, str], bytes]:
        """One answer, on a connection of its own."""
        return await (await self.connect()).ask(data, method)


class Pipe(asyncio.Transport):
    """`written` is what the client would read; `ended`: the server sends nothing more;
    `is_paused`: it reads nothing for now."""

    def __init__(self, begin: Callable[[Request], Work], room: Room):
        super().__init__()
        self.written = b""
        self.ended = False
        self.is_paused = False
        self.connection = Connection(begin, room, asyncio.get_running_loop())
        self.connection.connection_made(self)

    def feed(self, data: bytes) -> None:
        """The client sends that."""
        if not self.ended:
            self.connection.get_buffer(-1)[: len(data)] = data
            self.connection.buffer_updated(len(data))

    def write(self, data: bytes) -> None:
        assert not self.ended, "nothing may follow"
        self.written += data

    def write_eof(self) -> None:
        self.ended = True

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        self.ended = True

    abort = close

    def is_closing(self) -> bool:
        return self.ended

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """All that is written leaves at once."""
