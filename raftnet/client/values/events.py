"""The JSON of an event, as a sender checks it.

A job keeps the first event of each name. One that its workflow cannot read would make the job a
dead letter, so every way of sending an event refuses such a value.

An *envelope* is an object with the event's value and its notes (tasks/serialization/notes.py).
"""

import contextlib

from raftnet.client.values.checks import message_data
from raftnet.client.values.payloads import json_data
from raftnet.errors import MalformedError
from raftnet.input.jsonbounds import VALUE_LEVELS_MAX, JsonLimitError, parse_json
from raftnet.input.jsontext import write_json

NOTES_FIELD = "raftnet_notes"  # the field of a message or an event that has the notes


def event_data(value: object) -> bytes:
    """Return the JSON of an event. Bytes must be JSON already, and any other value is encoded.

    Raises MalformedError if a workflow could not read the event, and RefusedError for its size.
    """
    if not isinstance(value, bytes):
        value = json_data(None, value)
    data = message_data(value, "event")
    try:
        parsed = _parse(data)
    except JsonLimitError as error:
        raise MalformedError(f"the event {error}") from error
    except ValueError as error:
        raise MalformedError(f"the event is not valid JSON: {error}") from error

    # Python's parser accepts two more things that a workflow refuses. Neither can be encoded again.
    try:
        write_json(parsed).encode()
    except UnicodeEncodeError as error:
        surrogate = error.object[error.start]
        raise MalformedError(
            f"the event has the lone surrogate {surrogate!a}, which is not Unicode: remove it, or "
            "send the text as base64"
        ) from error
    except ValueError as error:
        raise MalformedError(
            "the event has a float that JSON cannot hold, such as NaN or 1e999: send it as text"
        ) from error
    return data


def is_envelope(parsed: object) -> bool:
    """Return whether the parsed JSON of an event is an envelope."""
    return type(parsed) is dict and parsed.keys() == {"value", NOTES_FIELD}


def _parse(data: bytes) -> object:
    """Parse an event. An envelope does not count as a level of nesting. Raises ValueError."""
    try:
        return parse_json(data, levels_max=VALUE_LEVELS_MAX)
    except JsonLimitError:
        with contextlib.suppress(JsonLimitError):
            parsed = parse_json(data, levels_max=VALUE_LEVELS_MAX + 1)
            if is_envelope(parsed):
                return parsed
        raise
