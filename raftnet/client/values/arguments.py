"""Checks of an argument's type, for values that would otherwise be misread or fail later.

Each check takes the parameter's name for its error. checks.py has the limits of commands.
"""

import math
import os
from collections.abc import Callable, Iterable
from typing import Any

from raftnet.errors import MalformedError
from raftnet.input.quoting import shown
from raftnet.input.redaction import hide_tokens
from raftnet.wire.address import parse_address

TEXT_TYPES = (str, bytes, bytearray, memoryview)
_INTEGER_MAX = 0xFFFF_FFFF_FFFF_FFFF
_TRUE_WORDS = ("1", "on", "t", "true", "y", "yes")


class ArgumentTypeError(MalformedError, TypeError):
    """An argument has the wrong type."""


def wrong_type(name: str, expected: str, value: object) -> ArgumentTypeError:
    """Return the error for a parameter whose value is not what is `expected`."""
    text = " ".join(hide_tokens(shown(value)).splitlines())
    return ArgumentTypeError(f"{name} must be {expected}, not {text}")


def several[Item](values: Iterable[Item], name: str) -> Iterable[Item]:
    """Return `values` if it is a list or another iterable. Raises ArgumentTypeError otherwise, and
    also for a string, which would be split into its characters."""
    if isinstance(values, TEXT_TYPES):
        raise ArgumentTypeError(
            f"{name} must be a list, not a single string: write [{hide_tokens(shown(values))}]"
        )
    if not isinstance(values, Iterable) and not hasattr(values, "__getitem__"):
        raise wrong_type(name, "a list or another iterable", values)
    return values


def flag(value: object, name: str) -> bool:
    """Return `value` as a bool.

    In Python, the string "false" is true. So a non-empty string raises ArgumentTypeError, unless it
    is a word that means true, such as "yes".
    """
    if isinstance(value, str) and value and value.strip().lower() not in _TRUE_WORDS:
        raise wrong_type(name, "True or False", value)
    return bool(value)


def checked_integer(number: Any, name: str) -> int:
    """Return `number` if it is an unsigned 64-bit integer, such as an index. Raises
    ArgumentTypeError otherwise. True is refused, so that it is not taken for 1. False is accepted
    as 0."""
    if number is True or not hasattr(number, "__index__") or not 0 <= number <= _INTEGER_MAX:
        raise wrong_type(name, "a non-negative integer", number)
    return number


def checked_limit(limit: float | None) -> int | None:
    """Return a `limit` argument as an integer, which may be 0. Returns None for no limit, which the
    caller gives as None or math.inf. Raises ArgumentTypeError for other values."""
    if limit is None or limit == math.inf:
        return None
    if isinstance(limit, float) and limit.is_integer():
        limit = int(limit)
    return checked_integer(limit, "limit")


def checked_address(address: str, name: str) -> str:
    """Return `address` if it is the host:port of one node. Raises MalformedError otherwise."""
    if not isinstance(address, str):
        raise wrong_type(name, 'the address of a node, such as "127.0.0.1:5001"', address)
    try:
        parse_address(address)
    except MalformedError as error:
        raise MalformedError(hide_tokens(f"{name}: {error}")) from None
    return address


def check_watch_options(from_index: int, local: str | None) -> None:
    """Check the options that every watch has."""
    checked_integer(from_index, "from_index")
    if local is not None:
        checked_address(local, "local")


def checked_path(path: str | bytes | os.PathLike[str], name: str) -> str:
    """Return the path of a file as a string. Raises ArgumentTypeError if it is empty or no path."""
    if not isinstance(path, str | bytes | os.PathLike) or not path:
        raise wrong_type(name, "the path of a file", path)
    return os.fsdecode(path)


def check_callback(function: Callable[..., Any] | None, name: str) -> None:
    """Raise ArgumentTypeError unless the value is a function, None or another false value."""
    if function and not callable(function):
        raise wrong_type(name, "a function or None", function)
