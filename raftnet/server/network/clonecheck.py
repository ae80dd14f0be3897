"""A check that this data directory is not also in use at its node's previous address.

Cloning a machine also copies the data directory, and with it the node's id. The members would take
the copy for the same node at a new address, and switch to it. So a node whose address has changed
checks its old address before it contacts any member.
"""

import socket
from typing import TYPE_CHECKING

from raftnet.errors import PinError, RaftnetError
from raftnet.wire import greeting
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader, Kind

if TYPE_CHECKING:
    from raftnet.server.network.security import Security

_READ_BYTES = 4096


def runs_at(address: str, node_id: int, limit_s: float, security: Security | None = None) -> bool:
    """Return whether the node `node_id` answers at `address`.

    `limit_s` is the timeout for connecting and for each read. Raises PinError if a node answers
    there that does not share a secret with this one.
    """
    try:
        with socket.create_connection(parse_address(address), limit_s) as sock:
            return _ask_node_id(sock, address, security) == node_id
    except PinError as error:
        # `is_plain` means that the other side answered without TLS.
        if error.is_plain and security is not None and security.allows_plain:
            return runs_at(address, node_id, limit_s)  # try again without TLS
        raise
    except OSError, UnicodeError, RaftnetError:
        return False  # nothing listens there, or another program does


def _ask_node_id(sock: socket.socket, address: str, security: Security | None) -> int:
    """Greet the node at the other end, over TLS if there is a secret, and return its id."""
    tls = None
    output = greeting.FRAME
    if security is not None:
        tls = security.dial()  # only makes the client's TLS state; `sock` is connected already
        sock.sendall(tls.handshake())
        while not tls.is_established:
            sock.sendall(tls.handshake(_receive(sock)))
        output = tls.encrypt(security.auth_frame(tls) + output)
    sock.sendall(output)
    reader = FrameReader(_READ_BYTES)
    while reader.error is None:
        data = _receive(sock)
        if tls is not None:
            data = tls.decrypt(data)
        for frame in reader.feed(data):
            kind, _, _ = frame
            if kind != Kind.AUTH_REPLY:  # with TLS, that reply precedes the one to the greeting
                return greeting.read_reply(address, frame).node_id
    raise reader.error


def _receive(sock: socket.socket) -> bytes:
    data = sock.recv(_READ_BYTES)
    if not data:
        raise ConnectionError("closed by the other side")
    return data
