"""JSON files as people write and save them: read with a reason that helps where they are none.

Rules: UTF-8, UTF-16 and byte-order marks as JSON readers know them. Bytes that are no UTF-8
(Latin-1) come through to where texts become bytes again (surrogateescape), and that is said.
"""

import json
from collections.abc import Callable

from raftnet.errors import MalformedError
from raftnet.input.plaintext import describe_latin

Pairs = list[tuple[str, object]]
# What stands where JSON was expected to go on, and what that means.
_HINTS = {"“": 'quotes are ", not “ or ”', "'": "quotes are \", not '",
          "#": "there are no comments", "/": "there are no comments", "T": "it is written true",
          "F": "it is written false", "N": "nothing is written null",
          "`": "lines with ``` are no part of it"}
_HINTS |= dict.fromkeys("”„‟‘’«»", _HINTS["“"])


def read_json(data: bytes, say: Callable[[str], None],
              pairs_hook: Callable[[Pairs], object] | None = None) -> object:
    """What a JSON document holds; raises MalformedError. `pairs_hook`: as that of json.loads."""
    text = _decoded(data, say)
    try:
        return json.loads(text, object_pairs_hook=pairs_hook, parse_float=_number)
    except json.JSONDecodeError as error:
        hint = _hint(error)
        raise MalformedError(f"not JSON: {error}{hint and ': '}{hint}") from error
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"not JSON: {error}") from error


def _number(text: str) -> int | float:
    """3.0, as spreadsheets write it, is 3."""
    found = float(text)
    return int(found) if found.is_integer() else found


def _decoded(data: bytes, say: Callable[[str], None]) -> str:
    encoding = json.detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        if not encoding.startswith("utf-8"):
            raise MalformedError(f"save it as UTF-8: it begins as {encoding.upper()}, and then is "
                                 f"none: {error}") from error
        say(describe_latin(error))
        return data.decode(encoding, "surrogateescape")


def _hint(error: json.JSONDecodeError) -> str:
    """What to do, where that can be told."""
    if not error.doc.strip():
        return "it is empty"
    at = error.doc[error.pos:error.pos + 1]
    if error.msg.startswith("Invalid \\escape"):
        return "a backslash is written \\\\"
    if error.msg.startswith("Extra data"):
        return "all of it stands in one list, [..., ...]"
    # Python 3.13 points at the comma, older ones at what follows.
    before, behind = error.doc[:error.pos].rstrip(), error.doc[error.pos:].lstrip(", \t\r\n")
    if behind[:1] in ("]", "}") and (at == "," or before.endswith(",")):
        return f"no comma stands before {behind[0]}"
    return _HINTS.get(at, "")
