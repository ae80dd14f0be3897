"""What mqclient prints: results on stdout as bytes or JSON, diagnostics on stderr.

Rules: a message is written byte for byte as it was enqueued, so no encoding can fail; every line is
written at once, so that a pipe sees it, and past all buffers, so that what failed is not written
later. Status tables are in report/statusview.py.

Any client can put control characters into a name, so all results are escaped here if stdout is a
terminal. Only `write` passes its bytes on unchanged.
"""

import contextlib
import os
import select
from collections.abc import Callable, Sequence
from typing import BinaryIO, TextIO

from raftnet import CLIENT_NAME
from raftnet.cli.terminal.results import body_lines, json_text
from raftnet.cli.terminal.text import columns, harmless_lines, one_line
from raftnet.client.values.messages import Message
from raftnet.input.redaction import hide_tokens
from raftnet.report.jsonforms import message_object, printable


class Output:
    """Where results and diagnostics go. `as_json`: results are JSON, a document a command.
    Whatever writes results raises OSError where it cannot; `failed` is that error."""

    def __init__(self, stdout: BinaryIO, stderr: TextIO, as_json: bool = False):
        self.stdout = stdout
        self.stderr = stderr
        self.as_json = as_json
        self.failed: OSError | None = None
        self.resumed_with = ""      # further arguments where the command is resumed
        self.printed_token: str | None = None   # of the last request whose messages are printed
        self.last = ""              # a line behind all others: how to go on
        # Of the line that says how far a command is (terminal/progress.py):
        self.hide: Callable[[], None] = lambda: None    # called before anything is written
        self.show: Callable[[], None] = lambda: None    # and after it
        self.count: Callable[[str, Callable[[], int] | None], None] = lambda what, number: None
        self._said_once: set[str] = set()
        self._unbuffered = getattr(stdout, "raw", stdout)

    def begin(self) -> None:
        """A command begins."""
        self.failed = self.printed_token = None
        self.resumed_with = self.last = ""
        self._said_once.clear()

    def line(self, text: str | bytes) -> None:
        """One line of result."""
        self.lines([text])

    def lines(self, texts: list[str | bytes]) -> None:
        """Lines of result, written at once."""
        if self.stdout.isatty():
            texts = list(map(_escaped, texts))
        self.write(body_lines(map(_as_bytes, texts)))

    def write(self, data: bytes) -> None:
        """Bytes of a result."""
        self.hide()
        left = memoryview(data)
        try:
            while left:
                written = self._unbuffered.write(left)
                if written is None:         # a pipe that does not block, and is full
                    select.select([], [self.stdout], [])    # poll() knows no terminals on macOS
                left = left[written or 0:]
        except OSError as error:
            self.failed = error
            raise
        self.show()

    def rows(self, rows: list[tuple[str | bytes, ...]]) -> None:
        """Lines of cells: with tabs between them for programs, in columns for people."""
        if self.readable and rows:
            self.lines(columns([tuple(one_line(printable(_as_bytes(cell))) for cell in row)
                                for row in rows]))
        else:
            self.lines([b"\t".join(map(_as_bytes, row)) for row in rows])

    def table(self, titles: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> None:
        """Print rows. A terminal also gets any titles."""
        self.rows([titles, *rows] if titles and rows and self.readable else rows)

    def changed(self, changed: bool, otherwise: str = "") -> None:
        """Report whether a command changed anything. `otherwise` explains why it did not."""
        if self.as_json:
            self.document({"changed": changed})
        elif otherwise and not changed:
            self.say(otherwise)

    def document(self, value: object) -> None:
        """One JSON document, on one line."""
        self.line(json_text(value, self.stdout))

    def json_list(self, before: str = "", after: str = "") -> "JsonList":
        """A list that is written while it grows, within a document."""
        return JsonList(self, before, after)

    def say(self, text: str) -> None:
        """A diagnostic, in one line. Whatever looks like a token is hidden."""
        self.say_command(hide_tokens(text))

    def say_command(self, text: str) -> None:
        """A diagnostic with a command to copy, in which a queue's name may look like a token."""
        self.hide()
        text = one_line(text)
        # stderr may not be able to show everything that a name or a reason may hold
        encoding = getattr(self.stderr, "encoding", None) or "utf-8"
        text = text.encode(encoding, "backslashreplace").decode(encoding)
        # where stderr is full or gone there is nobody left to tell; the exit status stays
        with contextlib.suppress(OSError):
            self.stderr.write(f"{CLIENT_NAME}: {text}\n")
            self.stderr.flush()
        self.show()

    def say_once(self, text: str) -> None:
        """A diagnostic that may repeat itself within a command."""
        if text not in self._said_once:
            self._said_once.add(text)
            self.say(text)

    def interrupted(self) -> None:
        """Ctrl-C came: a terminal shows ^C, and what follows begins a new line."""
        if self.stderr.isatty():
            self.hide()
            with contextlib.suppress(OSError):
                self.stderr.write("\n")
                self.stderr.flush()

    @property
    def readable(self) -> bool:
        """Whether listings are formatted for a terminal. Piped listings have a fixed format."""
        return not self.as_json and self.stdout.isatty()

    @property
    def for_people(self) -> bool:
        """Whether somebody reads along: what no program expects may be said."""
        return self.readable and self.stderr.isatty()

    @property
    def terminal_width(self) -> int:
        """The number of columns of stdout; 0 if it is not a terminal or its size is unknown."""
        try:
            return os.get_terminal_size(self.stdout.fileno()).columns
        except OSError:
            return 0

    def read_at(self, local: str | None, index: int | None) -> None:
        """With --local: up to where that node has seen everything, on stderr."""
        if local is not None:
            self.say(f"at index {index}")

    def ids(self, ids: list[int]) -> None:
        """Message ids, a line each."""
        self.lines([str(message_id) for message_id in ids])

    def messages(self, messages: list[Message]) -> None:
        """Messages, a line each, or a JSON list."""
        if self.as_json:
            self.document([message_object(message) for message in messages])
        else:
            self.write(body_lines([message.data for message in messages]))


def _escaped(text: str | bytes) -> str:
    """Return a result for a terminal. A text may have several lines, but bytes are one."""
    data = text.replace(b"\n", b"\\n") if isinstance(text, bytes) else _as_bytes(text)
    return harmless_lines(printable(data))


def _as_bytes(text: str | bytes) -> bytes:
    return text if isinstance(text, bytes) else text.encode("utf-8", "surrogateescape")


class JsonList:
    """The same bytes as `Output.document` writes, in pieces: the list need not fit into memory.
    Without `end` the document is cut off, which no reader takes for the whole."""

    def __init__(self, output: Output, before: str, after: str):
        self._output = output
        self._next = f"{before}["       # written before the next item
        self._after = after

    def add(self, values: list[dict]) -> None:
        """Some more items."""
        if values:
            text = json_text(values, self._output.stdout)[1:-1]
            self._output.write(_as_bytes(self._next + text))
            self._next = ", "

    def end(self) -> None:
        """No more come."""
        begin = "" if self._next == ", " else self._next
        self._output.line(f"{begin}]{self._after}")
