"""JSON for messages and values: the `json=` arguments and the `.json()` methods.

In a signature, `json: object = ...` means "not given", because None is valid JSON.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from raftnet.client.values.arguments import TEXT_TYPES, several
from raftnet.errors import MalformedError
from raftnet.input.jsonbounds import JsonLimitError, parse_json
from raftnet.input.jsontext import write_json


def json_data(given: object, value: object) -> bytes:
    """Encode `value`, the `json=` argument of a call, as JSON.

    `given` is the call's other argument, for plain text or bytes, whose default is None. Raises
    MalformedError if the caller has passed both arguments, or if `value` cannot be encoded.
    """
    if given is not None:
        raise MalformedError("pass either a string (or bytes) or json=, not both")
    try:
        return write_json(value).encode("utf-8", "surrogatepass")
    except (TypeError, ValueError, RecursionError) as error:
        raise MalformedError(f"json: {error}") from error


def json_list(given: object, values: object) -> list[bytes]:
    """Encode each item of `values`, a call's `json=` argument, as JSON.

    `given` is the call's other argument, for plain messages, whose default is None. Raises
    MalformedError if the caller has passed both arguments, or if `values` is not a list or tuple.
    """
    if not isinstance(values, (list, tuple)):
        values = None  # not iterable, so `messages_or_json` raises its usual error
    return list(messages_or_json(given, values))


def messages_or_json(given: Any, values: Any) -> Any:
    """Return the messages of a call that takes either plain messages or `json=`.

    `given` is the argument for plain messages, or None if it was not passed. `values` is the
    `json=` argument, or `...` if it was not passed. Exactly one of them must be passed, as an
    iterable; otherwise this raises MalformedError.

    The result is the plain messages, or else an iterator that encodes each value as JSON.
    """
    if values is ...:
        if given is None:
            raise MalformedError("pass either a list of messages or json=")
        return several(given, "messages")  # checks that it is an iterable, and no string
    is_many = isinstance(values, Iterable) and not isinstance(values, (*TEXT_TYPES, Mapping))
    if given is not None or not is_many:
        raise MalformedError(
            "json= must be a list with one value per message, and cannot be combined with messages"
        )
    return (json_data(given=None, value=value) for value in values)


def read_json(data: bytes, what: str) -> Any:
    """Decode JSON. `what` names the data in the MalformedError."""
    try:
        return parse_json(data, levels_max=None)
    except JsonLimitError as error:
        raise MalformedError(f"{what} {error}") from error
    except ValueError as error:
        raise MalformedError(f"{what} is not valid JSON: {error}") from error
