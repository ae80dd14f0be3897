"""The bodies of MEMORY and MEMORY_REPLY (peers.md, Operator frames).

Rule: MEMORY_REPLY may grow. A reader takes the fields that it knows and leaves the rest alone.
"""

import struct
from typing import NamedTuple

from raftnet.wire.requests import check_end, unpack_flag, unpack_head

_REPLY = struct.Struct(">QQB")  # used, limit, full
_DISK = struct.Struct(">QQQ")  # free, needed, disk id; optional, after the fields above


class MemoryUse(NamedTuple):
    """What a node says of its memory."""

    used: int  # bytes
    limit: int  # bytes; 0: not known
    full: bool  # it leads, and refuses what would make queues and keys hold more


class DiskUse(NamedTuple):
    """A node's report about the disk with its data directory."""

    free: int  # bytes
    needed: int  # free bytes that its next snapshot needs
    disk_id: int  # equal on nodes that share a disk; 0: unknown


def decode_memory(body: bytes) -> None:
    """MEMORY has no body. Raises MalformedError."""
    check_end(0, body, "MEMORY")


def encode_memory_reply(use: MemoryUse, disk: DiskUse | None = None) -> bytes:
    """Body of MEMORY_REPLY."""
    return _REPLY.pack(*use) + (b"" if disk is None else _DISK.pack(*disk))


def decode_memory_reply(body: bytes) -> MemoryUse:
    """What it says; raises MalformedError."""
    used, limit, full = unpack_head(_REPLY, body, "MEMORY_REPLY")
    return MemoryUse(used, limit, unpack_flag(full))


def decode_disk_use(body: bytes) -> DiskUse | None:
    """Return the disk fields of a MEMORY_REPLY, or None if it has none."""
    if len(body) < _REPLY.size + _DISK.size:
        return None
    return DiskUse(*_DISK.unpack_from(body, _REPLY.size))
