"""The form in which a zatt dictionary is stored in a cluster's keys, where any client can read it.

| in the dictionary | key | value |
|---|---|---|
| d["colour"] = ["red", 1] | zatt/colour | ["red", 1] |
| d[7] = "seven" | zatt/=7 | "seven" |
| d["=7"] = None | zatt/==7 | null |
| d["raw"] = b"\\0\\1" | zatt/raw | C1, then MessagePack |

Here a *key* is a key of the dictionary, and its *name* is the cluster's key that stores it. A value
is stored as JSON if it can be read back from JSON unchanged. Plain text that another client has
stored is read as a string. The key `cluster` lists the members, and is not stored. No I/O.

In a name, the *escape* `=` precedes a key that is not a string, or that itself starts with `=`.
"""

import json
import math
import re
from collections.abc import Iterable, Mapping

from raftnet.config import WireConfig
from raftnet.errors import MalformedError
from raftnet.input.dicts import DICTS
from raftnet.input.jsonbounds import parse_json
from raftnet.wire.reservedkeys import ZATT_PREFIX
from raftnet.zatt import messagepack

CLUSTER = "cluster"  # this key is not stored
PREFIX = ZATT_PREFIX
KEY_BYTES_MAX = WireConfig().queue_name_bytes_max - len(PREFIX)
VALUE_BYTES_MAX = WireConfig().message_bytes_max
_ESCAPE = "="  # precedes a key that is not a string, or is a string that starts with this character
# Precedes a value in MessagePack. Neither UTF-8 nor MessagePack itself begins with this byte.
_MESSAGEPACK_MARK = b"\xc1"
_INT = re.compile(r"-?\d+")
_Pair = tuple[object, object]


def key_name(key: object) -> bytes:
    """Return the name under which a key is stored.

    Raises TypeError if zatt does not allow such a key, and MalformedError if the key is too long.
    """
    if isinstance(key, str):
        text = key
        if key.startswith(_ESCAPE):
            text = _ESCAPE + key
    elif key is None:
        text = _ESCAPE + "null"
    elif isinstance(key, bytes):
        text = _ESCAPE + "x" + key.hex()
    elif isinstance(key, (int, float)) and not math.isnan(key):
        text = _ESCAPE + _number_text(key)
    else:
        raise TypeError(f"a key must be a string or a number, not {key!r:.80}")
    name = text.encode()
    if len(name) > KEY_BYTES_MAX:
        raise MalformedError(
            f"the key {text[:20]!r}... is too long: {len(name)} bytes (maximum: "
            f"{KEY_BYTES_MAX}); shorten it, and store the rest in the value"
        )
    return PREFIX + name


def _number_text(number: float) -> str:
    """Return the text of a numeric key.

    Equal numbers have the same text, because 1, 1.0 and True are the same key of a dict.
    """
    if isinstance(number, float):
        # A whole number is written as an integer, if it is in the range of zatt's integers.
        fits_integer = number.is_integer() and messagepack.INT_MIN <= number < messagepack.INT_MAX
        if not fits_integer:
            return repr(float(number))
    messagepack.pack(int(number))  # raises OverflowError if the integer is out of zatt's range
    return str(int(number))


def key_of(name: bytes) -> object:
    """Return the key that is stored under a name.

    This reverses `key_name`. Raises MalformedError if no key has this name, which can happen if
    another client has written it.
    """
    try:
        text = name[len(PREFIX) :].decode()
        if text.startswith(_ESCAPE):
            key = _parse_escaped_key(text[1:])
            if key_name(key) == name:  # each key has only one valid spelling
                return key
        elif text != CLUSTER:
            return text
    except ValueError, OverflowError, TypeError:
        pass
    raise MalformedError(f"{name!r} is not a valid key of a zatt dictionary")


def _parse_escaped_key(text: str) -> object:
    """Return the key whose name has this text after _ESCAPE. Raises ValueError."""
    if text.startswith(_ESCAPE):  # a string that itself starts with the escape
        return text
    if text == "null":
        return None
    if text.startswith("x"):  # bytes, in hexadecimal
        return bytes.fromhex(text[1:])
    if _INT.fullmatch(text):
        return int(text)
    return float(text)


def value_data(value: object) -> bytes:
    """Return the bytes in which a value is stored.

    Raises TypeError, OverflowError or UnicodeEncodeError if zatt cannot store such a value.
    """
    if _is_json(value, messagepack.DEPTH_MAX):
        return json.dumps(value, ensure_ascii=False).encode()
    return _MESSAGEPACK_MARK + messagepack.pack(value)


def _is_json(value: object, depth: int) -> bool:
    """Return whether a value can be stored as JSON and read back unchanged.

    `depth` is the number of levels that may still be nested. For a value that cannot be stored at
    all, return False, so that MessagePack raises the error.
    """
    if isinstance(value, str) or value is None or isinstance(value, bool):
        return True
    if isinstance(value, int):
        return messagepack.INT_MIN <= value <= messagepack.INT_MAX
    if isinstance(value, float):
        return value - value == 0  # false for infinity and NaN
    if not depth:
        return False
    if isinstance(value, DICTS):
        for key, item in value.items():
            if not isinstance(key, str) or not _is_json(item, depth - 1):
                return False
        return True
    if isinstance(value, (list, tuple)):
        for item in value:
            if not _is_json(item, depth - 1):
                return False
        return True
    return False


def read_value(data: bytes) -> object:
    """Return the value in a stored key's bytes.

    Bytes that are neither MessagePack nor JSON are returned as a string if they are UTF-8, and
    otherwise unchanged. Damaged MessagePack is also returned unchanged.
    """
    if data.startswith(_MESSAGEPACK_MARK):
        try:
            return messagepack.unpack(data[1:])
        except MalformedError:
            return data
    try:
        return parse_json(data, levels_max=None)
    except ValueError:
        pass
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def read_all(listed: Iterable[tuple[bytes, int, bytes]]) -> dict[object, object]:
    """Return the dictionary, without `cluster`, from stored rows of (name, version, bytes)."""
    dictionary: dict[object, object] = {}
    for name, _, data in listed:
        try:
            dictionary[key_of(name)] = read_value(data)
        except MalformedError:
            continue  # another client has stored a name that belongs to no key
    return dictionary


def encode_all(entries: Mapping[object, object] | Iterable[_Pair]) -> dict[bytes, bytes]:
    """Return the bytes of each value by its key's name. Raises like `key_name` and `value_data`."""
    if isinstance(entries, Mapping):
        entries = entries.items()
    return {key_name(key): value_data(value) for key, value in entries}
