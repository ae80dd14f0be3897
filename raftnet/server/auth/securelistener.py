"""SecureListener: the Listener of a node with a secret.

An accepted connection is a *stranger* (unauthenticated.py) until it is authenticated. Only then
does it become a Connection, and count towards the limit on clients. A *plain* connection has no
TLS, and is accepted only if the node allows that. It may speak a protocol other than raftnet's, and
is then *handed over* to a separate process (network/foreignprotocol.py).
"""

import socket
from collections.abc import Callable
from typing import Any

from raftnet.node.ports import ServerNumbers
from raftnet.security.credentials import ROOT_ID
from raftnet.server.auth.outdatedcallers import OutdatedCallers
from raftnet.server.auth.unauthenticated import Caller, Strangers, unix_ms
from raftnet.server.network.connection import Connection
from raftnet.server.network.foreignprotocol import ForeignProtocol
from raftnet.server.network.listener import Listener
from raftnet.server.network.loop import Loop
from raftnet.server.network.secureconnection import SecureConnection
from raftnet.server.network.security import Security
from raftnet.server.network.serverinterface import ServerInterface
from raftnet.server.network.sockets import send_promptly
from raftnet.wire.auth import encode_auth_reply
from raftnet.wire.durations import Durations
from raftnet.wire.frames import Kind, encode_frame

_EXPIRY_CHECK_MS = 500  # the longest time between two checks for expired tokens
_ROOM_CHECK_MS = 20  # while the strangers' queue is full: room may come at any time


class SecureListener(Listener):
    """A Listener that authenticates each connection. The other arguments are Listener's."""

    def __init__(
        self,
        security: Security,
        server: ServerInterface,
        loop: Loop,
        listeners: list[socket.socket],
        dirty: set[Connection],  # the connections with output that the server must flush
        handover: ForeignProtocol | None,
    ) -> None:
        config = server.config.net
        # Ask for file descriptors for the strangers that are being read or wait unread.
        wanted_sockets = config.strangers_max + config.strangers_queued_max
        super().__init__(server, loop, listeners, dirty, handover, strangers_max=wanted_sockets)
        self._security = security
        self._access = server.replica.access
        allowed_sockets = self._places.strangers_max  # the system may allow fewer than were wanted
        self._strangers = Strangers(server, loop, security, allowed_sockets, self._admit)
        self._outdated = OutdatedCallers()

    def _client_of(self, callback: Callable[[int], None]) -> Any:
        """Return the client or stranger whose bound method this is, or None if it is neither's.

        The event loop asks this, so that it can share its time fairly among clients.
        """
        owner = getattr(callback, "__self__", None)
        if owner in self._strangers.waiting:
            return owner
        return super()._client_of(callback)

    def numbers(self, disk_free_bytes: int | None, syncs: Durations) -> ServerNumbers:
        """Return the server's statistics, including security. `syncs` times the disk writes."""
        numbers = super().numbers(disk_free_bytes, syncs)
        # `waiting` has the strangers that are being read, and `queued` those that are not read yet.
        strangers = len(self._strangers.waiting) + len(self._strangers.queued)
        return numbers._replace(
            security={
                "secrets": len(self._security.secrets),
                "accepts_plain": int(self._security.allows_plain),
                "unauthenticated_connections": strangers,
            },
            # The callers without TLS or with an old secret. The table is built only on demand.
            outdated_callers=lambda: self._outdated.table(self._server.now_ms()),
        )

    def close(self) -> None:
        """Close the strangers, and then everything that a Listener closes."""
        self._strangers.close()
        super().close()

    def deadlines_ms(self) -> list[int]:
        """Return the times at which `tick` has something to do."""
        return [
            *super().deadlines_ms(),
            *self._strangers.deadlines_ms(),
            self._server.now_ms() + _EXPIRY_CHECK_MS,
        ]

    def tick(self, now_ms: int) -> None:
        """Close overdue connections, including those whose token has expired."""
        self._strangers.tick(now_ms)
        self._access.expire(unix_ms())
        super().tick(now_ms)

    def _accept_at(self, listener: socket.socket) -> bool:
        """Accept the waiting connections. Return False if accepting is paused for lack of room."""
        # If all slots are taken, this is when an older connection may be evicted for a new one.
        next_ms = self._next_accept_ms()
        if next_ms > self._server.now_ms():
            self._pause(next_ms)
            return False
        return super()._accept_at(listener)

    def _next_accept_ms(self) -> int:
        """Return when to try the next accept, which also needs room in the strangers' queue."""
        listener_ms = super()._next_accept_ms()
        strangers_ms = min(self._strangers.next_accept_ms(), self._server.now_ms() + _ROOM_CHECK_MS)
        return max(listener_ms, strangers_ms)

    def _accepted(self, sock: socket.socket, name: str) -> None:
        """Treat a newly accepted socket as a stranger. `name` is its remote address."""
        send_promptly(sock)
        self._strangers.add(sock, name)

    def _admit(self, caller: Caller) -> None:
        """Turn an authenticated stranger into a Connection, and answer its AUTH if it sent one."""
        arguments = self._connection_arguments(caller.sock, caller.name)
        secure = None
        if caller.tls is not None:
            secure = SecureConnection(caller.tls, *arguments)
        connection = secure or Connection(*arguments)
        # The grant is what the caller's token allows.
        self._access.admit(connection, caller.grant, caller.token_name, caller.token_id)
        self._take_in(connection)  # from here on, the Listener serves it
        if secure is None or caller.has_old_secret:  # list it in the statistics as outdated
            token_name = caller.token_name
            if caller.token_id == ROOT_ID:
                token_name = ""
            self._outdated.opened(connection, token_name, is_plain=secure is None)
        if secure is not None:
            secure.send_bytes(
                encode_frame(Kind.AUTH_REPLY, caller.request_id, encode_auth_reply(caller.grant))
            )
            secure.take_early(caller.early)  # the bytes that arrived together with AUTH
        elif self._handover is not None:
            self._handover.watch(connection)  # its first byte will show its protocol

    def _closed(self, connection: Connection, reason: str) -> None:
        self._access.forget(connection)
        self._outdated.closed(connection, self._server.now_ms())
        super()._closed(connection, reason)
