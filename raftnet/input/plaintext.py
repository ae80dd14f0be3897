"""Texts as Notepad, Excel and PowerShell save them, into the bytes of a clean file: UTF-8 without a
byte-order mark, lines that end with a line feed.

Rules: the first line decides for all of them whether lines end as on Windows. What cannot be known
(Latin-1, UTF-16 without its mark) is kept byte for byte. Whatever is changed or doubtful is said,
once. A clean text costs next to nothing, a long one no memory: it is read in blocks.
"""

import codecs
import os
from collections.abc import Callable, Iterator

from raftnet.errors import MalformedError

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)  # the mark of UTF-16 begins that of UTF-32
_SHOWN_BYTES = 40
_NO_MARK = (
    "the input looks like UTF-16 without a byte-order mark, and is kept unchanged; to "
    "convert it, use iconv -f UTF-16LE -t UTF-8"
)
_NO_LINES = (
    "the input has carriage returns but no line feeds, so it is read as one line; to "
    "split it, use tr '\\r' '\\n'"
)


def describe_latin(error: UnicodeDecodeError) -> str:
    """What is said of a text with bytes that are no UTF-8, with the first line that has some."""
    start = error.object.rfind(b"\n", 0, error.start) + 1
    start = max(start, error.start - _SHOWN_BYTES // 2)
    line = error.object[start : start + _SHOWN_BYTES].partition(b"\n")[0].rstrip(b"\r")
    return (
        f"'{line.decode('utf-8', 'backslashreplace')}' is not valid UTF-8 (perhaps Latin-1), "
        "and is kept unchanged; to convert the input, use iconv -f LATIN1 -t UTF-8"
    )


def clean_blocks(
    blocks: Iterator[bytes | None], say: Callable[[str], None]
) -> Iterator[bytes | None]:
    """The blocks of a text, each cleaned as soon as it comes; a None is passed on. Raises
    MalformedError where its encoding breaks off."""
    text = _Text(say)
    for block in blocks:
        if block is None:
            yield None
        elif block:
            yield text.clean(block)
    yield text.clean(b"", last=True)


class _Text:
    """What is known of a text so far. `say` gets a line for each thing that is found."""

    def __init__(self, say: Callable[[str], None]):
        self._say = say
        self._head: bytes | None = b""  # the first bytes, until it is known what they are
        self._decoder: codecs.IncrementalDecoder | None = None  # of UTF-16
        self._checker: codecs.IncrementalDecoder | None = None  # None: nothing is to be checked
        self._checks = False  # a character is cut by the end of the last block
        self._lines = 0  # decoded so far
        self._encoding = ""  # if it is another one than UTF-8
        self._found: list[str] = []  # what no message has; said with the first line
        self._windows: bool | None = None  # None: the first line has not ended yet
        self._held = b""  # a carriage return, of which more must be known
        self._returns = 0  # carriage returns in the first line

    def clean(self, data: bytes, last: bool = False) -> bytes:
        """A block, or the rest of what is held."""
        if self._head is not None:
            data = self._without_mark(self._head + data, last)
        if self._decoder is not None:
            data = self._decoded(self._decoder, data, last)
        elif self._checker is not None:
            self._check(self._checker, data, last)
        return data if self._windows is False else self._with_line_feeds(data, last)

    def _without_mark(self, data: bytes, last: bool) -> bytes:
        """All that has come, or nothing while it may still be the beginning of a mark."""
        if not last and any(len(data) < len(mark) and mark.startswith(data) for mark, _ in _MARKS):
            self._head = data
            return b""
        self._head = None
        for mark, encoding in _MARKS:
            if data.startswith(mark):
                break
        else:
            mark, encoding = b"", "utf-8"
            if len(data) >= 4 and (
                data[1] == data[3] == 0 != data[0] or data[0] == data[2] == 0 != data[1]
            ):
                self._say(_NO_MARK)
        if mark:
            self._found.append("a byte-order mark")
        if encoding == "utf-8":
            self._checker = codecs.getincrementaldecoder(encoding)()
            return data[len(mark) :]
        self._encoding = f"{encoding.upper()} "
        self._decoder = codecs.getincrementaldecoder(encoding)()
        return data

    def _decoded(self, decoder: codecs.IncrementalDecoder, data: bytes, last: bool) -> bytes:
        try:
            text = decoder.decode(data, last).encode()
        except UnicodeError as error:
            raise MalformedError(
                f"after line {self._lines}, the input does not match the encoding "
                f"of its byte-order mark: {error}"
            ) from error
        self._lines += text.count(b"\n")
        return text

    def _check(self, checker: codecs.IncrementalDecoder, data: bytes, last: bool) -> None:
        if self._checks or last or not data.isascii():
            try:
                checker.decode(data, last)
            except UnicodeDecodeError as error:
                self._say(describe_latin(error))
                self._checker = None
                return
            self._checks = bool(checker.getstate()[0])

    def _with_line_feeds(self, data: bytes, last: bool) -> bytes:
        if self._windows is None:
            self._returns += data.count(b"\r")
        data, self._held = self._held + data, b""
        if self._windows is None:
            end = data.find(b"\n")
            if end >= 0:
                self._windows = data[:end].endswith(b"\r")
                if self._windows and os.linesep != "\r\n":  # there they are as they should be
                    self._found.append("Windows line endings")
            elif last and self._returns > len(data):  # not only the one that may be held
                self._say(_NO_LINES)
            if (end >= 0 or last) and self._found:
                self._say(
                    f"stdin is {self._encoding}text with {' and '.join(self._found)}; "
                    f"converting it to plain {'UTF-8 ' if self._encoding else ''}lines (use "
                    "--raw to keep every byte)"
                )
        if self._windows is False:
            return data
        if data.endswith(b"\r") and not last:
            self._held, data = b"\r", data[:-1]
        if self._windows:
            data = data.replace(b"\r\n", b"\n")
            return data.removesuffix(b"\r") if last else data
        return data
