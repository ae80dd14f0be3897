"""Formats message bodies and JSON, which must not get a terminal's usual escapes."""

import json
from collections.abc import Iterable
from typing import BinaryIO


def body_lines(bodies: Iterable[bytes]) -> bytes:
    """Return the messages or values that the user asked for, each followed by a line feed."""
    return b"\n".join([*bodies, b""])


def json_text(value: object, stdout: BinaryIO) -> str:
    """Return a value as JSON.

    On a terminal, unprintable characters get JSON's own escapes, so that the text stays valid JSON.
    """
    text = json.dumps(value, ensure_ascii=False)
    if text.isprintable() or not stdout.isatty():
        return text
    pieces = []
    for character in text:
        if character.isprintable():
            pieces.append(character)
        else:
            pieces.append(json.dumps(character)[1:-1])  # without the quotes
    return "".join(pieces)
