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

_REREAD_LENGTHS = (2 * 1024, 32 * 1024, WireConfig().message_bytes_max)  # tried in this order
_READ_BYTES_MAX = 4 * 1024 * 1024  # for each of these lengths


async def body_previews(
    queue: AsyncQueue, leader: str, messages: list[Listed], length: int
) -> list[Listed]:
    """Return the messages without their envelopes. If an envelope has filled a message's preview,
    read that message again, to get the first `length` bytes of its body.

    A preview stays shorter, or empty, if its message has left the queue or too many bytes would
    have to be read."""
    by_id = {message.id: message for message in messages}
    for read_length in _REREAD_LENGTHS:
        ids_to_reread = [
            message.id for message in by_id.values() if _needs_longer_preview(message, length)
        ]
        # Read only as many messages as the limit on the bytes allows.
        reads = [
            queue.inspect(1, leader, id=message_id, preview=read_length)  # at most 1 message
            for message_id in ids_to_reread[: _READ_BYTES_MAX // read_length]
        ]
        for _, page in await asyncio.gather(*reads):
            for reread in page:
                longer_preview = reread.message
                by_id[reread.id] = with_data(by_id[reread.id], longer_preview)
    return [_preview(message, length) for message in by_id.values()]


def _needs_longer_preview(message: Listed, length: int) -> bool:
    """Return whether a message must be read again, because its envelope leaves fewer than `length`
    bytes of the body in the preview."""
    if not message.message.startswith(MARK) or len(message.message) == message.size:
        return False
    unwrapped = without_envelope(message)
    ends_in_envelope = unwrapped.size == message.size  # an incomplete envelope is not removed
    return ends_in_envelope or len(unwrapped.message) < length


def _preview(message: Listed, length: int) -> Listed:
    """Remove a message's envelope, and cut the body to `length` bytes. The body is empty if the
    bytes that were read end within the envelope. A message without an envelope is returned
    unchanged."""
    if not message.message.startswith(MARK):
        return message
    unwrapped = without_envelope(message)
    ends_in_envelope = unwrapped.size == message.size and len(message.message) < message.size
    if ends_in_envelope:
        return with_data(unwrapped, b"")
    return with_data(unwrapped, unwrapped.message[:length])
