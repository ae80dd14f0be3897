"""The packed form in which a message keeps its history: one Event for each failure or move.

A tuple of Events takes about 200 bytes for each failure, and one packed event 45. A packed History
is the tuple (numbers, consumer 1, text 1, consumer 2, text 2, ...), or () without events. Its first
item holds the numeric fields of all events. Recent equal texts are one object, and so are the equal
histories of messages that failed together.
"""

from collections.abc import Iterable
from functools import lru_cache
from struct import Struct

from raftnet.wire.queueresults import Event

# (numbers, consumer 1, text 1, consumer 2, text 2, ...), or () if there is no event.
History = tuple[bytes, ...]
# The history of a message that has no event, but has waited after a delivery. It shows that work
# on the message has begun. The first event replaces it, and shows the same.
WAITED: History = (b"",)
_NUMBERS = Struct(">QQQIB")  # the fields of an Event before its texts


@lru_cache(maxsize=1_000)
def shared(text: bytes) -> bytes:
    """Return an equal bytes object from the cache if there is one, or else `text` itself.

    Equal texts thus become one object, which saves memory and cache misses.
    """
    return text


def pack(events: Iterable[Event]) -> History:
    """Return the packed form of these events."""
    history: History = ()
    for event in events:
        history = _appended(history, event)
    return history


def unpack(history: History) -> tuple[Event, ...]:
    """Return the events, the oldest first."""
    if not history:
        return ()
    packed_events = zip(_NUMBERS.iter_unpack(history[0]), history[1::2], history[2::2], strict=True)
    events = [Event._make((*numbers, consumer, text)) for numbers, consumer, text in packed_events]
    return tuple(events)


@lru_cache(maxsize=100)
def longer(history: History, event: Event, events_max: int, text_bytes_max: int) -> History:
    """Return the history with one more event. The first and the last event always stay. Of the
    events between them, the oldest are dropped until the history is within the limits."""
    history = _appended(history, event)
    while len(history) > 5:  # more than two events: the numbers, and two items for each
        event_count = len(history) // 2
        if event_count <= events_max and sum(map(len, history[1:])) <= text_bytes_max:
            break
        # Drop the second event: its numbers, and its consumer and text at the indexes 3 and 4.
        numbers = history[0][: _NUMBERS.size] + history[0][2 * _NUMBERS.size :]
        history = (numbers, *history[1:3], *history[5:])
    return history


def _appended(history: History, event: Event) -> History:
    """Return the history with one more event. No old event is dropped, however long it gets."""
    numbers = _NUMBERS.pack(*event[:5])  # the fields before the consumer and the text
    if history:
        numbers = history[0] + numbers
    # `shared` interns a text, so that equal texts are one object.
    return (numbers, *history[1:], shared(event.consumer), shared(event.text))
