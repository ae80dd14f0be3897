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
    """Encode the `json=` argument of a call as JSON.

    `given` is the call's plain text argument, which must be None. Raises MalformedError if it is
    not, or if the value is not JSON.
    """
    if given is not None:
        raise MalformedError("pass either a string (or bytes) or json=, not both")
    try:
        return write_json(value).encode("utf-8", "surrogatepass")
    except (TypeError, ValueError, RecursionError) as error:
        raise MalformedError(f"json: {error}") from error


def json_list(given: object, values: object) -> list[bytes]:
    """Encode each item of `values`, a call's `json=` argument, as JSON.

    `given` is the call's argument for plain messages. Raises MalformedError if that is passed too,
    or if `values` is not a list or tuple.
    """
    if not isinstance(values, (list, tuple)):
        values = None  # so that `messages_or_json` refuses it
    return list(messages_or_json(given, values))


def messages_or_json(given: Any, values: Any) -> Any:
    """Return the messages of a call that takes either plain messages or `json=`.

    The result is the `given` messages, or else an iterator that encodes the `values` as JSON.
    Raises MalformedError unless exactly one of the two is passed, as an iterable.
    """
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
