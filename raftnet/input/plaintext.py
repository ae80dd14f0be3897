"""Converts lines of text to *clean* text: UTF-8 without a byte-order mark, with LF line endings.

The encoding is never guessed. It is UTF-8, unless the user names another one. The first line
decides whether all lines have Windows line endings. The text is processed in blocks, so its length
does not affect memory.
"""

import codecs
import contextlib
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.input.quoting import shown

DEFAULT_ENCODING = "utf-8"
# Python counts these as text encodings, but no text file has them. Some take quadratic time.
_NOT_FOR_FILES = ("idna", "punycode", "raw-unicode-escape", "unicode-escape", "utf-7")


class Options(NamedTuple):
    """The options of an interface, as its errors name them."""

    encoding: str  # names the encoding
    raw: str  # keeps every byte


def checked_encoding(name: str) -> str:
    """Return the name, or raise MalformedError if it is not the encoding of a text file."""
    with contextlib.suppress(LookupError, ValueError):
        if name.isascii() and codecs.lookup(name).name not in _NOT_FOR_FILES:
            "\n".encode(name)  # fails for a codec such as base64
            return name
    raise MalformedError(
        f"unknown encoding {shown(name)}: use a name such as utf-8, utf-16, latin-1 or cp1252"
    )


def is_blank(line: bytes) -> bool:
    """Return whether a line is empty, or has only whitespace. Such a line is no message."""
    return not line or line.isspace()


def clean_blocks(
    blocks: Iterable[bytes | None], encoding: str, options: Options
) -> Iterator[bytes | None]:
    """Yield each block of a text as clean text, as soon as it arrives.

    A None among the blocks means that no input is available yet, and is passed through. Raises
    MalformedError instead of yielding the first block that is not text.
    """
    decoder = _Decoder(encoding, options)
    line_endings = _LineEndings()
    for block in blocks:
        if block is None:
            yield None
        else:
            yield line_endings.convert(decoder.to_utf8(block))
    yield line_endings.convert(decoder.to_utf8(b"", is_last=True))
    if line_endings.has_only_returns:  # all lines would become one message
        raise MalformedError(
            "the text has carriage returns but no line feeds: convert them with tr '\\r' '\\n', "
            f"or keep every byte with {options.raw}"
        )
    yield line_endings.finish()


class _Decoder:
    """Converts a text to UTF-8, block by block, and counts its lines for the errors."""

    def __init__(self, encoding: str, options: Options) -> None:
        self._options = options
        self._decoder = codecs.getincrementaldecoder(encoding)()
        self._encoding = encoding
        self._is_at_start = True
        self._line = 1  # in which the next block starts

    def to_utf8(self, block: bytes, is_last: bool = False) -> bytes:
        state = self._decoder.getstate()
        try:
            text = self._decoder.decode(block, is_last)
        except UnicodeDecodeError as error:
            # Decode the block again up to the error, to count the lines before it.
            undecoded = error.object[error.start :]
            self._decoder.setstate(state)
            self.to_utf8(block[: -len(undecoded)])
            raise MalformedError(
                f"line {self._line} is not {self._encoding} text (byte 0x{undecoded[0]:02x}: "
                f"{error.reason}): name the encoding with {self._options.encoding}, or keep every "
                f"byte with {self._options.raw}"
            ) from None

        if self._is_at_start and text:
            self._is_at_start = False
            text = text.removeprefix("\N{BYTE ORDER MARK}")  # as utf-8-sig does, for any encoding
        self._line += text.count("\n")
        return text.encode()


class _LineEndings:
    """Replaces each CRLF with LF, if the text's first line ends with CRLF."""

    def __init__(self) -> None:
        self.has_only_returns = False  # the text so far has no LF, but a CR before its end
        self._has_crlf: bool | None = None  # None until the first line has ended
        self._held_return = b""  # a block's final CR, which an LF may follow

    def convert(self, block: bytes) -> bytes:
        """Return the next block with its line endings converted."""
        data = self._held_return + block
        self._held_return = b""
        if self._has_crlf is None:
            first_line, line_feed, _ = data.partition(b"\n")
            if line_feed:
                self._has_crlf = first_line.endswith(b"\r")
                self.has_only_returns = False
            elif b"\r" in first_line[:-1]:
                self.has_only_returns = True
        if self._has_crlf is False:
            return data
        if data.endswith(b"\r"):
            self._held_return = b"\r"
            data = data[:-1]
        return data.replace(b"\r\n", b"\n")

    def finish(self) -> bytes:
        """Return the text's final CR, unless that is an incomplete line ending."""
        if self._has_crlf:
            return b""
        return self._held_return
