"""Where `enqueue -` goes on after an interruption, as a text for --resume.

    5001                    the lines before are dealt with, and those behind surely not enqueued
    5001:CHECK              the same; CHECK is of the options and of the lines before
    5001:CHECK:SESSION:SEQUENCE:COUNT:MINUTE
                            so many lines from there on may have been enqueued: they were sent in
                            that session, each as a command of its own, the first with SEQUENCE

MINUTE is one of the wall clock. A session that was not used for longer than LATE_S may have ended;
then the request only asks, and nothing is enqueued twice (protocol.md, To ask for an outcome
later).
"""

import argparse
import time
from dataclasses import dataclass, replace
from typing import Self

from raftnet.cli import arguments
from raftnet.client.core.resume import LATE_S
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION, SESSION_BYTES

_MINUTE_S = 60
_CHECK_DIGITS = 8
_NUMBER_MAX = 10 ** 18


@dataclass(frozen=True, slots=True)
class LinePlace:
    """`line`: the first one that is not dealt with, from 1 on."""

    line: int = 1
    check: int | None = None
    session: bytes = b""        # empty: the outcome of no line is open
    sequence: int = 0
    count: int = 0
    minute: int = 0

    @property
    def late(self) -> bool:
        """Whether the session may have ended."""
        return time.time() - self.minute * _MINUTE_S > LATE_S

    def sent_now(self) -> Self:
        """The same, of a session that was used just now."""
        return replace(self, minute=int(time.time() // _MINUTE_S))

    def __str__(self) -> str:
        text = str(self.line)
        if self.check is not None:
            text += f":{self.check:0{_CHECK_DIGITS}x}"
        if self.session:
            text += f":{self.session.hex()}:{self.sequence}:{self.count}:{self.minute}"
        return text


def resumed(text: str) -> LinePlace | tuple[bytes, int, int | None]:
    """The --resume of enqueue, for argparse: a place, or the token of a single request, which
    begins with more digits than a line can have."""
    first = text.partition(":")[0]
    if not first.isdecimal() or len(first) > SESSION_BYTES:
        return arguments.resumed(text)
    return parse_line_place(text)


def parse_line_place(text: str) -> LinePlace:
    """The reverse of str(); raises ArgumentTypeError."""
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
            f"{text!r}: the number of the first line to enqueue is needed, or what the earlier "
            "command said") from None


def _number(text: str) -> int:
    if not (text.isascii() and text.isdigit()) or not 0 < int(text[:20]) < _NUMBER_MAX:
        raise ValueError
    return int(text)
