"""A check that this data directory is not also in use at its node's previous address.

A cloned machine includes the directory. The copy would be the same node at another address, and the
members would follow it. So a node that has moved checks its old address before it contacts any
member.
"""

import socket

from raftnet.errors import RaftnetError
from raftnet.wire import greeting
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader

_READ_BYTES = 4096


def runs_at(address: str, node_id: int, limit_s: float) -> bool:
    """Return whether that node answers at `address`. `limit_s` applies to connecting and to each
    read of the greeting."""
    try:
        with socket.create_connection(parse_address(address), limit_s) as sock:
            sock.sendall(greeting.FRAME)
            reader = FrameReader(_READ_BYTES)
            while reader.error is None and (data := sock.recv(_READ_BYTES)):
                for frame in reader.feed(data):
                    return greeting.read_reply(address, frame).node_id == node_id
    except (OSError, UnicodeError, RaftnetError):
        pass            # nothing listens there, or another program does
    return False
