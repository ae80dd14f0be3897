"""Removes the envelopes of messages for HTTP responses.

A message that was sent through SQS with attributes is stored in an *envelope* (wire/envelope.py),
which begins with MARK and holds the attributes and the body. An *inspected* message is a row of a
listing: a named tuple whose field `message` has the stored bytes, or only their start (a preview).

Only responses lose the envelope. The web process returns a message to its queue by its receipt,
so the stored bytes never change.
"""

from collections.abc import Iterable

from raftnet.client.values.messages import Message
from raftnet.wire.envelope import MARK, unwrap
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Inspected


def strip_envelopes(messages: Iterable[Message]) -> None:
    """Replace the data of each message with its body."""
    for message in messages:
        if message.data.startswith(MARK):
            message.data = unwrap(message.data).body


def without_envelope[AnyInspected: Inspected](message: AnyInspected) -> AnyInspected:
    """Return an inspected message with only its body."""
    stored = message.message
    if not stored.startswith(MARK):
        return message
    body = unwrap(stored).body  # all of `stored`, if that is a preview with an incomplete envelope
    stripped = with_data(message, body)
    # The subclass Listed adds attributes to the tuple. Its `size` must not count the envelope.
    if isinstance(stripped, Listed):
        stripped.size -= len(stored) - len(body)
    return stripped


def with_data[AnyInspected: Inspected](message: AnyInspected, data: bytes) -> AnyInspected:
    """Return a copy of an inspected message with `data` in place of its stored bytes."""
    copy = message._replace(message=data)
    # `_replace` copies only the tuple's fields, but a subclass also has instance attributes.
    if type(copy) is not Inspected:
        vars(copy).update(vars(message))
    return copy
