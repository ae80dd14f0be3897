"""Previews of message bodies, without the envelopes of SQS.

An *envelope* holds a message's SQS attributes, and is stored before the body. A node cuts a preview
from the stored bytes, so an envelope can fill all of it. Only such messages are read again, with
longer previews and within a limit on the bytes.

In a listed message, `message` is the preview, and `size` the length of all stored bytes. An
envelope starts with MARK. `without_envelope` removes it and reduces `size`, but changes nothing if
the preview ends within the envelope.
"""

import asyncio

from raftnet.client.aio.queue import AsyncQueue
from raftnet.config import WireConfig
from raftnet.web.api.envelopes import with_data, without_envelope
from raftnet.wire.envelope import MARK
from raftnet.wire.listings import Listed

_LONGER_BYTES = (2 * 1024, 32 * 1024, WireConfig().message_bytes_max)  # tried in this order
_READ_BYTES_MAX = 4 * 1024 * 1024  # for each of these lengths


async def body_previews(
    queue: AsyncQueue, leader: str, messages: list[Listed], length: int
) -> list[Listed]:
    """Return the messages with the size and the first `length` bytes of their bodies. A preview is
    shorter, or empty, if its message has left the queue or the limit is reached."""
    by_id = {message.id: message for message in messages}
    for longer in _LONGER_BYTES:
        short_ids = [message.id for message in by_id.values() if _is_short(message, length)]
        # Read only as many messages as the limit on the bytes allows.
        reads = [
            queue.inspect(1, leader, id=message_id, preview=longer)
            for message_id in short_ids[: _READ_BYTES_MAX // longer]
        ]
        for _, page in await asyncio.gather(*reads):
            for reread in page:
                by_id[reread.id] = with_data(by_id[reread.id], reread.message)
    return [_preview(message, length) for message in by_id.values()]


def _is_short(message: Listed, length: int) -> bool:
    """Return whether a message must be read again, because its envelope leaves fewer than `length`
    bytes of the body in the preview."""
    if not message.message.startswith(MARK) or len(message.message) == message.size:
        return False
    body = without_envelope(message)
    ends_in_envelope = body.size == message.size  # an incomplete envelope is not removed
    return ends_in_envelope or len(body.message) < length


def _preview(message: Listed, length: int) -> Listed:
    """Return the message without its envelope, if it has one, and then with at most `length` bytes
    of its body. The body is empty if the bytes that were read end within the envelope."""
    if not message.message.startswith(MARK):
        return message
    body = without_envelope(message)
    ends_in_envelope = body.size == message.size and len(message.message) < message.size
    if ends_in_envelope:
        return with_data(body, b"")
    return with_data(body, body.message[:length])
