"""HttpServer: accepts connections, and checks their time limits. connection.py serves each one.

The standard library's http.server is not used, because it needs a thread for each of a thousand
waiting requests.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable

from raftnet.web.http.connection import Connection
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Begin
from raftnet.web.http.room import Room

_ACCEPTED_MAX = 100  # connections accepted in one turn of the event loop
_BACKLOG = 1024  # connections that may wait to be accepted
# The most unsent bytes of a response that the kernel buffers. Without this limit it would take
# megabytes, and a response that nobody reads would seem to have arrived.
_UNSENT_BYTES = 16 * 1024

Wrap = Callable[[Connection], asyncio.BaseProtocol]


class HttpServer:
    """An HTTP/1.1 server on the running event loop.

    `begin` is called as soon as a request's headers have arrived. It returns a Work, which has the
    request's handler, or raises Problem. `wrap` puts a layer such as TLS under each connection.
    `_room` has the set of open connections, their limits, and the clock for their timeouts.
    """

    def __init__(
        self, begin: Begin, limits: Limits | None = None, wrap: Wrap | None = None
    ) -> None:
        self._wrap = wrap
        self._loop = asyncio.get_running_loop()
        self._room = Room(limits or Limits())
        self._begin = begin
        self._listeners: list[asyncio.Server] = []
        self._timer = self._loop.call_later(self._room.limits.look_s, self._check_time_limits)

    async def listen(self, host: str, port: int) -> tuple[str, int]:
        """Listen on one more address, and return the bound host and port. Port 0 picks a free port.
        Raises OSError."""
        server = await self._loop.create_server(
            self._new_protocol, host, port, backlog=_ACCEPTED_MAX
        )
        self._listeners.append(server)
        for listening in server.sockets:
            # asyncio uses `backlog` both as the number of accepts per loop turn and as the kernel's
            # backlog. Raise the latter with a second `listen`. asyncio's socket wrapper lacks
            # that method, so call it on a duplicate.
            with listening.dup() as duplicate:
                duplicate.listen(_BACKLOG)
                # Limit the unsent bytes that the kernel buffers. Windows has no such option.
                with contextlib.suppress(AttributeError, OSError):
                    duplicate.setsockopt(
                        socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES
                    )
        address: tuple[str, int] = server.sockets[0].getsockname()[:2]
        return address

    def _new_protocol(self) -> asyncio.BaseProtocol:
        connection = Connection(self._begin, self._room, self._loop)
        if self._wrap is None:
            return connection
        return self._wrap(connection)

    def _check_time_limits(self) -> None:
        """Advance the clock and check the time limits of all connections, every `look_s`."""
        self._room.look()
        for connection in tuple(self._room.connections):
            connection.look()
        self._timer = self._loop.call_later(self._room.limits.look_s, self._check_time_limits)

    async def close(self) -> None:
        """Stop listening, and end all connections.

        Long polls get 503 at once. Other requests get `stop_s` to finish, and are then cancelled.
        Connections that are still open after another `stop_s` are aborted.
        """
        room = self._room
        room.is_stopping = True
        for server in self._listeners:
            server.close()
        # First let the event loop read the input that has already arrived. That takes two turns,
        # because in the first one this task resumes before the sockets are read.
        for _ in range(2):
            await asyncio.sleep(0)
        for harshly in (False, True):  # the second round also cancels the remaining requests
            for connection in tuple(room.connections):
                connection.stop(harshly)
            try:
                await asyncio.wait_for(room.empty.wait(), room.limits.stop_s)
            except TimeoutError:
                continue
            break
        for connection in tuple(room.connections):  # abort those that are still open
            connection.give_way()
        self._timer.cancel()
