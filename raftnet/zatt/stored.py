"""How a zatt dictionary lies among a cluster's keys, so that others can read it there too.

| in the dictionary | key | value |
|---|---|---|
| d["colour"] = ["red", 1] | zatt/colour | ["red", 1] |
| d[7] = "seven" | zatt/=7 | "seven" |
| d["=7"] = None | zatt/==7 | null |
| d["raw"] = b"\\0\\1" | zatt/raw | C1, then MessagePack |

Rules: a value is JSON wherever JSON gives the same back. Plain text that others have put there is
read as text. The key `cluster` names the members and is stored nowhere. No I/O.
"""

import json
import math
import re
from collections.abc import Iterable, Mapping

from raftnet.config import WireConfig
from raftnet.errors import MalformedError
from raftnet.wire.reservedkeys import ZATT_PREFIX
from raftnet.zatt import messagepack

CLUSTER = "cluster"  # this key is not stored
PREFIX = ZATT_PREFIX
KEY_BYTES_MAX = WireConfig().queue_name_bytes_max - len(PREFIX)
VALUE_BYTES_MAX = WireConfig().message_bytes_max
_OTHER = "="  # before a key that is no text, and once more before a text with it
_PACKED = b"\xc1"  # begins neither a text nor a value of MessagePack
_INT = re.compile(r"-?\d+")
_Pair = tuple[object, object]


def key_name(key: object) -> bytes:
    """Where a key is stored. Raises TypeError for what zatt takes for none, MalformedError for one
    that is too long."""
    if isinstance(key, str):
        text = _OTHER + key if key.startswith(_OTHER) else key
    elif key is None:
        text = _OTHER + "null"
    elif isinstance(key, bytes):
        text = _OTHER + "x" + key.hex()
    elif isinstance(key, (int, float)) and not math.isnan(key):
        text = _OTHER + _number_text(key)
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
    """The same for numbers that are equal, as 1, 1.0 and True are one key of a dict."""
    if isinstance(number, float) and (
        not number.is_integer() or not messagepack.INT_MIN <= number < messagepack.INT_MAX
    ):
        return repr(float(number))
    messagepack.pack(int(number))  # OverflowError
    return str(int(number))


def key_of(name: bytes) -> object:
    """The key that is stored there. Raises MalformedError where somebody else's is."""
    try:
        text = name[len(PREFIX) :].decode()
        if not text.startswith(_OTHER):
            if text != CLUSTER:
                return text
        elif key_name(key := _other_key(text[1:])) == name:
            return key
    except (ValueError, OverflowError, TypeError):
        pass
    raise MalformedError(f"{name!r} is not a valid key of a zatt dictionary")


def _other_key(text: str) -> object:
    if text.startswith(_OTHER):
        return text
    if text == "null":
        return None
    if text.startswith("x"):
        return bytes.fromhex(text[1:])
    return int(text) if _INT.fullmatch(text) else float(text)


def value_data(value: object) -> bytes:
    """The bytes of a value. Raises TypeError, OverflowError or UnicodeEncodeError for what zatt
    cannot carry."""
    if _is_json(value, messagepack.DEPTH_MAX):
        return json.dumps(value, ensure_ascii=False).encode()
    return _PACKED + messagepack.pack(value)


def _is_json(value: object, depth: int) -> bool:
    """Whether JSON gives the same back. What nobody can carry is left to MessagePack to refuse."""
    if isinstance(value, str) or value is None or isinstance(value, bool):
        return True
    if isinstance(value, int):
        return messagepack.INT_MIN <= value <= messagepack.INT_MAX
    if isinstance(value, float):
        return value - value == 0  # neither infinite nor no number
    if not depth:
        return False
    if isinstance(value, dict):
        for key, its in value.items():
            if not isinstance(key, str) or not _is_json(its, depth - 1):
                return False
        return True
    if isinstance(value, (list, tuple)):
        for its in value:
            if not _is_json(its, depth - 1):
                return False
        return True
    return False


def read_value(data: bytes) -> object:
    """The value that these bytes are."""
    if data.startswith(_PACKED):
        try:
            return messagepack.unpack(data[1:])
        except MalformedError:
            return data
    try:
        return json.loads(data)
    except (ValueError, RecursionError):
        pass
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def read_all(listed: Iterable[tuple[bytes, int, bytes]]) -> dict[object, object]:
    """The dictionary, without the key `cluster`, out of (key, version, value) as stored."""
    found: dict[object, object] = {}
    for name, _, data in listed:
        try:
            found[key_of(name)] = read_value(data)
        except MalformedError:
            continue  # somebody else's
    return found


def encode_all(entries: Mapping[object, object] | Iterable[_Pair]) -> dict[bytes, bytes]:
    """Keys and values as they are stored; raises as `key_name` and `value_data`."""
    pairs = entries.items() if isinstance(entries, Mapping) else entries
    return {key_name(key): value_data(value) for key, value in pairs}
