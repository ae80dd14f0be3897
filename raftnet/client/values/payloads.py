"""JSON for messages and values: the `json=` arguments and the `.json()` methods.

In a signature, `json: object = ...` means "not given", because None is valid JSON.
"""

import json
from collections.abc import Iterable
from typing import Any

from raftnet.client.values.arguments import TEXT_TYPES, several
from raftnet.errors import MalformedError
from raftnet.input.jsontext import write_json


def json_data(given: object, value: object) -> bytes:
    """Encode a value as JSON. Raises MalformedError, also if a text was `given` too."""
    if given is not None:
        raise MalformedError("pass either a string (or bytes) or json=, not both")
    try:
        return write_json(value).encode("utf-8", "surrogatepass")
    except (TypeError, ValueError, RecursionError) as error:
        raise MalformedError(f"json: {error}") from error


def json_list(given: object, values: object) -> list[bytes]:
    """Encode each value of a list as JSON."""
    return list(messages_or_json(given, values if isinstance(values, (list, tuple)) else None))


def messages_or_json(given: Any, values: Any) -> Any:
    """Return the `given` messages, or else an iterator that encodes the `values` as JSON."""
    if values is ...:
        if given is None:
            raise MalformedError("pass either a list of messages or json=")
        return several(given, "messages")
    is_many = isinstance(values, Iterable) and not isinstance(values, (*TEXT_TYPES, dict))
    if given is not None or not is_many:
        raise MalformedError(
            "json= must be a list with one value per message, and cannot be combined with messages"
        )
    return (json_data(None, value) for value in values)


def read_json(data: bytes, what: str) -> Any:
    """Decode JSON. `what` names the data in the MalformedError."""
    try:
        return json.loads(data)
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"{what} is not valid JSON: {error}") from error
