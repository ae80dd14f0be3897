"""Opens the non-blocking sockets of all load generators."""

import socket
from typing import TYPE_CHECKING

from raftnet.client.blocking.connection import open_socket
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.wire.address import parse_address

if TYPE_CHECKING:
    from raftnet.security.tls import Tls


def dial(server: Endpoint | str, timeout_s: float) -> socket.socket:
    """Connect to an Endpoint's first node, or to another program at HOST:PORT. Raises OSError.

    A node gets the Endpoint's greeting. The reply is not awaited, because that would cost a round
    trip, and count.py's nodes answer only when they are stepped. The caller must skip frames whose
    request id it did not send, as ClientSession does. A node that refuses the greeting closes the
    connection. An Endpoint with a credential needs `dial_node`."""
    assert not (isinstance(server, Endpoint) and server.credentials)
    address, greeting = (
        (server.address, server.greeting()) if isinstance(server, Endpoint) else (server, b"")
    )
    sock = socket.create_connection(parse_address(address), timeout_s)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.sendall(greeting)
        sock.setblocking(False)
    except BaseException:
        sock.close()
        raise
    return sock


def dial_node(node: Endpoint, timeout_s: float) -> tuple[socket.socket, Tls | None]:
    """Connect like `dial`, and also return the Tls through which all data must pass if the Endpoint
    has a credential. Raises OSError, or RaftnetError if the node refuses the credential."""
    if not node.credentials:
        return dial(node, timeout_s), None
    sock, tls = open_socket(node, clock() + timeout_s)
    assert tls is not None
    try:
        sock.sendall(tls.encrypt(node.greeting()))  # a new socket has room for it
    except BaseException:
        sock.close()
        raise
    return sock, tls
