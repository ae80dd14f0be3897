"""BODIES and BODIES_REPLY, with which a node repairs damaged pages (peers.md, Repair).

A *page* is a file with the message bodies of a backlog. A node with a damaged page asks another
node for those bodies. The *tag* of a request is repeated in its reply. A node is *stalled* if it
applies no log entries until its own pages are repaired.

Each `take` function returns a value and the offset after it. *Counted* bytes follow their length.
"""

import struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields

WANTED_MAX = 256
_BYTES_MAX = 4 << 20  # the total size of the message bodies in one reply
_REQUEST = struct.Struct(">Q16s")  # tag, cluster id
_WANTED = struct.Struct(">QQI")  # id, sent_ms, size; these follow the queue's name
_REPLY = struct.Struct(">QQ")  # tag, applied index


class Wanted(NamedTuple):
    """A message whose body is requested.

    In a sharded store, a queue may get the same id again from another shard, so the enqueue time
    and the size must match too.
    """

    queue: bytes
    id: int
    sent_ms: int
    size: int


class Bodies(NamedTuple):
    """A BODIES_REPLY. A body is empty if the node has no good copy of it."""

    tag: int
    applied_index: int
    is_stalled: bool
    bodies: list[bytes]


def encode_bodies(tag: int, cluster_id: bytes, wanted: list[Wanted]) -> bytes:
    """Encode a BODIES request, which asks another node for the bodies of the wanted messages."""
    parts = [_REQUEST.pack(tag, cluster_id)]
    for message in wanted:
        parts.append(fields.encode_name(message.queue))
        parts.append(_WANTED.pack(message.id, message.sent_ms, message.size))
    return b"".join(parts)


def decode_bodies(body: bytes) -> tuple[int, bytes, list[Wanted]]:
    """Return the tag, the cluster id and the wanted messages. Raises MalformedError."""
    (tag, cluster_id), offset = fields.take(_REQUEST, body, 0)
    wanted: list[Wanted] = []
    while offset < len(body) and len(wanted) < WANTED_MAX:
        queue, offset = fields.take_name(body, offset)
        numbers, offset = fields.take(_WANTED, body, offset)  # id, sent_ms, size
        wanted.append(Wanted(queue, *numbers))
    if offset < len(body) or sum(message.size for message in wanted) > _BYTES_MAX:
        raise MalformedError(
            f"BODIES: ask for at most {WANTED_MAX} messages and {_BYTES_MAX} bytes"
        )
    return tag, cluster_id, wanted


def encode_bodies_reply(reply: Bodies) -> bytes:
    """Encode a BODIES_REPLY, which carries the requested message bodies."""
    return b"".join(
        (
            _REPLY.pack(reply.tag, reply.applied_index),
            bytes((reply.is_stalled,)),
            *map(fields.encode_counted, reply.bodies),
        )
    )


def decode_bodies_reply(body: bytes) -> Bodies:
    """Return the contents of a BODIES_REPLY frame. Raises MalformedError."""
    (tag, applied_index), offset = fields.take(_REPLY, body, 0)
    is_stalled, offset = fields.take_flag(body, offset)
    bodies: list[bytes] = []
    while offset < len(body) and len(bodies) < WANTED_MAX:
        data, offset = fields.take_counted(body, offset)
        bodies.append(data)
    fields.check_end(body, offset)
    return Bodies(tag, applied_index, is_stalled, bodies)
