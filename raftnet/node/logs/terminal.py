"""Terminal: lines for people who watch, with colours, above one line that is rewritten in place.

Without colours where NO_COLOR is set. A terminal that cannot go back in a line (TERM=dumb) gets
plain lines only: see `is_capable`.
"""

import logging
import os
import re
from typing import TextIO

_CLEAR = "\r\x1b[K"  # to the line's begin, and empty to its end
_RESET = "\x1b[0m"
_COLUMNS = 80  # where the terminal does not say
# [address] [time] role, or without the address
_ROLE = re.compile(r"((?:\[[^ ]+\] )?\[[^\]]+\] )([a-z]+)(.*)")
_ROLE_COLOURS = {
    "leader": "\x1b[1;32m",
    "candidate": "\x1b[33m",
    "follower": "\x1b[36m",
    "removed": "\x1b[31m",
}
_OTHER_ROLE = "\x1b[35m"  # it founds, joins or learns
_LEVEL_COLOURS = {logging.WARNING: "\x1b[33m", logging.ERROR: "\x1b[1;31m"}


def is_capable(stream: TextIO | None) -> bool:
    """Whether the stream is a terminal that can rewrite a line."""
    return stream is not None and stream.isatty() and os.environ.get("TERM", "dumb") != "dumb"


class TerminalHandler(logging.StreamHandler):
    """A record with the attribute `live` is the line that stays below; empty: there is none."""

    def __init__(self, stream: TextIO):
        super().__init__(stream)
        self._live = ""
        self._colours = not os.environ.get("NO_COLOR")

    def emit(self, record: logging.LogRecord) -> None:
        """Write one line."""
        try:
            text = self.format(record)
            if getattr(record, "live", False):
                # One that is longer than the terminal is wide could not be taken back.
                self._live = self._coloured(text[: self._columns() - 1], record.levelno)
                self.stream.write(_CLEAR + self._live)
            else:
                self.stream.write(f"{_CLEAR}{self._coloured(text, record.levelno)}\n{self._live}")
            self.flush()
        except (OSError, ValueError):
            self.handleError(record)

    def _columns(self) -> int:
        try:
            return os.get_terminal_size(self.stream.fileno()).columns or _COLUMNS
        except OSError:
            return _COLUMNS

    def _coloured(self, text: str, level: int) -> str:
        match = _ROLE.fullmatch(text)
        if match is None or not self._colours:
            return text
        head, role, rest = match.groups()
        colour = _LEVEL_COLOURS.get(level)
        if colour is not None:
            rest = f"{colour}{rest}{_RESET}"
        return f"{head}{_ROLE_COLOURS.get(role, _OTHER_ROLE)}{role}{_RESET}{rest}"
