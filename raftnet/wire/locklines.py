"""The bodies of the frames with which a client waits for a lock (protocol.md, Waiting for a lock).

The node's side is in node/serving/locklines.py, and the client's in client/core/placeinline.py.
"""

import struct

from raftnet.errors import MalformedError
from raftnet.wire.fields import encode_name, take_name
from raftnet.wire.requests import check_end, unpack_head

# The two bodies of a TURN.
WAIT = b"\x00"
GO = b"\x01"

_WAITED = struct.Struct(">Q")


def encode_line_up(key: bytes, waited_ms: int) -> bytes:
    """Return the body of a LINE_UP."""
    return _WAITED.pack(waited_ms) + encode_name(key)


def decode_line_up(body: bytes) -> tuple[bytes, int]:
    """Return the key and the time that the client has waited. Raises MalformedError."""
    (waited_ms,) = unpack_head(_WAITED, body, "LINE_UP")
    key, end = take_name(body, _WAITED.size)
    check_end(end, body, "LINE_UP")
    return key, waited_ms


def decode_turn(body: bytes) -> bool:
    """Return whether a TURN tells the client to take the lock. Raises MalformedError."""
    if body not in (WAIT, GO):
        raise MalformedError("TURN: the body must be one flag")
    return body == GO
