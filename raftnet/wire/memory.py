"""The bodies of MEMORY and MEMORY_REPLY (peers.md, Operator frames).

Rule: MEMORY_REPLY may grow. A reader takes the fields that it knows and leaves the rest alone.
"""

import struct
from typing import NamedTuple

from raftnet.wire.requests import check_end, unpack_flag, unpack_head

_REPLY = struct.Struct(">QQB")      # used, limit, full


class MemoryUse(NamedTuple):
    """What a node says of its memory."""

    used: int           # bytes
    limit: int          # bytes; 0: not known
    full: bool          # it leads, and refuses what would make queues and keys hold more


def decode_memory(body: bytes) -> None:
    """MEMORY has no body. Raises MalformedError."""
    check_end(0, body, "MEMORY")


def encode_memory_reply(use: MemoryUse) -> bytes:
    """Body of MEMORY_REPLY."""
    return _REPLY.pack(*use)


def decode_memory_reply(body: bytes) -> MemoryUse:
    """What it says; raises MalformedError."""
    used, limit, full = unpack_head(_REPLY, body, "MEMORY_REPLY")
    return MemoryUse(used, limit, unpack_flag(full))
