"""Converts text as Notepad, Excel and PowerShell save it into *clean* text: UTF-8 without a
byte-order mark (BOM), with lines that end in a line feed.

The first line decides whether all lines have Windows line endings. If the encoding cannot be known
(Latin-1, or UTF-16 without a BOM), the bytes are kept unchanged. Each change or doubt causes one
warning. The text is processed in blocks, so its length does not affect memory, and text that is
already clean passes through almost without work.
"""

import codecs
import os
from collections.abc import Callable, Iterator

from raftnet.errors import MalformedError

# UTF-32 comes before UTF-16, because its little-endian BOM starts with that of UTF-16.
_BOMS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_SHOWN_BYTES = 40
_NO_BOM = (
    "the input looks like UTF-16 without a byte-order mark, and is kept unchanged; to "
    "convert it, use iconv -f UTF-16LE -t UTF-8"
)
_NO_LINES = (
    "the input has carriage returns but no line feeds, so it is read as one line; to "
    "split it, use tr '\\r' '\\n'"
)


def describe_latin(error: UnicodeDecodeError) -> str:
    """Return the warning for input that is not UTF-8. It quotes the line around the bad byte."""
    line_start = error.object.rfind(b"\n", 0, error.start) + 1
    start = max(line_start, error.start - _SHOWN_BYTES // 2)
    excerpt = error.object[start : start + _SHOWN_BYTES]
    line = excerpt.partition(b"\n")[0].rstrip(b"\r")
    return (
        f"'{line.decode('utf-8', 'backslashreplace')}' is not valid UTF-8 (perhaps Latin-1), "
        "and is kept unchanged; to convert the input, use iconv -f LATIN1 -t UTF-8"
    )


def clean_blocks(
    blocks: Iterator[bytes | None], say: Callable[[str], None]
) -> Iterator[bytes | None]:
    """Yield each block of a text as clean text, as soon as it arrives.

    A None among the blocks means that no input is available yet, and is passed through. `say` is
    called with each warning. Raise MalformedError if a text with the BOM of UTF-16 or UTF-32 is not
    valid in that encoding.
    """
    cleaner = _Cleaner(say)
    for block in blocks:
        if block is None:
            yield None
        elif block:
            yield cleaner.clean(block)
    yield cleaner.clean(b"", last=True)


class _Cleaner:
    """Cleans one text, block by block. `say` is called with each warning."""

    def __init__(self, say: Callable[[str], None]):
        self._say = say
        # The first bytes, while they may still be part of a BOM. None once the encoding is known.
        self._head: bytes | None = b""
        self._decoder: codecs.IncrementalDecoder | None = None  # only for UTF-16 and UTF-32
        self._encoding = ""  # the name of the decoder's encoding, for the warning
        self._decoded_lines = 0
        # Validates UTF-8, until it has found the first invalid byte.
        self._checker: codecs.IncrementalDecoder | None = None
        self._has_partial_character = False  # the last block ended within a UTF-8 character
        self._removed: list[str] = []  # what cleaning removes; reported after the first line
        self._has_crlf: bool | None = None  # None until the first line has ended
        self._held_return = b""  # a block's final carriage return, which a line feed may follow
        self._cr_count = 0  # the carriage returns in all blocks up to the one with the first LF

    def clean(self, data: bytes, last: bool = False) -> bytes:
        """Return the clean text of the next block.

        A few bytes may be held back until the next call, unless this is the `last` one.
        """
        if self._head is not None:  # the encoding is still unknown; `_head` has the bytes so far
            data = self._detect_encoding(self._head + data, last)
        if self._decoder is not None:  # UTF-16 or UTF-32
            data = self._to_utf8(self._decoder, data, last)
        elif self._checker is not None:  # UTF-8, without an invalid byte so far
            self._check_utf8(self._checker, data, last)
        if self._has_crlf is False:  # None would mean that the first line has not ended yet
            return data
        return self._convert_line_endings(data, last)

    def _detect_encoding(self, data: bytes, last: bool) -> bytes:
        """Choose the encoding by the BOM of `data`, which is the start of the text.

        Return the bytes to process next. While `data` may be an incomplete BOM, keep it and return
        b"".
        """
        if not last and any(len(data) < len(bom) and bom.startswith(data) for bom, _ in _BOMS):
            self._head = data
            return b""
        self._head = None
        for bom, encoding in _BOMS:
            if data.startswith(bom):
                self._removed.append("a byte-order mark")
                break
        else:  # no BOM
            bom = b""
            encoding = "utf-8"
            if len(data) >= 4:
                # ASCII characters in UTF-16 have a zero in every other byte.
                is_little_endian = data[0] != 0 and data[1] == data[3] == 0
                is_big_endian = data[1] != 0 and data[0] == data[2] == 0
                if is_little_endian or is_big_endian:
                    self._say(_NO_BOM)
        if encoding == "utf-8":
            self._checker = codecs.getincrementaldecoder(encoding)()
            return data[len(bom) :]
        self._encoding = encoding.upper()
        self._decoder = codecs.getincrementaldecoder(encoding)()
        return data  # the decoder removes the BOM

    def _to_utf8(self, decoder: codecs.IncrementalDecoder, data: bytes, last: bool) -> bytes:
        """Convert a block of UTF-16 or UTF-32 to UTF-8, or raise MalformedError."""
        try:
            text = decoder.decode(data, last).encode()
        except UnicodeError as error:
            raise MalformedError(
                f"after line {self._decoded_lines}, the input does not match the encoding "
                f"of its byte-order mark: {error}"
            ) from error
        self._decoded_lines += text.count(b"\n")
        return text

    def _check_utf8(self, checker: codecs.IncrementalDecoder, data: bytes, last: bool) -> None:
        """Warn if the block is not valid UTF-8. After one warning, the checks stop."""
        # An ASCII block needs no check, unless the previous block ended within a character.
        if self._has_partial_character or last or not data.isascii():
            try:
                checker.decode(data, last)
            except UnicodeDecodeError as error:
                self._say(describe_latin(error))
                self._checker = None
                return
            undecoded, _ = checker.getstate()
            self._has_partial_character = bool(undecoded)

    def _convert_line_endings(self, data: bytes, last: bool) -> bytes:
        """Return the block with LF in place of CRLF, if the text's first line ends with CRLF.

        `_has_crlf` is None until the first line has ended. A CRLF may be split between two blocks,
        so a block's final CR is held back in `_held_return` until the next call. After the text's
        end comes a final call, with `last` set and empty `data`.
        """
        if self._has_crlf is None:
            self._cr_count += data.count(b"\r")
        data = self._held_return + data
        self._held_return = b""

        if self._has_crlf is None:
            line_end = data.find(b"\n")
            if line_end >= 0:
                self._has_crlf = data[:line_end].endswith(b"\r")
                if self._has_crlf and os.linesep != "\r\n":  # on Windows, CRLF is normal
                    self._removed.append("Windows line endings")
            elif last:  # the whole text has no LF
                final_cr_count = len(data)  # `data` is the held CR, or empty
                if self._cr_count > final_cr_count:  # CRs within the text are probably line endings
                    self._say(_NO_LINES)
            if (line_end >= 0 or last) and self._removed:  # one warning names the BOM and CRLF
                self._say_what_is_converted()

        if self._has_crlf is False:
            return data
        if data.endswith(b"\r") and not last:
            self._held_return = b"\r"
            data = data[:-1]
        if self._has_crlf:
            data = data.replace(b"\r\n", b"\n")
            if last:
                data = data.removesuffix(b"\r")
        return data

    def _say_what_is_converted(self) -> None:
        """Warn that the text has a BOM or Windows line endings, which are being removed."""
        source = "text"
        target = "lines"
        if self._encoding:
            source = f"{self._encoding} text"
            target = "UTF-8 lines"
        self._say(
            f"stdin is {source} with {' and '.join(self._removed)}; "
            f"converting it to plain {target} (use --raw to keep every byte)"
        )
