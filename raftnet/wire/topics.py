"""The commands on subscriptions, and their results (protocol.md, Topics).

A queue that *subscribes* to a *topic* gets a copy of each message that is sent to the topic.

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

    SUBSCRIBE      name queue, name topic, flag subscribed
    SUBSCRIPTIONS  text prefix, flag by_queue, a cursor (pages.py), u32 limit
"""

import struct

from raftnet.wire import fields, pages
from raftnet.wire.operations import Operation
from raftnet.wire.pages import START, Cursor

_U32 = struct.Struct(">I")


def encode_subscribe(queue: bytes, topic: bytes, subscribed: bool = True) -> bytes:
    """Return a SUBSCRIBE, which adds a subscription, or removes it if `subscribed` is False.

    The reply has the status EMPTY if nothing changed.
    """
    return fields.encode_command(
        Operation.SUBSCRIBE,
        fields.encode_name(queue),
        fields.encode_name(topic),
        bytes((subscribed,)),
    )


def decode_subscribe(command: bytes) -> tuple[bytes, bytes, bool]:
    """Return the queue, the topic and the flag `subscribed` of a SUBSCRIBE."""
    queue, offset = fields.take_name(command)
    topic, offset = fields.take_name(command, offset)
    subscribed, offset = fields.take_flag(command, offset)
    fields.check_end(command, offset)
    return queue, topic, subscribed


def encode_subscriptions(
    prefix: bytes = b"", by_queue: bool = False, after: Cursor = START, limit: int = pages.ROWS_MAX
) -> bytes:
    """Return a SUBSCRIPTIONS command, which lists up to `limit` subscriptions.

    They are listed as pairs (topic, queue), or with `by_queue` as pairs (queue, topic). The listing
    starts after the pair `after`, and has only pairs in which both names start with the prefix.
    """
    return fields.encode_command(
        Operation.SUBSCRIPTIONS,
        fields.encode_text(prefix),
        bytes((by_queue,)),
        pages.encode_pair(after),
        _U32.pack(limit),
    )


def decode_subscriptions(command: bytes) -> tuple[bytes, bool, Cursor, int]:
    """Return the prefix, the flag `by_queue`, the cursor and the limit of a SUBSCRIPTIONS."""
    prefix, offset = fields.take_text(command, 1)
    by_queue, offset = fields.take_flag(command, offset)
    after, offset = pages.take_pair(command, offset)
    (limit,) = fields.take_rest(_U32, command, offset)
    return prefix, by_queue, after, limit


def decode_subscriptions_result(payload: bytes) -> tuple[bool, list[tuple[bytes, bytes]]]:
    """Return whether more rows follow the last one, and the subscriptions as pairs of names."""
    return pages.decode_page(payload, pages.take_pair)
