"""Asking again for the outcome of an earlier request, perhaps from another process.

A token is `session:sequence:number`. The number's last eight hexadecimal digits are a checksum of
the request, so that no other one takes its place. Those before say when it was sent, in minutes of
the wall clock; tokens of earlier versions have none. While the session surely lives, the request is
sent as it was, and executed if it never was. Later it only asks: a session that has ended answers
that, and nothing is executed a second time (protocol.md, To ask for an outcome later).
"""

import time
from collections.abc import Iterator
from typing import NamedTuple

from raftnet.client.core import forks
from raftnet.client.core.session import ClientSession, request_checksum
from raftnet.errors import MalformedError

CHECKSUM_DIGITS = 8
LATE_S = 300.0              # sessions expire after 600, and a retry goes on for 60
_CHECKSUM = (1 << 4 * CHECKSUM_DIGITS) - 1
_MINUTE_S = 60

Resume = tuple[bytes, int] | tuple[bytes, int, int | None]      # session, sequence, number


class Token(NamedTuple):
    """The newest request of a thread."""

    session: bytes
    sequence: int
    marked: bytes           # the command without what may be another when it is resumed
    sent: float             # seconds of the wall clock, of the first sending; 0.0: not known

    def __str__(self) -> str:
        number = request_checksum(self.marked)
        digits = CHECKSUM_DIGITS
        if self.sent:
            number |= (int(self.sent // _MINUTE_S) & _CHECKSUM) << 4 * CHECKSUM_DIGITS
            digits *= 2
        return f"{self.session.hex()}:{self.sequence}:{number:0{digits}x}"


def is_of(number: int | None, marked: bytes) -> bool:
    """Whether a token that ends with this number may be that request's."""
    return number is None or number & _CHECKSUM == request_checksum(marked)


class Resumed:
    """The earlier request of a token, until a call asks for its outcome."""

    def __init__(self, session: bytes, sequence: int, number: int | None = None):
        self._session = session
        self._sequence = sequence
        self._number = number
        self._forks = forks.count
        minutes = (number or 0) >> 4 * CHECKSUM_DIGITS
        self.sent = float(minutes * _MINUTE_S)      # as in a Token

    def session(self, marked: bytes, request_ids: Iterator[int]) -> ClientSession:
        """The session as it was before that request; raises MalformedError for another request."""
        if self._forks != forks.count:
            raise MalformedError("the parent process may resume that request: to do it here, make "
                                 "a Client with `resume` in this process")
        if not is_of(self._number, marked):
            raise MalformedError("that is not the earlier request: the same command with the same "
                                 "arguments is needed; nothing was sent")
        return ClientSession(self._session, self._sequence, request_ids, resumed=True,
                             late=self.sent > 0 and time.time() - self.sent > LATE_S)
