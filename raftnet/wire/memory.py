"""The bodies of MEMORY and MEMORY_REPLY (peers.md, Operator frames).

Later versions may add fields to MEMORY_REPLY, so a decoder ignores bytes after the known fields.
"""

import struct
from typing import NamedTuple

from raftnet.wire.requests import check_end, unpack_flag, unpack_head

_REPLY = struct.Struct(">QQB")  # used, limit, full
_DISK = struct.Struct(">QQQ")  # free, needed, disk id; optional, after the fields above


class MemoryUse(NamedTuple):
    """A node's report about its memory."""

    used: int  # bytes
    limit: int  # bytes; 0: unknown
    full: bool  # the node is the leader, and refuses writes that would add to queues or keys


class DiskUse(NamedTuple):
    """A node's report about the disk with its data directory."""

    free: int  # bytes
    needed: int  # free bytes that its next snapshot needs
    disk_id: int  # equal on nodes that share a disk; 0: unknown


def decode_memory(body: bytes) -> None:
    """Raise MalformedError unless the body of a MEMORY is empty."""
    check_end(0, body, "MEMORY")


def encode_memory_reply(use: MemoryUse, disk: DiskUse | None = None) -> bytes:
    """Return the body of a MEMORY_REPLY."""
    body = _REPLY.pack(*use)
    if disk is not None:
        body += _DISK.pack(*disk)
    return body


def decode_memory_reply(body: bytes) -> MemoryUse:
    """Return the memory fields of a MEMORY_REPLY. Raises MalformedError."""
    used, limit, full = unpack_head(_REPLY, body, "MEMORY_REPLY")
    return MemoryUse(used, limit, unpack_flag(full))


def decode_disk_use(body: bytes) -> DiskUse | None:
    """Return the disk fields of a MEMORY_REPLY, or None if it has none."""
    if len(body) < _REPLY.size + _DISK.size:
        return None
    return DiskUse(*_DISK.unpack_from(body, _REPLY.size))
