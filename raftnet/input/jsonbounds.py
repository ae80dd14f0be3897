"""Parses JSON that comes from outside, after checking that it is within limits.

Python's parser stops only at the end of its stack, some 50,000 levels deep. Later steps cannot
handle such a value: recursive functions fail, and `repr` takes quadratic time. A parsed value can
also take 40 times the memory of its text. So the limits are checked on the text, before parsing.

The check looks only at the text's *outline*: its brackets, commas and colons outside of strings.
An object is written like a list there, so the outline of `{"a": [1, "]"]}` is `[,[,]]`.
"""

import functools
import json
from collections.abc import Iterator
from itertools import accumulate
from typing import Any

LEVELS_MAX = 1000  # how deeply lists and objects may be nested
VALUE_LEVELS_MAX = 100  # the same in a task's argument or result, and in an event

_BLOCK_BYTES = 64 * 1024  # the outline is made in blocks, so that it needs little memory
_AS_LISTS = bytes.maketrans(b"{:}", b"[,]")
_NOT_PUNCTUATION = bytes(byte for byte in range(256) if byte not in b'"[]{},:')
_LEVEL_CHANGES = {ord("["): 1, ord("]"): -1}


class JsonLimitError(ValueError):
    """A JSON text exceeds a limit. The message continues a sentence such as "the body ..."."""


class TooManyValuesError(JsonLimitError):
    """A JSON text has more than `values_max` values."""

    def __init__(self, values_max: int) -> None:
        super().__init__(f"has more than {values_max:,} values and names")


def parse_json(
    data: str | bytes,
    *,
    levels_max: int | None = LEVELS_MAX,
    values_max: int | None = None,
    **options: Any,
) -> Any:
    """Parse JSON as `json.loads` does with these options. Raises ValueError, which is a
    JsonLimitError if the text exceeds a limit.

    `levels_max` limits the nesting: `[[1]]` has two levels. `values_max` limits the number of
    values and names inside the document, where an empty list or object counts twice. It must not
    be less than `levels_max`.

    With `levels_max=None`, nothing is checked in advance, and only the stack limits the nesting.
    That suits a value which raftnet passes on to the user's program without looking into it.
    """
    if isinstance(data, str):
        text = data
    else:
        text = data.decode(json.detect_encoding(data), "surrogatepass")
    if levels_max is not None and len(text) > levels_max:
        _check_limits(text, levels_max, values_max)
    try:
        return _decoder(**options).decode(text)
    except RecursionError:
        raise JsonLimitError("is nested more deeply than Python can parse: flatten it") from None


@functools.lru_cache(maxsize=32)
def _decoder(**options: Any) -> json.JSONDecoder:
    """Return a shared decoder, because making one takes longer than parsing a small message."""
    return json.JSONDecoder(**options)


def _check_limits(text: str, levels_max: int, values_max: int | None) -> None:
    """Raise JsonLimitError if the text exceeds a limit. Syntax errors are left to the parser."""
    may_have_too_many = values_max is not None and len(text) > values_max
    if not may_have_too_many and text.count("[") + text.count("{") <= levels_max:
        return
    level = 0
    value_count = 0
    for outline in _outline_blocks(text):
        level = _level_after(outline.translate(None, b","), level, levels_max)
        value_count += len(outline) - outline.count(b"]")
        if values_max is not None and value_count > values_max:
            raise TooManyValuesError(values_max)


def _outline_blocks(text: str) -> Iterator[bytes]:
    """Yield the outline of the text in blocks."""
    data = text.encode("utf-8", "surrogatepass")
    if b"\\" in data:  # without these two escapes, each quote begins or ends a string
        data = data.replace(b"\\\\", b"").replace(b'\\"', b"")
    is_in_string = False
    for start in range(0, len(data), _BLOCK_BYTES):
        block = data[start : start + _BLOCK_BYTES]
        punctuation = block.translate(_AS_LISTS, _NOT_PUNCTUATION)
        # Most strings are empty now. Removing them first is faster than splitting at them.
        pieces = punctuation.replace(b'""', b"").split(b'"')
        first_outside = 1 if is_in_string else 0
        yield b"".join(pieces[first_outside::2])
        if len(pieces) % 2 == 0:  # the block has an odd number of quotes
            is_in_string = not is_in_string


def _level_after(brackets: bytes, level: int, levels_max: int) -> int:
    """Return the level after these brackets, which start at `level`. Raises JsonLimitError if they
    exceed `levels_max` on the way."""
    for start in range(0, len(brackets), levels_max):
        run = brackets[start : start + levels_max]
        opening_count = run.count(b"[")
        if level + opening_count > levels_max:  # rare, and only then does the order matter
            changes = map(_LEVEL_CHANGES.__getitem__, run)
            if max(accumulate(changes, initial=level)) > levels_max:
                raise JsonLimitError(f"is nested more than {levels_max:,} levels deep: flatten it")
        closing_count = len(run) - opening_count
        level += opening_count - closing_count
    return level
