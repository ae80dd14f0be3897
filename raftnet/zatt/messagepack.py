"""MessagePack, in which zatt's clients speak and its nodes keep their files.

Rules: every type but extensions, in the shortest form, as the usual library writes them. A text is
UTF-8; what is marked as one and is none comes back as bytes, because older writers knew no
difference. Raises TypeError, OverflowError or UnicodeEncodeError for values that MessagePack cannot
carry, and MalformedError for bytes that are none of it.
"""

import struct
from collections.abc import Callable

from raftnet.errors import MalformedError

DEPTH_MAX = 200  # lists and maps within each other
INT_MIN, INT_MAX = -(2**63), 2**64 - 1
_CUT = "the data ends in the middle of a value"
_DOUBLE = struct.Struct(">d")
_SINGLE = struct.Struct(">f")

# --- writing


def pack(value: object) -> bytes:
    """The bytes of one value."""
    parts: list[bytes] = []
    _pack(value, parts.append, DEPTH_MAX)
    return b"".join(parts)


def map_head(count: int) -> bytes:
    """What stands before so many pairs of key and value."""
    return _head(count, 0x80, 16, (0, 0xDE, 0xDF))


def _pack(value: object, add: Callable[[bytes], None], depth: int) -> None:
    if value is None:
        add(b"\xc0")
    elif isinstance(value, bool):
        add(b"\xc3" if value else b"\xc2")
    elif isinstance(value, int):
        add(_pack_int(value))
    elif isinstance(value, float):
        add(b"\xcb" + _DOUBLE.pack(value))
    elif isinstance(value, str):
        data = value.encode()
        add(_head(len(data), 0xA0, 32, (0xD9, 0xDA, 0xDB)))
        add(data)
    elif isinstance(value, (bytes, bytearray, memoryview)):
        data = bytes(value)
        add(_head(len(data), 0, 0, (0xC4, 0xC5, 0xC6)))
        add(data)
    elif not isinstance(value, (list, tuple, dict)):
        raise TypeError(
            "zatt can store only strings, bytes, numbers, booleans, None, lists and "
            f"dicts, not {type(value).__name__}: {value!r:.80}"
        )
    elif not depth:
        raise MalformedError(f"lists and dicts can be nested at most {DEPTH_MAX} levels deep")
    elif isinstance(value, dict):
        add(map_head(len(value)))
        for key, its in value.items():
            if isinstance(key, (list, tuple, dict)):
                raise TypeError(
                    f"the dict key {key!r:.80} could not be read back, because zatt "
                    "stores a tuple as a list: use a string or a number as the key"
                )
            _pack(key, add, depth - 1)
            _pack(its, add, depth - 1)
    else:
        add(_head(len(value), 0x90, 16, (0, 0xDC, 0xDD)))
        for each in value:
            _pack(each, add, depth - 1)


def _head(size: int, short: int, short_end: int, marks: tuple[int, int, int]) -> bytes:
    """A length: within the first byte where it is below `short_end`, else behind the mark for one,
    two or four bytes. A mark of 0: there is none."""
    if size < short_end:
        return bytes((short | size,))
    if size < 0x100 and marks[0]:
        return bytes((marks[0], size))
    if size < 0x10000:
        return struct.pack(">BH", marks[1], size)
    if size < 0x1_0000_0000:
        return struct.pack(">BI", marks[2], size)
    raise OverflowError(f"{size} bytes or items exceed the size limit of MessagePack")


def _pack_int(value: int) -> bytes:
    if -0x20 <= value < 0x80:
        return bytes((value & 0xFF,))
    if not INT_MIN <= value <= INT_MAX:
        raise OverflowError("zatt can store only integers from -2**63 to 2**64 - 1")
    place = 0  # 1, 2, 4 or 8 bytes
    while not (value < 1 << (8 << place) if value > 0 else value >= -1 << ((8 << place) - 1)):
        place += 1
    return bytes(((0xCC if value > 0 else 0xD0) + place,)) + value.to_bytes(
        1 << place, "big", signed=value < 0
    )


# --- reading


def unpack(data: bytes) -> object:
    """The value that these bytes are."""
    value, end = unpack_from(data, 0)
    if end != len(data):
        raise MalformedError(f"{len(data) - end} unexpected bytes after the value")
    return value


def unpack_from(data: bytes, at: int, depth: int = DEPTH_MAX) -> tuple[object, int]:
    """The value that begins there, and where it ends."""
    if at >= len(data):
        raise MalformedError(_CUT)
    mark = data[at]
    begin, size, items = _extent(data, at) or _cut()
    end = begin + size
    if end > len(data):
        raise MalformedError(_CUT)
    if not items and not _is_container(mark):
        return _scalar(mark, data[begin:end]), end
    if not depth:
        raise MalformedError(f"lists and maps are nested more than {DEPTH_MAX} levels deep")
    if 0x90 <= mark <= 0x9F or mark in (0xDC, 0xDD):
        found = []
        for _ in range(items):
            value, end = unpack_from(data, end, depth - 1)
            found.append(value)
        return found, end
    pairs: dict[object, object] = {}
    for _ in range(items // 2):
        key, end = unpack_from(data, end, depth - 1)
        value, end = unpack_from(data, end, depth - 1)
        if isinstance(key, (list, dict)):
            raise MalformedError("a map key must not be a list or a map")
        pairs[key] = value
    return pairs, end


def _is_container(mark: int) -> bool:
    return 0x80 <= mark <= 0x9F or 0xDC <= mark <= 0xDF


def _cut() -> tuple[int, int, int]:
    raise MalformedError(_CUT)


def _scalar(mark: int, data: bytes) -> object:
    """A value without others in it; `data`: what follows its mark and its length."""
    if mark < 0x80:
        return mark
    if mark >= 0xE0:
        return mark - 0x100
    if mark <= 0xBF or mark in (0xD9, 0xDA, 0xDB):
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data
    if mark in _CONSTANTS:
        return _CONSTANTS[mark]
    if mark in (0xC4, 0xC5, 0xC6):
        return data
    if mark in (0xCA, 0xCB):
        return (_SINGLE if mark == 0xCA else _DOUBLE).unpack(data)[0]
    if 0xCC <= mark <= 0xD3:
        return int.from_bytes(data, "big", signed=mark >= 0xD0)
    raise MalformedError(f"byte {mark:#x} starts a MessagePack type that zatt does not use")


_CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
# fmt: off
# By their first byte: how many bytes of length follow, or how many of the value itself.
_LENGTHS = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xC7: 1, 0xC8: 2, 0xC9: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4,
            0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
_SIZES = {0xCA: 4, 0xCB: 8, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8,
          0xD4: 2, 0xD5: 3, 0xD6: 5, 0xD7: 9, 0xD8: 17}
# fmt: on


def _extent(data: bytes | bytearray, at: int) -> tuple[int, int, int] | None:
    """Of the value that begins there: where its own bytes begin, how many they are, and how many
    values follow that belong to it. None: its length is not whole yet."""
    mark = data[at]
    if mark < 0x80 or mark >= 0xE0:
        return at + 1, 0, 0
    if mark < 0xA0:
        return at + 1, 0, (mark & 0x0F) * (2 if mark < 0x90 else 1)
    if mark < 0xC0:
        return at + 1, mark & 0x1F, 0
    if mark == 0xC1:
        raise MalformedError("byte 0xc1 is not valid in MessagePack")
    width = _LENGTHS.get(mark)
    if width is None:
        return at + 1, _SIZES.get(mark, 0), 0
    begin = at + 1 + width
    if begin > len(data):
        return None
    size = int.from_bytes(data[at + 1 : begin], "big")
    if mark >= 0xDC:
        return begin, 0, size * (2 if mark >= 0xDE else 1)
    return begin, size + (0xC7 <= mark <= 0xC9), 0  # an extension has one more, its type


class Incoming:
    """The bytes of one value as they come, in any pieces."""

    def __init__(self) -> None:
        self.data = bytearray()
        self._at = 0  # where the next value within it begins
        self._missing = 1  # how many have not begun yet

    def add(self, piece: bytes) -> bool:
        """Whether the value is whole now. Looks at each byte once."""
        data = self.data
        data += piece
        while self._missing and self._at < len(data):
            found = _extent(data, self._at)
            if found is None or found[0] + found[1] > len(data):
                return False
            self._at = found[0] + found[1]
            self._missing += found[2] - 1
        return not self._missing
