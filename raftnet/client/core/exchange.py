"""Exchanges: what a link sends, and how it learns that the answer is complete."""

from typing import Protocol

from raftnet.client.core.session import Refusal
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.wire import frames, requests
from raftnet.wire.frames import Kind


class Exchange(Protocol):
    """A ClientSession, a Read, or anything else that a link can carry."""

    @property
    def known(self) -> bool:
        """Whether the request was certainly not executed."""

    @property
    def resume(self) -> str | None:
        """The token with which the outcome can be asked for; None if nothing is changed."""

    @property
    def overdue(self) -> bool:
        """Whether a request must be sent again but is too old for that."""

    @property
    def unanswered(self) -> bool:
        """Whether an answer is missing."""

    def output(self, now: float) -> bytes:
        """Return the frames that must be sent, or sent again."""

    def connection_lost(self) -> None:
        """Note that the frames sent so far may not have arrived."""

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node."""


class Read:
    """An exchange of one request that changes nothing, so that it may be asked again at will."""

    known = True
    resume = None
    overdue = False

    def __init__(self, kind: int, body: bytes, reply_kind: int, request_id: int,
                 of_leader: bool = False):
        self._of_leader = of_leader         # a STATUS that only the leader's answer satisfies
        self._frame = frames.encode_frame(kind, request_id, body)
        self._reply_kind = reply_kind
        self._request_id = request_id
        self._send = True
        self.answer: bytes | None = None    # the reply's body

    @property
    def unanswered(self) -> bool:
        """Whether the reply is still missing."""
        return self.answer is None

    def output(self, now: float) -> bytes:
        """Return the request if it must be sent, or sent again."""
        if not self._send:
            return b""
        self._send = False
        return self._frame

    def connection_lost(self) -> None:
        """Have the request sent again."""
        self._send = True

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node; raises MalformedError for what answers no read."""
        if request_id != self._request_id:
            return None
        if kind == Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            self._send = True
            return Refusal(code, text, leader)
        if kind != self._reply_kind:
            raise MalformedError(f"a frame of kind {kind} does not answer that")
        if self._of_leader:
            status = requests.decode_status(body)
            if status.role != "leader":
                self._send = True
                return Refusal(ErrorCode.NOT_LEADER, "", status.leader)
        self.answer = body
        return None


def refused_by(address: str, refusal: Refusal) -> RefusedError:
    """Return the error for a refusal by a node that was asked directly."""
    name = requests.describe_error(refusal.code)
    return RefusedError(refusal.code, f"{address}: {name}: {refusal.text}", refusal.leader or None)
