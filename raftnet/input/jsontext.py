"""JSON files as people write and save them: read with a reason that helps where they are none.

Rules: UTF-8, UTF-16 and byte-order marks as JSON readers know them. Bytes that are no UTF-8
(Latin-1) come through to where texts become bytes again (surrogateescape), and that is said.
A member named "json" is the payload of a transaction: its numbers keep their text, which write_json
writes again. Everywhere else numbers are options, and 3.0 is read as 3.
"""

import json
from collections.abc import Callable

from raftnet.errors import MalformedError
from raftnet.input.plaintext import describe_latin

Pairs = list[tuple[str, object]]
# What stands where JSON was expected to go on, and what that means.
_HINTS = {
    "“": 'use " for quotes, not “ or ”',
    "'": "use \" for quotes, not '",
    "#": "JSON does not allow comments",
    "/": "JSON does not allow comments",
    "T": "write true in lower case",
    "F": "write false in lower case",
    "N": "write null for a missing value",
    "`": "remove the lines with ```",
}
_HINTS |= dict.fromkeys("”„‟‘’«»", _HINTS["“"])


class _Number:
    """A number whose text would change on its way through a Python number."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text


def read_json(
    data: bytes, say: Callable[[str], None], pairs_hook: Callable[[Pairs], object] | None = None
) -> object:
    """What a JSON document holds; raises MalformedError. `pairs_hook`: as that of json.loads."""
    text = _decoded(data, say)
    try:
        return _with_options(
            json.loads(text, object_pairs_hook=pairs_hook, parse_float=_Number, parse_int=_integer)
        )
    except json.JSONDecodeError as error:
        hint = _hint(error)
        raise MalformedError(f"invalid JSON: {error}{hint and '; '}{hint}") from error
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"invalid JSON: {error}") from error


def _integer(text: str) -> int | _Number:
    return _Number(text) if text == "-0" else int(text)


def _with_options(value: object) -> object:
    """Convert the numbers outside payloads. 3.0, as spreadsheets write it, becomes 3."""
    if isinstance(value, _Number):
        number = float(value.text)
        return int(number) if number.is_integer() else number
    if isinstance(value, list):
        return list(map(_with_options, value))
    if isinstance(value, dict):
        for name in value.keys() - {"json", "result"}:
            value[name] = _with_options(value[name])
    return value


class _HasNumberText(Exception):
    """A value that the standard encoder cannot write, because it contains a _Number."""


class _Encoder(json.JSONEncoder):
    def default(self, o: object) -> object:
        """Raise an exception: no other type is JSON."""
        if isinstance(o, _Number):
            raise _HasNumberText
        return super().default(o)


_encode = _Encoder(ensure_ascii=False, allow_nan=False).encode


def write_json(value: object) -> str:
    """Return the JSON text of a payload. Raises TypeError, ValueError or RecursionError."""
    try:
        return _encode(value)
    except _HasNumberText:
        return _write(value)


def _write(value: object) -> str:
    if isinstance(value, _Number):
        return value.text
    if isinstance(value, list):
        return f"[{', '.join(map(_write, value))}]"
    if isinstance(value, dict):
        members = map("{}: {}".format, map(_encode, value), map(_write, value.values()))
        return f"{{{', '.join(members)}}}"
    return str(value) if type(value) is int else _encode(value)


def _decoded(data: bytes, say: Callable[[str], None]) -> str:
    encoding = json.detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        if not encoding.startswith("utf-8"):
            raise MalformedError(
                f"the input starts as {encoding.upper()} but is not valid "
                f"{encoding.upper()} ({error}); save it as UTF-8"
            ) from error
        say(describe_latin(error))
        return data.decode(encoding, "surrogateescape")


def _hint(error: json.JSONDecodeError) -> str:
    """What to do, where that can be told."""
    if not error.doc.strip():
        return "the input is empty"
    at = error.doc[error.pos : error.pos + 1]
    if error.msg.startswith("Invalid \\escape"):
        return "write a backslash as \\\\"
    if error.msg.startswith("Extra data"):
        return "put all items in one list: [..., ...]"
    # Python 3.13 points at the comma, older ones at what follows.
    before, behind = error.doc[: error.pos].rstrip(), error.doc[error.pos :].lstrip(", \t\r\n")
    if behind[:1] in ("]", "}") and (at == "," or before.endswith(",")):
        return f"remove the comma before {behind[0]}"
    return _HINTS.get(at, "")
