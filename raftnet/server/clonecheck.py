"""A check that this data directory is not also running at its node's previous address.

A machine that is cloned takes the directory with it. The copy would be the same node at another
address, and the members would follow it. So a node that was moved asks at its old address first,
before anybody hears of it.
"""

import socket

from raftnet.errors import RaftnetError
from raftnet.wire import greeting
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader

_READ_BYTES = 4096


def runs_at(address: str, node_id: int, limit_s: float) -> bool:
    """Whether a process of that node answers there; `limit_s`: for connecting, and for each part of
    its greeting."""
    try:
        with socket.create_connection(parse_address(address), limit_s) as sock:
            sock.sendall(greeting.FRAME)
            reader = FrameReader(_READ_BYTES)
            while reader.error is None and (data := sock.recv(_READ_BYTES)):
                for frame in reader.feed(data):
                    return greeting.read_reply(address, frame).node_id == node_id
    except (OSError, UnicodeError, RaftnetError):
        pass            # nobody is there, or somebody else
    return False
