"""Message bodies without the envelope in which SQS stores attributes (wire/envelope.py).

Only responses lose the envelope. The web process returns a message to its queue by its receipt,
so the stored bytes never change.
"""

from collections.abc import Iterable
from typing import TypeVar

from raftnet.client.values.messages import Message
from raftnet.wire.envelope import MARK, unwrap
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Inspected

_Inspected = TypeVar("_Inspected", bound=Inspected)


def strip_envelopes(messages: Iterable[Message]) -> None:
    """Replace the data of each message with its body."""
    for message in messages:
        if message.data.startswith(MARK):
            message.data = unwrap(message.data).body


def without_envelope(message: _Inspected) -> _Inspected:
    """Return an inspected message with only its body. A preview that ends inside its envelope is
    returned unchanged."""
    if not message.message.startswith(MARK):
        return message
    found = with_data(message, unwrap(message.message).body)
    if isinstance(found, Listed):
        found.size -= len(message.message) - len(found.message)
    return found


def with_data(message: _Inspected, data: bytes) -> _Inspected:
    """Return a copy of an inspected message that has these bytes."""
    found = message._replace(message=data)
    if type(found) is not Inspected:  # a subclass has more than the tuple's fields
        vars(found).update(vars(message))
    return found
