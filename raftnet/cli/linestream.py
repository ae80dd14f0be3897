"""Lines on their way into a queue: pipelined, each as a command of its own, so that the n-th line
that is sent in a session has the sequence n there, however requests were cut.

Rules: `take` gets what became of each line, in their order, and once. Whatever breaks a stream off,
`open_lines` then says which session and sequences the lines without an outcome have. Another
process asks for these with `ask_for_lines`, which sends the same lines under the same sequences:
what was executed gives its kept reply, and the rest is executed now. The two may even race.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from raftnet.cli.interrupts import Interrupts
from raftnet.client.blocking.stream import _reply_ids
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.session import Refusal
from raftnet.errors import ErrorCode, MalformedError, NoAnswerError, RefusedError
from raftnet.wire import frames, requests
from raftnet.wire.frames import Kind
from raftnet.wire.requests import Reply

_GRACE_S = 3.0              # after Ctrl-C, for the answers to what was sent
OVER = (ErrorCode.SESSION_EXPIRED, ErrorCode.ALREADY_ACKNOWLEDGED)

Outcome = int | RefusedError        # of a line: the id of its message, or why there is none


@dataclass(frozen=True, slots=True)
class OpenLines:
    """Lines that were sent, and may have been executed."""

    session: bytes
    sequence: int           # of the first
    count: int


class LineStream:
    """`encode` makes the command of one line."""

    def __init__(self, client: Client, encode: Callable[[bytes], bytes],
                 take: Callable[[Outcome], None], interrupts: Interrupts):
        self._client = client
        self._encode = encode
        self._take = take
        self._interrupts = interrupts
        self._pool = client._pool
        self._channel = self._pool.take()
        self._session = self._channel.session = self._pool.new_session()
        self._deadline = 0.0

    def send(self, line: bytes) -> None:
        """Raises as Queue.enqueue_stream; KeyboardInterrupt where Ctrl-C finds no answers."""
        session = self._session
        session.submit(self._encode(line))
        if session.full:
            self._deadline = clock() + self._client.timeout_s
            self._turn(block=False)
            while session.full:             # no room for more: wait for answers
                self._turn()

    def settle(self) -> None:
        """Until all is answered."""
        self._deadline = clock() + self._client.timeout_s
        while self._session.unanswered:
            self._turn()

    def close(self) -> None:
        """All is well: the next one may use the connection."""
        self._pool.give_back(self._channel)

    def open_lines(self) -> OpenLines | None:
        """Those without an outcome; None where none of them was executed."""
        session = self._session
        self._take_answers()                # that came before it broke off
        if session.known:
            return None
        return OpenLines(session.session, session.lowest_unanswered,
                         session.next_sequence - session.lowest_unanswered)

    def _turn(self, block: bool = True) -> None:
        link, nodes, interrupts = self._channel.link, self._client._nodes, self._interrupts
        nodes.awaited = link.awaited
        try:
            link.turn(self._session, self._deadline + link.timeouts.extra_s, block)
        finally:
            nodes.awaited = None
        if self._take_answers():
            self._deadline = clock() + self._client.timeout_s
        if interrupts.count > 1 or interrupts.count and clock() - interrupts.since > _GRACE_S:
            link.close()
            raise KeyboardInterrupt

    def _take_answers(self) -> bool:
        answers = self._session.take_answers()
        for reply in answers:
            for outcome in _reply_ids(reply, True):
                self._take(outcome)
        return bool(answers)


def ask_for_lines(client: Client, lines: OpenLines, late: bool,
                  commands: list[bytes]) -> list[Outcome]:
    """What became of some of them: of the first, and of as many behind it as went in one request
    with it; perhaps more than `commands`, which are those of the first lines. `late`: the session
    may have ended. Raises RefusedError with a code of OVER where nobody can tell any more."""
    request = _EarlierRequest(lines, late, commands, client._request_ids)
    try:
        client._exchange(request, clock() + client.timeout_s)
    except NoAnswerError as error:
        if request.refused in OVER:
            raise RefusedError(request.refused, str(error)) from error
        raise
    assert request.reply is not None
    return list(_reply_ids(request.reply, True))


class _EarlierRequest:
    """An exchange (client/blocking/link.py): a request of a session that another process began."""

    known = False           # whether it was not executed
    resume = None
    overdue = False

    def __init__(self, lines: OpenLines, late: bool, commands: list[bytes],
                 request_ids: Iterator[int]):
        self._first = lines.sequence
        # a session that has ended refuses what acknowledges anything
        self._body = requests.encode_request(
            lines.session, self._first, self._first if late else self._first - 1, commands)
        self._request_ids = request_ids
        self._request_id = 0
        self._send = True
        self.reply: Reply | None = None
        self.refused = 0            # the newest code

    @property
    def unanswered(self) -> bool:
        """Whether the reply is still missing."""
        return self.reply is None

    def output(self, _: float) -> bytes:
        """The request, where it must be sent (again)."""
        if not self._send:
            return b""
        self._send = False
        self._request_id = next(self._request_ids) & 0xFFFFFFFF
        return frames.encode_frame(Kind.REQUEST, self._request_id, self._body)

    def connection_lost(self) -> None:
        """It must be sent again."""
        self._send = True

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node."""
        if request_id != self._request_id:
            return None
        if kind == Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            self._send, self.refused = True, code
            return Refusal(code, text, leader)
        if kind != Kind.REPLY:
            raise MalformedError(f"a frame of kind {kind} answers no request")
        reply = requests.decode_reply(body)
        if reply.refusal is not None:
            self._send, self.refused = True, reply.refusal[0]
            return Refusal(*reply.refusal, "")
        if reply.first_sequence != self._first:
            raise MalformedError("REPLY: its sequences are not those of the request")
        self.reply = reply
        return None
