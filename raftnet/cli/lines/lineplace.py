"""The position at which `enqueue -` continues after an interruption, as text for --resume.

`enqueue -` sends each line of stdin as a message. The text has one of three forms:

    5001                    continue at line 5001; no line from there on has been enqueued
    5001:CHECK              the same, with a checksum of the options and the earlier lines
    5001:CHECK:SESSION:SEQUENCE:COUNT:MINUTE:OPEN_CHECK
                            COUNT lines from there on, not counting skipped ones, may have been
                            enqueued: they were sent in SESSION, one command each, numbered from
                            SEQUENCE. OPEN_CHECK is the checksum that includes them

The cluster executes each numbered command of a session only once, so those lines can be sent again.
But it forgets an idle session. MINUTE is when the session was last used, in minutes of Unix time.
If that is more than LATE_S ago, the client does not send the lines again, and only asks for their
outcome (protocol.md, Asking for an outcome later).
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
_NUMBER_MAX = 10**18


@dataclass(frozen=True, slots=True)
class LinePlace:
    """A position in the input. `line` is the first unfinished line, counted from 1.

    The module's docstring explains the other fields.
    """

    line: int = 1
    check: int | None = None
    session: bytes = b""  # empty if no line has an unknown outcome
    sequence: int = 0
    count: int = 0
    minute: int = 0
    open_check: int = 0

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
            text += f":{self.open_check:0{_CHECK_DIGITS}x}"
        return text


def resumed(text: str) -> LinePlace | tuple[bytes, int, int | None]:
    """Parse the value of `enqueue --resume`: a position, or the token of a single request.

    A position starts with a line number. An `enqueue` of arguments is a single request, whose token
    SESSION:SEQUENCE:CHECKSUM is returned as a tuple. The checksum is None if it is missing.
    """
    first_part = text.partition(":")[0]
    # A SESSION has 32 hex digits, which may all be decimal. A line number may have only 16.
    line_digits_max = SESSION_BYTES
    if not first_part.isdecimal() or len(first_part) > line_digits_max:
        return arguments.resumed(text)
    return parse_line_place(text)


def parse_line_place(text: str) -> LinePlace:
    """Parse the output of str(LinePlace); raise ArgumentTypeError if it is invalid."""
    parts = text.split(":")
    try:
        if len(parts) not in (1, 2, 7):  # the three forms
            raise ValueError
        line = _number(parts[0])
        if len(parts) == 1:
            return LinePlace(line)
        check = _checksum(parts[1])
        if len(parts) == 2:
            return LinePlace(line, check)
        session = bytes.fromhex(parts[2])
        if len(session) != SESSION_BYTES or session in (NO_SESSION, INTERNAL_SESSION):
            raise ValueError
        sequence, count, minute = map(_number, parts[3:6])
        return LinePlace(line, check, session, sequence, count, minute, _checksum(parts[6]))
    except ValueError:
        raise argparse.ArgumentTypeError(
            "expected the token that the interrupted command printed, or the number of the first "
            f"line to enqueue, got {shown(text)}"
        ) from None


def _checksum(text: str) -> int:
    """Parse a checksum of exactly _CHECK_DIGITS hex digits, or raise ValueError."""
    if len(text) != _CHECK_DIGITS:
        raise ValueError
    return int(text, 16)


def _number(text: str) -> int:
    """Parse a decimal number above 0 and below _NUMBER_MAX, or raise ValueError."""
    if not (text.isascii() and text.isdigit()):
        raise ValueError
    if not 0 < int(text[:20]) < _NUMBER_MAX:  # 20 digits already exceed the maximum
        raise ValueError
    return int(text)
