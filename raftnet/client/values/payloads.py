"""Messages and values as JSON: whatever `json=` takes, and what comes back as `.json()`.

In a signature `json: object = ...` stands for "not given", as None is JSON too.
"""

import json
from typing import Any

from raftnet.errors import MalformedError
from raftnet.input.jsontext import write_json


def json_data(given: object, value: object) -> bytes:
    """The bytes of a value; `given` stands in the place of a text. Raises MalformedError."""
    if given is not None:
        raise MalformedError("a text (or bytes) or json= is needed, not both")
    try:
        return write_json(value).encode("utf-8", "surrogatepass")
    except (TypeError, ValueError, RecursionError) as error:
        raise MalformedError(f"json: {error}") from error


def json_list(given: object, values: object) -> list[bytes]:
    """The bytes of each value of a list."""
    if given is not None or not isinstance(values, (list, tuple)):
        raise MalformedError("json= takes a list with a value for each message, instead of "
                             "messages")
    return [json_data(None, value) for value in values]


def read_json(data: bytes, what: str) -> Any:
    """What these bytes say; raises MalformedError that names `what` they are of."""
    try:
        return json.loads(data)
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"{what} is not JSON: {error}") from error
