"""The body of a request, as it comes in: `feed` gives what follows it, once it is whole."""

import re

from raftnet.web.http.heads import CHUNKED
from raftnet.web.http.messages import Problem

# The first line of a chunk, with the line end behind the chunk before.
_LINE = re.compile(rb"\r\n([0-9A-Fa-f]{1,16})(?:[ \t]*;[^\r\n]*)?\r\n").match
_LINE_BYTES_MAX = 1024
_TRAILER_BYTES_MAX = 8 * 1024


class Body:
    """One of a known length."""

    def __init__(self, length: int) -> None:
        self._missing = length
        self._data = bytearray()  # of many pieces each would cost more than it holds

    @property
    def size(self) -> int:
        """How much has come."""
        return len(self._data)

    def feed(self, data: bytes) -> bytes | None:
        """What follows the body; None while that is not whole. Raises Problem, after which nothing
        more can be read."""
        missing = self._missing
        self._missing -= len(data)
        if self._missing > 0:
            self._data += data
            return None
        self._data += data[:missing]
        return data[missing:]

    def take(self) -> bytes:
        """All of it."""
        data, self._data = self._data, bytearray()
        return bytes(data)


class ChunkedBody(Body):
    """One that says by itself where it ends. Of its trailer nothing is kept."""

    def __init__(self, bytes_max: int) -> None:
        super().__init__(0)
        self._bytes_max = bytes_max
        self._unread = b"\r\n"  # less than a line; this is the end of no chunk
        self._trailer_bytes = -1  # -1: the last chunk has not come

    def feed(self, data: bytes) -> bytes | None:
        """As in Body. Chunks may have a single byte each, so little is done for one."""
        kept, size, place = self._data, len(self._data), 0
        if self._missing:
            place = min(self._missing, len(data))
            kept += data[:place]
            size += place
            self._missing -= place
        if self._unread:
            data, self._unread = self._unread + data, b""
        while self._trailer_bytes < 0:
            if self._missing:
                return None
            match = _LINE(data, place)
            if match is None or match.end() - place > _LINE_BYTES_MAX:
                self._await_line(data[place:])
                return None
            length, place = int(match[1], 16), match.end()
            size += length
            if size > self._bytes_max:
                raise too_large(self._bytes_max)
            if length:
                kept += data[place : place + length]
                self._missing = size - len(kept)
                place += length
            else:
                self._trailer_bytes = 0
        return self._pass_trailer(data, place)

    def _await_line(self, begin: bytes) -> None:
        """The rest of it, if it can still become one."""
        if begin[:2] != b"\r\n"[: len(begin)] or b"\n" in begin[2:] or len(begin) > _LINE_BYTES_MAX:
            raise _bad_chunk()
        self._unread = begin

    def _pass_trailer(self, data: bytes, place: int) -> bytes | None:
        """Its lines end with an empty one."""
        while (end := data.find(b"\r\n", place)) != place:
            if end < 0:
                self._unread = data[place:]
            else:
                self._trailer_bytes += end + 2 - place
                if b"\r" in data[place:end] or b"\n" in data[place:end]:
                    raise _bad_chunk()
            if self._trailer_bytes + len(self._unread) > _TRAILER_BYTES_MAX:
                raise _bad_chunk()
            if end < 0:
                return None
            place = end + 2
        return data[place + 2 :]


def body_of(length: int, bytes_max: int) -> Body:
    """What takes in one of that length, or a CHUNKED one of at most so many bytes."""
    return ChunkedBody(bytes_max) if length == CHUNKED else Body(length)


def too_large(bytes_max: int) -> Problem:
    """For a body of more than that."""
    if not bytes_max:
        return Problem(413, "this request must not have a body")
    return Problem(413, f"the body is too large: the maximum for this request is {bytes_max} bytes")


def _bad_chunk() -> Problem:
    return Problem(
        400,
        "malformed chunked body: each chunk must be its length in hexadecimal, CR "
        "LF, the data, and CR LF",
    )
