"""Collects the body of a request as its bytes arrive."""

import re

from raftnet.web.http.heads import CHUNKED
from raftnet.web.http.messages import Problem

# The CR LF that ends the previous chunk, and the line with the next chunk's size in hexadecimal.
_match_size_line = re.compile(rb"\r\n([0-9A-Fa-f]{1,16})(?:[ \t]*;[^\r\n]*)?\r\n").match
_LINE_BYTES_MAX = 1024
_TRAILER_BYTES_MAX = 8 * 1024


class Body:
    """A body with a Content-Length."""

    def __init__(self, length: int) -> None:
        self._missing_bytes = length
        self._data = bytearray()  # in a list, each tiny piece would cost more than it holds

    @property
    def size(self) -> int:
        """The number of bytes received so far."""
        return len(self._data)

    def feed(self, data: bytes) -> bytes | None:
        """Add received bytes. Return None if the body is still incomplete, and otherwise the bytes
        that follow it. If this raises Problem, nothing more can be read from the connection."""
        missing = self._missing_bytes
        self._missing_bytes -= len(data)
        if self._missing_bytes > 0:
            self._data += data
            return None
        self._data += data[:missing]
        return data[missing:]

    def take(self) -> bytes:
        """Return the whole body, and free the buffer."""
        data = self._data
        self._data = bytearray()
        return bytes(data)


class ChunkedBody(Body):
    """A body with `Transfer-Encoding: chunked`.

    Each chunk is a *size line* in hexadecimal, the data, and CR LF. This parser treats that CR LF
    as the start of the next size line. After a chunk of size 0 comes the *trailer*: optional header
    lines, which are discarded, and an empty line.

    `_missing_bytes` is the part of the current chunk that has not arrived. `_partial_line` is an
    incomplete line that the next `feed` continues.
    """

    def __init__(self, bytes_max: int) -> None:
        super().__init__(length=0)  # no bytes are missing until a size line announces a chunk
        self._bytes_max = bytes_max
        # Begin with a CR LF, so that the first size line looks like all others.
        self._partial_line = b"\r\n"
        self._trailer_bytes = -1  # the size of the trailer so far; -1 before the last chunk

    def feed(self, data: bytes) -> bytes | None:
        """Decode received bytes. Return the bytes that follow the body, or None if it is
        incomplete.

        Each chunk may have only one byte, so the loop does as little as possible for a chunk.
        """
        body = self._data
        size = len(body)  # the body's size once the current chunk is complete
        offset = 0  # in `data`
        if self._missing_bytes:  # continue the current chunk
            offset = min(self._missing_bytes, len(data))
            body += data[:offset]
            size += offset
            self._missing_bytes -= offset
        if self._partial_line:
            data = self._partial_line + data
            self._partial_line = b""

        while self._trailer_bytes < 0:  # -1 until the last chunk has been seen
            if self._missing_bytes:
                return None
            match = _match_size_line(data, offset)
            if match is None or match.end() - offset > _LINE_BYTES_MAX:
                self._keep_partial_size_line(data[offset:])
                return None
            chunk_size = int(match[1], 16)
            offset = match.end()
            size += chunk_size
            if size > self._bytes_max:
                raise too_large(self._bytes_max)
            if chunk_size:
                body += data[offset : offset + chunk_size]
                self._missing_bytes = size - len(body)
                offset += chunk_size
            else:  # an empty chunk is the last one
                self._trailer_bytes = 0
        return self._skip_trailer(data, offset)

    def _keep_partial_size_line(self, partial: bytes) -> None:
        """Keep an incomplete size line for the next `feed`. Raises Problem if it is malformed."""
        # It must begin with CR LF, as far as that has arrived. `__init__` supplies the CR LF of the
        # first line. A later LF means that the line is complete, but is not a valid size line.
        starts_with_line_end = b"\r\n".startswith(partial[:2])
        if not starts_with_line_end or b"\n" in partial[2:] or len(partial) > _LINE_BYTES_MAX:
            raise _bad_chunk()
        self._partial_line = partial

    def _skip_trailer(self, data: bytes, offset: int) -> bytes | None:
        """Skip the trailer's lines from `offset` on. Return the bytes after the empty line that
        ends the trailer, or None if that line has not arrived."""
        while True:
            line_end = data.find(b"\r\n", offset)
            if line_end == offset:  # the empty line
                return data[offset + 2 :]
            if line_end < 0:
                self._partial_line = data[offset:]
            else:
                self._trailer_bytes += line_end + 2 - offset
                # A CR or LF on its own is not allowed within a line.
                if b"\r" in data[offset:line_end] or b"\n" in data[offset:line_end]:
                    raise _bad_chunk()
            if self._trailer_bytes + len(self._partial_line) > _TRAILER_BYTES_MAX:
                raise _bad_chunk()
            if line_end < 0:
                return None
            offset = line_end + 2


def body_of(length: int, bytes_max: int) -> Body:
    """Return an empty Body for `length` bytes. If `length` is CHUNKED, `bytes_max` is its limit."""
    if length == CHUNKED:
        return ChunkedBody(bytes_max)
    return Body(length)


def too_large(bytes_max: int) -> Problem:
    """Return the error for a body of more than `bytes_max` bytes."""
    if not bytes_max:
        return Problem(413, "this request must not have a body")
    return Problem(413, f"the body is too large: the maximum for this request is {bytes_max} bytes")


def _bad_chunk() -> Problem:
    return Problem(
        400,
        "malformed chunked body: each chunk must be its length in hexadecimal, CR "
        "LF, the data, and CR LF",
    )
