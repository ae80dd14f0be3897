"""MessagePack, the format of zatt's network protocol and of its nodes' files.

All types except extensions are supported, and are written in their shortest form, as the usual
library writes them. A string is UTF-8. If it is not, it is read as bytes, because older writers did
not distinguish strings from bytes. Writing raises TypeError, OverflowError or UnicodeEncodeError
for a value that MessagePack cannot hold, and reading raises MalformedError for invalid data.

The first byte of a value is its *mark*. It gives the type, and for small values also the length or
the value itself:

    00-7F  integer 0 to 127          C4-C6  bytes                 D4-D8  extension of a fixed size
    80-8F  map of up to 15 pairs     C7-C9  extension             D9-DB  string
    90-9F  list of up to 15 items    CA-CB  float, double         DC-DD  list
    A0-BF  string of up to 31 bytes  CC-CF  unsigned integer      DE-DF  map
    C0, C2, C3  None, False, True    D0-D3  signed integer        E0-FF  integer -32 to -1
"""

import struct
from collections.abc import Callable

from raftnet.errors import MalformedError
from raftnet.input.dicts import DICTS

DEPTH_MAX = 200  # how deeply lists and maps may be nested
INT_MIN = -(2**63)
INT_MAX = 2**64 - 1
_TRUNCATED = "the data ends in the middle of a value"
_DOUBLE = struct.Struct(">d")
_SINGLE = struct.Struct(">f")
# The forms of an integer, the shortest first: the mark, and the number of bytes after it.
_UNSIGNED_FORMS = ((0xCC, 1), (0xCD, 2), (0xCE, 4), (0xCF, 8))
_SIGNED_FORMS = ((0xD0, 1), (0xD1, 2), (0xD2, 4), (0xD3, 8))

# --- writing


def pack(value: object) -> bytes:
    """Return a value in MessagePack."""
    parts: list[bytes] = []
    _pack(value, parts.append, DEPTH_MAX)
    return b"".join(parts)


def map_head(count: int) -> bytes:
    """Return the header of a map with `count` pairs of key and value."""
    return _head(count, short_mark=0x80, short_end=16, marks=(0, 0xDE, 0xDF))


def _pack(value: object, add: Callable[[bytes], None], levels_left: int) -> None:
    """Pass the bytes of a value to `add`, in pieces. Lists and maps may nest `levels_left` deep.

    `_head` encodes a type and a size. A size below `short_end` is added to `short_mark`, so 0 there
    means that the type has no short form. `marks` are for sizes of 1, 2 and 4 bytes, or 0 for none.
    """
    if value is None:
        add(b"\xc0")
    elif isinstance(value, bool):
        if value:
            add(b"\xc3")
        else:
            add(b"\xc2")
    elif isinstance(value, int):
        add(_pack_int(value))
    elif isinstance(value, float):
        add(b"\xcb" + _DOUBLE.pack(value))
    elif isinstance(value, str):
        data = value.encode()
        add(_head(len(data), short_mark=0xA0, short_end=32, marks=(0xD9, 0xDA, 0xDB)))
        add(data)
    elif isinstance(value, (bytes, bytearray, memoryview)):
        data = bytes(value)
        add(_head(len(data), short_mark=0, short_end=0, marks=(0xC4, 0xC5, 0xC6)))
        add(data)
    elif not isinstance(value, (list, tuple, DICTS)):
        raise TypeError(
            "zatt can store only strings, bytes, numbers, booleans, None, lists and "
            f"dicts, not {type(value).__name__}: {value!r:.80}"
        )
    elif not levels_left:
        raise MalformedError(f"lists and dicts can be nested at most {DEPTH_MAX} levels deep")
    elif isinstance(value, DICTS):
        add(map_head(len(value)))
        for key, item in value.items():
            if isinstance(key, (list, tuple, DICTS)):
                raise TypeError(
                    f"the dict key {key!r:.80} could not be read back, because zatt "
                    "stores a tuple as a list: use a string or a number as the key"
                )
            _pack(key, add, levels_left - 1)
            _pack(item, add, levels_left - 1)
    else:
        add(_head(len(value), short_mark=0x90, short_end=16, marks=(0, 0xDC, 0xDD)))
        for item in value:
            _pack(item, add, levels_left - 1)


def _head(size: int, short_mark: int, short_end: int, marks: tuple[int, int, int]) -> bytes:
    """Return the shortest header of a string, bytes, list or map of this size.

    A size below `short_end` fits into the mark itself, and is added to `short_mark`. A larger size
    follows the mark, in 1, 2 or 4 bytes. `marks` has the type's mark for each of these three forms.
    The first is 0 if the type has no form with 1 byte.
    """
    if size < short_end:
        return bytes((short_mark | size,))
    mark_u8, mark_u16, mark_u32 = marks
    if size < 0x100 and mark_u8:
        return bytes((mark_u8, size))
    if size < 0x10000:
        return struct.pack(">BH", mark_u16, size)
    if size < 0x1_0000_0000:
        return struct.pack(">BI", mark_u32, size)
    raise OverflowError(f"{size} bytes or items exceed the size limit of MessagePack")


def _pack_int(value: int) -> bytes:
    """Return an integer in the shortest form that holds it."""
    if -0x20 <= value < 0x80:  # the mark itself is the value
        return bytes((value & 0xFF,))
    if value > 0:
        for mark, size in _UNSIGNED_FORMS:
            if value < 1 << (8 * size):
                return bytes((mark,)) + value.to_bytes(size, "big")
    else:
        for mark, size in _SIGNED_FORMS:
            if value >= -(1 << (8 * size - 1)):
                return bytes((mark,)) + value.to_bytes(size, "big", signed=True)
    raise OverflowError("zatt can store only integers from -2**63 to 2**64 - 1")


# --- reading


def unpack(data: bytes) -> object:
    """Return the value in `data`, which must contain exactly one."""
    value, end = unpack_from(data, 0)
    if end != len(data):
        raise MalformedError(f"{len(data) - end} unexpected bytes after the value")
    return value


def unpack_from(data: bytes, at: int, depth: int = DEPTH_MAX) -> tuple[object, int]:
    """Return the value that begins at the offset `at`, and the offset after it.

    `depth` is the number of levels that may still be nested.
    """
    if at >= len(data):
        raise MalformedError(_TRUNCATED)
    mark = data[at]
    extent = _extent(data, at)
    if extent is None:
        raise MalformedError(_TRUNCATED)
    # A scalar has `size` bytes from `begin` on. A list or map has `nested_count` values there.
    begin, size, nested_count = extent
    end = begin + size
    if end > len(data):
        raise MalformedError(_TRUNCATED)
    if not nested_count and not _is_container(mark):
        return _scalar(mark, data[begin:end]), end
    if not depth:
        raise MalformedError(f"lists and maps are nested more than {DEPTH_MAX} levels deep")
    if 0x90 <= mark <= 0x9F or mark in (0xDC, 0xDD):  # a list
        items = []
        for _ in range(nested_count):
            value, end = unpack_from(data, end, depth - 1)
            items.append(value)
        return items, end
    pairs: dict[object, object] = {}
    for _ in range(nested_count // 2):  # a map, whose keys and values were both counted
        key, end = unpack_from(data, end, depth - 1)
        value, end = unpack_from(data, end, depth - 1)
        if isinstance(key, (list, dict)):
            raise MalformedError("a map key must not be a list or a map")
        pairs[key] = value
    return pairs, end


def _is_container(mark: int) -> bool:
    """Return whether the mark is that of a list or a map."""
    return 0x80 <= mark <= 0x9F or 0xDC <= mark <= 0xDF


def _scalar(mark: int, data: bytes) -> object:
    """Return a value that is not a list or a map. `data` is the bytes after its mark and length."""
    if mark < 0x80:  # a small integer
        return mark
    if mark >= 0xE0:  # a small negative integer
        return mark - 0x100
    if mark <= 0xBF or mark in (0xD9, 0xDA, 0xDB):  # a string
        try:
            return data.decode()
        except UnicodeDecodeError:
            return data
    if mark in _CONSTANTS:  # None, False or True
        return _CONSTANTS[mark]
    if mark in (0xC4, 0xC5, 0xC6):  # bytes
        return data
    if mark == 0xCA:
        return _SINGLE.unpack(data)[0]
    if mark == 0xCB:
        return _DOUBLE.unpack(data)[0]
    if 0xCC <= mark <= 0xD3:  # an integer
        return int.from_bytes(data, "big", signed=mark >= 0xD0)
    raise MalformedError(f"byte {mark:#x} starts a MessagePack type that zatt does not use")


_CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
# fmt: off
# For each mark that is followed by a length: the number of bytes of that length.
_LENGTHS = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xC7: 1, 0xC8: 2, 0xC9: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4,
            0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
# For each mark of a type with a fixed size: the number of bytes after the mark.
_SIZES = {0xCA: 4, 0xCB: 8, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8,
          0xD4: 2, 0xD5: 3, 0xD6: 5, 0xD7: 9, 0xD8: 17}
# fmt: on


def _extent(data: bytes | bytearray, at: int) -> tuple[int, int, int] | None:
    """Read the header of the value at the offset `at`, and return (begin, size, nested_count).

    The value's own bytes are the `size` bytes from the offset `begin`. A list or a map has none,
    and is followed by `nested_count` values: one for each item, or two for each pair. Return None
    if the data ends within the header.
    """
    mark = data[at]
    if mark < 0x80 or mark >= 0xE0:  # a small integer
        return at + 1, 0, 0
    if mark < 0x90:  # a short map
        return at + 1, 0, 2 * (mark & 0x0F)
    if mark < 0xA0:  # a short list
        return at + 1, 0, mark & 0x0F
    if mark < 0xC0:  # a short string
        return at + 1, mark & 0x1F, 0
    if mark == 0xC1:
        raise MalformedError("byte 0xc1 is not valid in MessagePack")
    width = _LENGTHS.get(mark)  # the number of bytes of the length that follows the mark
    if width is None:  # a type with a fixed size
        return at + 1, _SIZES.get(mark, 0), 0
    begin = at + 1 + width
    if begin > len(data):
        return None
    length = int.from_bytes(data[at + 1 : begin], "big")
    if mark >= 0xDE:  # a map
        return begin, 0, 2 * length
    if mark >= 0xDC:  # a list
        return begin, 0, length
    if 0xC7 <= mark <= 0xC9:  # an extension, which has one more byte for its type
        return begin, length + 1, 0
    return begin, length, 0


class Incoming:
    """Collects the bytes of one value, which may arrive in pieces of any size."""

    def __init__(self) -> None:
        self.data = bytearray()
        self._offset = 0  # where the next value begins, which may be a nested one
        self._values_expected = 1  # how many values, including nested ones, are still expected

    def add(self, piece: bytes) -> bool:
        """Append a piece, and return whether the outermost value is complete.

        The scan continues where the previous call has stopped.
        """
        data = self.data
        data += piece
        while self._values_expected and self._offset < len(data):
            extent = _extent(data, self._offset)
            if extent is None:  # the header of the next value is incomplete
                return False
            # `size` bytes follow the header. That excludes the `nested_count` values inside a list
            # or map, which later turns of this loop scan.
            header_end, size, nested_count = extent
            if header_end + size > len(data):
                return False
            self._offset = header_end + size
            self._values_expected += nested_count - 1  # this value has arrived, and announces more
        return not self._values_expected
