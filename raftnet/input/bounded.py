"""Reads a file or stdin up to a limit, because either may be endless, as /dev/zero is."""

from collections.abc import Callable
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.limits import KIB, MIB

READ_BYTES = 256 * KIB


class InputLimit(NamedTuple):
    """The maximum size of one kind of input, with the words for its error."""

    bytes_max: int
    noun: str  # such as "a transaction"
    advice: str  # what to do about a larger input


class InputTooLargeError(MalformedError):
    """An input exceeds its InputLimit. The rest of the input has not been read."""


def read_bounded(read: Callable[[int], bytes], limit: InputLimit) -> bytes:
    """Return a whole input, or raise InputTooLargeError after one byte too many.

    `read(count)` returns at most `count` bytes, and none at the end of the input.
    """
    blocks: list[bytes] = []
    bytes_left = limit.bytes_max + 1
    while bytes_left:
        block = read(min(bytes_left, READ_BYTES))
        if not block:
            return b"".join(blocks)
        blocks.append(block)
        bytes_left -= len(block)
    raise InputTooLargeError(
        f"the input is larger than {limit_text(limit.bytes_max)}, the maximum for {limit.noun}: "
        f"{limit.advice}"
    )


def read_file(path: str, limit: InputLimit) -> bytes:
    """Return the contents of a file, which may be a pipe. Raises InputTooLargeError or OSError."""
    with open(path, "rb", buffering=0) as file:
        return read_bounded(file.read, limit)


def limit_text(size: int) -> str:
    """Return an exact size as the manual writes it, such as "16 MiB"."""
    if size % MIB == 0:
        return f"{size // MIB} MiB"
    if size % KIB == 0:
        return f"{size // KIB} KiB"
    return f"{size:,} bytes"
