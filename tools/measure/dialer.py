"""Opens the non-blocking sockets of all load generators."""

import socket

from raftnet.client.core.endpoint import Endpoint
from raftnet.wire.address import parse_address


def dial(server: Endpoint | str, timeout_s: float) -> socket.socket:
    """Connect to an Endpoint's first node, or to another program at HOST:PORT. Raises OSError.

    A node gets the Endpoint's greeting. The reply is not awaited, because that would cost a round
    trip, and count.py's nodes answer only when they are stepped. The caller must skip frames whose
    request id it did not send, as ClientSession does. A node that refuses the greeting closes the
    connection."""
    address, greeting = ((server.address, server.greeting()) if isinstance(server, Endpoint)
                         else (server, b""))
    sock = socket.create_connection(parse_address(address), timeout_s)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.sendall(greeting)
        sock.setblocking(False)
    except BaseException:
        sock.close()
        raise
    return sock
