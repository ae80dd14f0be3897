"""The page table, with which a snapshot refers to page files (files.md, Page files).

A row says where one page is, and has its CRC-32. From the rows alone, `extend_checksum` computes
the checksums of a file that contains the pages, so making a snapshot reads no page.
"""

import functools
import os
import re
import struct
from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from raftnet.errors import CorruptFileError, DamagedError, StorageError

if TYPE_CHECKING:
    from raftnet.storage.disk import Disk

SUSPECT_NAME = "pages-suspect"  # an empty file: the next start verifies every page
ROW = struct.Struct(">IQII")
_NAME = re.compile(r"pages-([1-9][0-9]*)")
_POLYNOMIAL, _ONE = 0xEDB88320, 1 << 31  # of CRC-32, whose bits are in reverse order
_STEP_BYTES = 1_024


class Place(NamedTuple):
    """One row of the table."""

    file: int
    offset: int
    size: int
    checksum: int


def file_name(number: int) -> str:
    """Return the name of a page file."""
    return f"pages-{number}"


def file_number(name: str) -> int:
    """Return the number of a page file, or 0 for any other name."""
    return int(found[1]) if (found := _NAME.fullmatch(name)) else 0


def refuse_page_file(path: str) -> None:
    """Raise StorageError if a path that a user gave, and that could not be read, is a page file."""
    if re.search(rf"\b{_NAME.pattern}$", path) and os.path.isfile(path):
        raise StorageError(
            f"{path}: a page file holds only message bodies, and cannot be read "
            "alone: use the whole data directory, or a backup"
        )


def open_file(disk: "Disk", number: int, prefix: str = "", advice: str = "") -> int:
    """Open a page file that a snapshot refers to. Raises DamagedError if it is missing."""
    name = prefix + file_name(number)
    if not disk.exists(name):
        raise DamagedError(
            f"{disk.path(name)}: the file is missing, but the snapshot needs it" + advice
        )
    return disk.open(name, make=False)


def verified(data: bytes, place: Place, path: str) -> bytes:
    """Return the bytes that were read from this place. Raises CorruptFileError."""
    if len(data) != place.size or crc32(data) != place.checksum:
        raise CorruptFileError(path, place.offset, "the page's checksum does not match")
    return data


def extend_checksum(checksum: int, size: int, own_checksum: int) -> int:
    """Return `crc32(data, checksum)`, given only the size of the data and `crc32(data)`."""
    steps, rest = divmod(size, _STEP_BYTES)
    checksum, factor, product = _shift(checksum, rest), _factor(steps), 0
    while checksum:  # multiplies the two polynomials
        if checksum & _ONE:
            product ^= factor
        checksum = checksum << 1 & 0xFFFFFFFF
        factor = factor >> 1 ^ _POLYNOMIAL if factor & 1 else factor >> 1
    return product ^ own_checksum


def without_last_zero(checksum: int) -> int:
    """Return `crc32(data)`, given `crc32(data + b"\\0")`."""
    checksum ^= 0xFFFFFFFF
    for _ in range(8):
        checksum = (checksum ^ _POLYNOMIAL) << 1 | 1 if checksum & _ONE else checksum << 1
    return checksum ^ 0xFFFFFFFF


def _shift(checksum: int, count: int) -> int:
    """Return what `checksum` contributes to a CRC-32 after `count` more bytes."""
    zeros = bytes(count)
    return crc32(zeros, checksum) ^ crc32(zeros)


@functools.cache
def _factor(steps: int) -> int:
    return _shift(_ONE, steps * _STEP_BYTES)
