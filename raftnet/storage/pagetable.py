"""The page table, with which a snapshot refers to page files (files.md, Page files).

A *page* is a block of message bodies in a page file. A row says where one page is, and has its
CRC-32. From the rows alone, `extend_checksum` computes the checksums of a file that contains the
pages, so making a snapshot reads no page.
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
# A CRC-32 is a polynomial whose bits are in reverse order: the highest bit is the constant term.
_POLYNOMIAL = 0xEDB88320  # the modulus
_HIGHEST_BIT = 1 << 31  # the polynomial 1
_STEP_BYTES = 1_024  # `_factor` is cached for each multiple of this size


class Place(NamedTuple):
    """One row of the table: a page's file number, offset, size and CRC-32."""

    file: int
    offset: int
    size: int
    checksum: int


def file_name(number: int) -> str:
    """Return the name of a page file."""
    return f"pages-{number}"


def file_number(name: str) -> int:
    """Return the number of a page file, or 0 for any other name."""
    match = _NAME.fullmatch(name)
    if match is None:
        return 0
    return int(match[1])


def refuse_page_file(path: str) -> None:
    """Raise a helpful StorageError if `path` is a page file. Call this when a file that the user
    named could not be read."""
    if re.search(rf"\b{_NAME.pattern}$", path) and os.path.isfile(path):
        raise StorageError(
            f"{path}: a page file holds only message bodies, and cannot be read "
            "alone: use the whole data directory, or a backup"
        )


def open_file(disk: Disk, number: int, prefix: str = "", advice: str = "") -> int:
    """Open a page file that a snapshot refers to. Raises DamagedError if it is missing."""
    name = prefix + file_name(number)
    if not disk.exists(name):
        raise DamagedError(
            f"{disk.path(name)}: the file is missing, but the snapshot needs it" + advice
        )
    return disk.open(name, make=False)


def verified(data: bytes, place: Place, path: str) -> bytes:
    """Return `data`, which was read from `place`, if its size and checksum are right. Otherwise
    raise CorruptFileError."""
    if len(data) != place.size or crc32(data) != place.checksum:
        raise CorruptFileError(path, place.offset, "the page's checksum does not match")
    return data


def extend_checksum(checksum: int, size: int, own_checksum: int) -> int:
    """Return `crc32(data, checksum)` without reading the data, like zlib's `crc32_combine`. `size`
    is the length of the data, and `own_checksum` is `crc32(data)`."""
    # To *shift* a checksum is to advance it over some bytes, whatever their values. The result is
    # `checksum`, shifted by `size` bytes, XOR `own_checksum`. But `_shift` takes time for each
    # byte. So split `size` into steps of _STEP_BYTES and a remainder, and call `_shift` only for
    # the remainder. For the steps, multiply by a cached polynomial, which has the same effect.
    steps, remainder = divmod(size, _STEP_BYTES)
    checksum = _shift(checksum, remainder)
    factor = _factor(steps)
    product = 0
    while checksum:  # for each term, from the constant term, which is the highest bit
        if checksum & _HIGHEST_BIT:
            product ^= factor
        checksum = (checksum << 1) & 0xFFFFFFFF
        # Multiply `factor` by x, modulo the CRC's polynomial.
        if factor & 1:
            factor = (factor >> 1) ^ _POLYNOMIAL
        else:
            factor >>= 1
    return product ^ own_checksum


def without_last_zero(checksum: int) -> int:
    """Return `crc32(data)`, given `crc32(data + b"\\0")`."""
    # Run the CRC's shift register backwards for the 8 bits of the zero byte. CRC-32 inverts the
    # register at the end, so invert it before and after.
    checksum ^= 0xFFFFFFFF
    for _ in range(8):
        # A forward step shifts right, which clears the highest bit. If it shifts out a 1, it then
        # applies the polynomial, which sets that bit.
        if checksum & _HIGHEST_BIT:
            checksum = ((checksum ^ _POLYNOMIAL) << 1) | 1
        else:
            checksum <<= 1
    return checksum ^ 0xFFFFFFFF


def _shift(checksum: int, count: int) -> int:
    """Return the part of `crc32(data, checksum)` that depends on `checksum`, for any data of
    `count` bytes. A CRC is linear, so that part can be computed with zeros as the data."""
    zeros = bytes(count)
    return crc32(zeros, checksum) ^ crc32(zeros)


@functools.cache
def _factor(steps: int) -> int:
    """Return the polynomial by which to multiply a checksum to get the same result as
    `_shift(checksum, steps * _STEP_BYTES)`. `_HIGHEST_BIT` is the polynomial 1."""
    return _shift(_HIGHEST_BIT, steps * _STEP_BYTES)
