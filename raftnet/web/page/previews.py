"""Previews of message bodies, without the envelopes of SQS.

A node cuts a preview from the stored bytes, so an envelope can fill all of it. Only such messages
are read again, with longer previews and within a limit on the bytes.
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
    found = {each.id: each for each in messages}
    for longer in _LONGER_BYTES:
        short = [each.id for each in found.values() if _is_short(each, length)]
        for _, page in await asyncio.gather(
            *(
                queue.inspect(1, leader, id=number, preview=longer)
                for number in short[: _READ_BYTES_MAX // longer]
            )
        ):
            for each in page:
                found[each.id] = with_data(found[each.id], each.message)
    return [_preview(each, length) for each in found.values()]


def _is_short(message: Listed, length: int) -> bool:
    """Return whether an envelope leaves too little room for the body in a preview."""
    if not message.message.startswith(MARK) or len(message.message) == message.size:
        return False
    body = without_envelope(message)
    return body.size == message.size or len(body.message) < length


def _preview(message: Listed, length: int) -> Listed:
    if not message.message.startswith(MARK):
        return message
    body = without_envelope(message)
    ends_in_envelope = body.size == message.size > len(message.message)
    return with_data(body, b"" if ends_in_envelope else body.message[:length])
