"""HttpServer: listens, and has the time. See connection.py for what it does with a client.

Not the standard library's http.server: there each of a thousand waiting requests has a thread.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable

from raftnet.web.http.connection import Connection
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Begin
from raftnet.web.http.room import Room

_ACCEPTED_MAX = 100  # in one turn of the loop
_BACKLOG = 1024  # who may wait for that
# Of an answer, the system takes no more than this before the client's machine has the rest. Else it
# would take megabytes, and what nobody reads would seem to have arrived.
_UNSENT_BYTES = 16 * 1024

Wrap = Callable[[Connection], asyncio.BaseProtocol]


class HttpServer:
    """`begin` is asked as soon as the head of a request has come: it gives who answers, or raises
    Problem. `wrap` puts a layer such as TLS under each connection. Belongs to the event loop that
    runs."""

    def __init__(
        self, begin: Begin, limits: Limits | None = None, wrap: Wrap | None = None
    ) -> None:
        self._wrap = wrap
        self._loop = asyncio.get_running_loop()
        self._room = Room(limits or Limits())
        self._begin = begin
        self._listening: list[asyncio.Server] = []
        self._timer = self._loop.call_later(self._room.limits.look_s, self._look)

    async def listen(self, host: str, port: int) -> tuple[str, int]:
        """Serve there too; port 0 is a free one. Gives where that is. Raises OSError."""
        server = await self._loop.create_server(self._connection, host, port, backlog=_ACCEPTED_MAX)
        self._listening.append(server)
        for listening in server.sockets:
            with listening.dup() as same:
                same.listen(_BACKLOG)
                with contextlib.suppress(AttributeError, OSError):  # Windows has no such limit
                    same.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES)
        address: tuple[str, int] = server.sockets[0].getsockname()[:2]
        return address

    def _connection(self) -> asyncio.BaseProtocol:
        connection = Connection(self._begin, self._room, self._loop)
        return connection if self._wrap is None else self._wrap(connection)

    def _look(self) -> None:
        self._room.look()
        for connection in tuple(self._room.connections):
            connection.look()
        self._timer = self._loop.call_later(self._room.limits.look_s, self._look)

    async def close(self) -> None:
        """Listen no more, end requests that wait with 503, and give the others a while."""
        room = self._room
        room.is_stopping = True
        for server in self._listening:
            server.close()
        for _ in range(2):
            await asyncio.sleep(0)  # what has come already is read first
        for harshly in (False, True):
            for connection in tuple(room.connections):
                connection.stop(harshly)
            try:
                await asyncio.wait_for(room.empty.wait(), room.limits.stop_s)
            except TimeoutError:
                continue
            break
        for connection in tuple(room.connections):
            connection.give_way()
        self._timer.cancel()
