"""The position at which `enqueue -` continues after an interruption, as text for --resume.

    5001                    earlier lines are finished; the others are certainly not enqueued
    5001:CHECK              the same, with a checksum of the options and the earlier lines
    5001:CHECK:SESSION:SEQUENCE:COUNT:MINUTE
                            COUNT lines from there on may have been enqueued: they were sent in
                            SESSION, one command each, numbered from SEQUENCE

MINUTE is wall-clock time. A session idle for longer than LATE_S may have expired. The request then
only asks for the outcome, so nothing is enqueued twice (protocol.md, Asking for an outcome later).
"""

import argparse
import time
from dataclasses import dataclass, replace
from typing import Self

from raftnet.cli import arguments
from raftnet.client.core.resume import LATE_S
from raftnet.input.quoting import shown
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION, SESSION_BYTES

_MINUTE_S = 60
_CHECK_DIGITS = 8
_NUMBER_MAX = 10 ** 18


@dataclass(frozen=True, slots=True)
class LinePlace:
    """A position in the input. `line` is the first unfinished line, counted from 1."""

    line: int = 1
    check: int | None = None
    session: bytes = b""        # empty if no line has an unknown outcome
    sequence: int = 0
    count: int = 0
    minute: int = 0

    @property
    def late(self) -> bool:
        """Whether the session may have expired."""
        return time.time() - self.minute * _MINUTE_S > LATE_S

    def sent_now(self) -> Self:
        """Return a copy whose session was last used now."""
        return replace(self, minute=int(time.time() // _MINUTE_S))

    def __str__(self) -> str:
        text = str(self.line)
        if self.check is not None:
            text += f":{self.check:0{_CHECK_DIGITS}x}"
        if self.session:
            text += f":{self.session.hex()}:{self.sequence}:{self.count}:{self.minute}"
        return text


def resumed(text: str) -> LinePlace | tuple[bytes, int, int | None]:
    """Parse the --resume of enqueue for argparse: a position, or the token of a single request,
    which starts with more digits than a line number can have."""
    first = text.partition(":")[0]
    if not first.isdecimal() or len(first) > SESSION_BYTES:
        return arguments.resumed(text)
    return parse_line_place(text)


def parse_line_place(text: str) -> LinePlace:
    """Parse the output of str(LinePlace); raise ArgumentTypeError if it is invalid."""
    parts = text.split(":")
    try:
        if len(parts) not in (1, 2, 6):
            raise ValueError
        line = _number(parts[0])
        check = int(parts[1], 16) if len(parts) > 1 and len(parts[1]) == _CHECK_DIGITS else None
        if check is None and len(parts) > 1:
            raise ValueError
        if len(parts) < 6:
            return LinePlace(line, check)
        session = bytes.fromhex(parts[2])
        if len(session) != SESSION_BYTES or session in (NO_SESSION, INTERNAL_SESSION):
            raise ValueError
        return LinePlace(line, check, session, *map(_number, parts[3:]))
    except ValueError:
        raise argparse.ArgumentTypeError(
            "expected the token that the interrupted command printed, or the number of the first "
            f"line to enqueue, got {shown(text)}") from None


def _number(text: str) -> int:
    if not (text.isascii() and text.isdigit()) or not 0 < int(text[:20]) < _NUMBER_MAX:
        raise ValueError
    return int(text)
