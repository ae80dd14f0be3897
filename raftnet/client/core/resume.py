"""Resuming: asking for the outcome of an earlier request, possibly from another process.

A *token* names that request, as `session:sequence:number`. The number's last eight hexadecimal
digits are a checksum of the request, so that no other request is mistaken for it. The digits before
them are the send time in wall-clock minutes, if it is known. The checksum
covers the *marked* bytes: the command without anything that changes when the call is repeated.

To resume, the client sends the request again in the same session. The cluster returns the stored
reply, or executes the request if it never has. After LATE_S the request is *late*: its session may
have expired. It is then sent in a form that an expired session refuses, so that nothing is executed
twice (protocol.md, Asking for an outcome later).
"""

import time
from collections.abc import Iterator
from typing import NamedTuple

from raftnet.client.core.process import this_process
from raftnet.client.core.session import ClientSession, request_checksum
from raftnet.errors import MalformedError

CHECKSUM_DIGITS = 8
LATE_S = 300.0  # sessions expire after 600 s, and retries last for 60 s
_CHECKSUM_BITS = 4 * CHECKSUM_DIGITS
_CHECKSUM_MASK = (1 << _CHECKSUM_BITS) - 1
_MINUTE_S = 60

Resume = tuple[bytes, int] | tuple[bytes, int, int | None]  # session, sequence, number


class Token(NamedTuple):
    """The resume token of a thread's newest request. `str()` returns its text."""

    session: bytes
    sequence: int
    marked: bytes  # the part of the command that is the same on resumption
    sent: float  # wall-clock time of the first send; 0.0 if unknown

    def __str__(self) -> str:
        number = request_checksum(self.marked)
        digits = CHECKSUM_DIGITS
        sent_at = self.sent  # a Unix time, or 0.0 if it is unknown
        if sent_at:
            # The time takes as many digits as the checksum.
            minutes = int(sent_at // _MINUTE_S) & _CHECKSUM_MASK
            number |= minutes << _CHECKSUM_BITS
            digits *= 2
        return f"{self.session.hex()}:{self.sequence}:{number:0{digits}x}"


def is_of(number: int | None, marked: bytes) -> bool:
    """Return whether a token that ends with `number` may belong to the command `marked`: its
    checksum must match. A token without a number fits every command."""
    return number is None or number & _CHECKSUM_MASK == request_checksum(marked)


class Resumed:
    """The earlier request that a token names, kept until a call asks for its outcome."""

    def __init__(self, session: bytes, sequence: int, number: int | None = None):
        self.session_id = session
        self._sequence = sequence
        self._number = number
        self._process = this_process()
        minutes = (number or 0) >> _CHECKSUM_BITS
        self.sent = float(minutes * _MINUTE_S)  # the Unix time of the first send; 0.0 if unknown

    @classmethod
    def from_token(cls, token: str) -> Resumed:
        """Parse the text of a Token. It is not validated, so it must not be user input."""
        session, sequence, number = token.split(":")
        return cls(bytes.fromhex(session), int(sequence), int(number, 16))

    def session(self, marked: bytes, request_ids: Iterator[int]) -> ClientSession:
        """Return the session in its state before the earlier request, ready to send it again.

        `marked` identifies the command that the caller is about to send. Raises MalformedError if
        the token belongs to another command, or if this is a forked child.
        """
        if self._process != this_process():
            raise MalformedError(
                "only the parent process can resume that request: to resume it "
                "here, create a Client with `resume` in this process"
            )
        does_checksum_match = is_of(self._number, marked)
        if not does_checksum_match:
            raise MalformedError(
                "the resume token belongs to a different request, so nothing was "
                "sent: repeat the original command with the same arguments"
            )
        sent_at = self.sent  # a Unix time in seconds, or 0.0 if the token has none
        is_late = sent_at > 0 and time.time() - sent_at > LATE_S
        return ClientSession(
            self.session_id, self._sequence, request_ids, resumed=True, late=is_late
        )
