"""Stdin: a message per line, given as soon as it is there (`mqclient enqueue -`); or all of it.

Rules: lines end with a line feed; that is no part of the message, and the last one may lack it.
A text is first converted to UTF-8 with LF line endings (raftnet/input/plaintext.py). Reads the
descriptor itself, because buffered readers keep back what a slow producer already wrote; where no
system call tells whether something has come (Windows), a thread does. What cannot be read is a
MalformedError with the reason.
"""

import argparse
import contextlib
import functools
import os
import queue
import select
import sys
import threading
from collections.abc import Callable, Iterable, Iterator

from raftnet.client.blocking.threads import start_thread
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.input.bounded import READ_BYTES, InputLimit, limit_text, read_bounded
from raftnet.input.plaintext import DEFAULT_ENCODING, Options, clean_blocks
from raftnet.limits import MIB, WireConfig

SKIPPED_LINE_BYTES_MAX = 64 * MIB   # a longer line may never end, so the reading stops there
_AHEAD = 4                  # pieces that the thread reads before they are wanted
_CTRL_C_S = 0.1             # on Windows nothing interrupts a longer wait for a thread
_OPTIONS = Options(encoding="--encoding, such as cp1252 or utf-16", raw="--raw")


def stdin_descriptor() -> int:
    """Raises MalformedError where there is no stdin."""
    if sys.stdin is None:
        raise MalformedError("cannot read stdin (-): it is closed")
    return sys.stdin.fileno()


def read_all(limit: InputLimit) -> bytes:
    """All of stdin. Raises InputTooLargeError."""
    return read_bounded(functools.partial(_read, stdin_descriptor()), limit)


def chosen_encoding(arguments: argparse.Namespace) -> str | None:
    """Return the encoding that --encoding and --raw choose for `read_lines`."""
    if not arguments.raw:
        return arguments.encoding or DEFAULT_ENCODING
    if arguments.encoding:
        raise MalformedError("--raw keeps every byte, and --encoding converts them: pass only one")
    return None


def read_lines(descriptor: int,
               too_long: Callable[[int], None] | None = None,
               encoding: str | None = None) -> Iterator[bytes | None]:
    """The lines that the descriptor gives, as `split_lines` yields them."""
    return split_lines(read_blocks(descriptor), too_long, encoding)


def split_lines(pieces: Iterable[bytes | None],
                too_long: Callable[[int], None] | None = None,
                encoding: str | None = None) -> Iterator[bytes | None]:
    """The lines; a None each time when the next one has not come yet. With `encoding` those of the
    clean text; without, every byte between two line feeds.

    A line that is longer than a message may be is passed over, and its number, from 1 on, given to
    `too_long`; without that, RefusedError (TOO_LARGE) is raised, with the number. A line beyond
    SKIPPED_LINE_BYTES_MAX raises MalformedError instead, and counts as not read.
    """
    line_bytes_max = WireConfig().message_bytes_max
    held: list[bytes] = []      # pieces of the unfinished line, while it may become a message
    unfinished_bytes = number = 0
    for data in pieces if encoding is None else clean_blocks(pieces, encoding, _OPTIONS):
        if data is None:
            yield None
            continue
        lines = data.split(b"\n")
        if unfinished_bytes + len(lines[0]) > SKIPPED_LINE_BYTES_MAX:
            raise MalformedError(
                f"line {number + 1} does not end within {limit_text(SKIPPED_LINE_BYTES_MAX)}, "
                f"and the maximum for a message is {limit_text(line_bytes_max)}: split or remove "
                "that line")
        rest = lines.pop()
        if lines:
            if unfinished_bytes > line_bytes_max:
                del lines[0]
                number += 1
                _pass_over(number, line_bytes_max, too_long)
            else:
                lines[0] = b"".join((*held, lines[0]))
            held, unfinished_bytes = [], 0
        for line in lines:
            number += 1
            if len(line) > line_bytes_max:
                _pass_over(number, line_bytes_max, too_long)
            else:
                yield line
        unfinished_bytes += len(rest)
        if rest and unfinished_bytes <= line_bytes_max:
            held.append(rest)
        elif rest and too_long is None:     # the error need not wait for the end of the line
            _pass_over(number + 1, line_bytes_max, None)
    if unfinished_bytes > line_bytes_max:
        _pass_over(number + 1, line_bytes_max, too_long)
    elif held:
        yield b"".join(held)


def _pass_over(number: int, line_bytes_max: int, too_long: Callable[[int], None] | None) -> None:
    if too_long is None:
        raise RefusedError(ErrorCode.TOO_LARGE, f"line {number} exceeds the maximum message size "
                           f"of {line_bytes_max} bytes")
    too_long(number)


def read_blocks(descriptor: int) -> Iterator[bytes | None]:
    """What it gives; a None each time when nothing has come yet."""
    if _has_come(descriptor, 0) is None:
        yield from _pieces_of_thread(descriptor)
        return
    data = None
    while data != b"":
        if not _has_come(descriptor, 0):
            yield None
        data = _read(descriptor, READ_BYTES)
        yield data


def _pieces_of_thread(descriptor: int) -> Iterator[bytes | None]:
    pieces: queue.Queue[bytes | MalformedError] = queue.Queue(_AHEAD)

    def read() -> None:
        data = None
        while data != b"":
            try:
                data = _read(descriptor, READ_BYTES)
            except MalformedError as error:
                pieces.put(error)
                return
            pieces.put(data)

    start_thread(threading.Thread(target=read, name="stdin", daemon=True))
    piece = None
    while piece != b"":
        if pieces.empty():
            yield None
        piece = None
        while piece is None:
            with contextlib.suppress(queue.Empty):
                piece = pieces.get(timeout=_CTRL_C_S)
        if isinstance(piece, MalformedError):
            raise piece
        yield piece


def _read(descriptor: int, count: int) -> bytes:
    """Up to so many bytes as soon as there are some; none at the end."""
    try:
        while True:
            if _has_come(descriptor, None) is None:
                # so that a console of Windows gives UTF-8
                with open(descriptor, "rb", buffering=0, closefd=False) as file:
                    return file.read(count)
            try:
                return os.read(descriptor, count)
            except BlockingIOError:
                continue            # somebody else who reads it was faster
    except OSError as error:
        raise MalformedError(f"cannot read stdin: {error.strerror}") from error


def _has_come(descriptor: int, limit_s: float | None) -> bool | None:
    """Whether a read would not wait, within that time; None where the system does not say. Not by
    poll(), which knows no terminals on macOS."""
    try:
        return bool(select.select([descriptor], [], [], limit_s)[0])
    except (OSError, ValueError):       # Windows asks sockets only
        return None
