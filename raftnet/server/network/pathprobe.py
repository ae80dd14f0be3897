"""PathProbe: notices quickly that a path to another node works again.

During a partition, TCP doubles the wait before each retransmission, so a connection may stay silent
for seconds after the path has healed. A probe is a new TCP handshake with a short time limit. It
never succeeds on a slow path, where silence is normal and a new connection would not help.
"""

import errno
import socket
from collections.abc import Callable

from raftnet.server.network.loop import WRITE, Loop
from raftnet.server.network.resolver import Place
from raftnet.server.network.sockets import dialling_socket, is_connected_to_itself

PROBE_MS = 200


class PathProbe:
    """One handshake, which carries no data. If it succeeds before `close`, it calls `on_open`."""

    def __init__(self, loop: Loop, place: Place, port: int, on_open: Callable[[], None]) -> None:
        self._loop = loop
        self._sock: socket.socket | None = None
        family, socket_address = place  # a resolved address, as from getaddrinfo, without a port
        host, _, *ipv6_fields = socket_address
        try:
            self._sock = dialling_socket(family)
            error_code = self._sock.connect_ex((host, port, *ipv6_fields))
        except OSError:
            error_code = -1
        if self._sock is not None and error_code in (0, errno.EINPROGRESS):
            loop.watch(self._sock, WRITE, lambda _: self._finish(on_open))
        else:
            self.close()

    def _finish(self, on_open: Callable[[], None]) -> None:
        """Close the socket once the handshake has ended, and call `on_open` if it succeeded."""
        sock = self._sock
        # On its own host, a socket can connect to itself by chance. That is no success.
        is_open = sock is not None and not (
            sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or is_connected_to_itself(sock)
        )
        self.close()
        if is_open:
            on_open()

    def close(self) -> None:
        """Give up the handshake, unless it has ended."""
        if self._sock is not None:
            self._loop.forget(self._sock)
            self._sock.close()
            self._sock = None
