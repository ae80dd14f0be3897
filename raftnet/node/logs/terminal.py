"""A node's log on a terminal: coloured lines, above one *live* line that is rewritten in place.

There are no colours if NO_COLOR is set. A terminal that cannot rewrite a line (TERM=dumb) gets
plain lines only: see `is_capable`.
"""

import logging
import os
import re
from typing import TextIO

_CLEAR = "\r\x1b[K"  # moves to the start of the line, and erases the line
_RESET = "\x1b[0m"
_COLUMNS = 80  # if the terminal does not report its width
# Splits a line into "[address] [time] " (the address is optional), the role, and the message.
_ROLE = re.compile(r"((?:\[[^ ]+\] )?\[[^\]]+\] )([a-z]+)(.*)")
_ROLE_COLOURS = {
    "leader": "\x1b[1;32m",
    "candidate": "\x1b[33m",
    "follower": "\x1b[36m",
    "removed": "\x1b[31m",
}
_OTHER_ROLE = "\x1b[35m"  # for a node that is founding, joining or a learner
_LEVEL_COLOURS = {logging.WARNING: "\x1b[33m", logging.ERROR: "\x1b[1;31m"}


def is_capable(stream: TextIO | None) -> bool:
    """Whether the stream is a terminal that can rewrite a line."""
    return stream is not None and stream.isatty() and os.environ.get("TERM", "dumb") != "dumb"


class TerminalHandler(logging.StreamHandler):
    """Writes log records to a terminal.

    A record with the attribute `live` replaces the live line. An empty one removes that line.
    """

    def __init__(self, stream: TextIO):
        super().__init__(stream)
        self._live = ""
        self._colours = not os.environ.get("NO_COLOR")

    def emit(self, record: logging.LogRecord) -> None:
        """Replace the live line, or write a permanent line and redraw the live line below it."""
        try:
            text = self.format(record)
            if getattr(record, "live", False):
                # Cut the live line to the width, because a wrapped line could not be erased.
                self._live = self._coloured(text[: self._columns() - 1], record.levelno)
                self.stream.write(_CLEAR + self._live)
            else:
                self.stream.write(f"{_CLEAR}{self._coloured(text, record.levelno)}\n{self._live}")
            self.flush()
        except OSError, ValueError:
            self.handleError(record)

    def _columns(self) -> int:
        try:
            return os.get_terminal_size(self.stream.fileno()).columns or _COLUMNS
        except OSError:
            return _COLUMNS

    def _coloured(self, text: str, level: int) -> str:
        """Colour the Raft role in a log line, and also the message of a warning or an error."""
        match = _ROLE.fullmatch(text)
        if match is None or not self._colours:
            return text
        head, role, message = match.groups()
        colour = _LEVEL_COLOURS.get(level)
        if colour is not None:
            message = f"{colour}{message}{_RESET}"
        return f"{head}{_ROLE_COLOURS.get(role, _OTHER_ROLE)}{role}{_RESET}{message}"
