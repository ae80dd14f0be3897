"""One client session without I/O: commands in, frames out, replies in, results out.

Purpose: exactly-once over any number of connections (protocol.md, Sessions and retries). Rules:
  - a command gets the next sequence; a retry repeats its frame's body byte for byte;
  - replies are given out in the order of the sequences, and `acknowledged` moves with them;
  - after a refusal that a retry can heal, and after a lost connection, everything unanswered is
    sent again in order, from the lowest sequence;
  - what may have been executed is not sent again later than RESEND_S after it was first sent, nor
    under another session: beyond the expiry of sessions it could be executed anew. What waits at a
    node that gives signs of life counts from the newest of these: no session expires while it waits
    (heard()). Only restart_window() lifts that limit, for commands that are harmless if repeated.
Sockets, back-off and choosing the node are elsewhere (blocking/, leadersearch.py). The packing and
the reply path cost well under a microsecond a command: a load generator drives this class directly.
"""

import itertools
import os
import struct
from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple
from zlib import crc32

from raftnet.errors import ErrorCode, MalformedError
from raftnet.wire import digests, frames, requests, slots
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation, Per, select
from raftnet.wire.requests import Reply

FRAME_COMMANDS_MAX = 1_000
# An ENQUEUE_WITH or SEND takes a node many times as long, and others wait for a whole request.
FRAME_ENQUEUES_WITH_MAX = 200
FRAME_COMMAND_BYTES_MAX = 256 * 1024    # a single larger command is a frame of its own
IN_FLIGHT_FRAMES_MAX = 64
IN_FLIGHT_BYTES_MAX = 4 * 1024 * 1024
RESEND_S = 60.0                         # sessions expire after 600 s unused
_REQUEST, _REPLY = int(frames.Kind.REQUEST), int(frames.Kind.REPLY)
_COSTLY = select(lambda row: row.cost.per == Per.ENQUEUED) - {Operation.ENQUEUE}
_LENGTH_BYTES = 4                       # before a command's operation

# not executed, and worth another try: at the same node, or elsewhere
RETRY_HERE = frozenset((ErrorCode.BUSY, ErrorCode.OUT_OF_ORDER, ErrorCode.NOT_READY,
                        ErrorCode.DISK_FULL))
RETRY_ELSEWHERE = frozenset((ErrorCode.NOT_LEADER, ErrorCode.LEADERSHIP_LOST))
# after these the frame may have been executed; the others speak for their own sending alone
_OUTCOME_OPEN = frozenset((ErrorCode.LEADERSHIP_LOST, ErrorCode.ALREADY_ACKNOWLEDGED))


class Refusal(NamedTuple):
    """Why a node did not answer a request with a result; see RETRY_HERE and RETRY_ELSEWHERE."""

    code: int           # an ErrorCode; any other than those two sets is final
    text: str
    leader: str         # address, or ""


# The refusal with which a link reroutes a request by itself (shardsearch.py)
REROUTED = Refusal(ErrorCode.MOVED, "the request was not executed, and is sent to its shard", "")


class _Frame:
    """Commands that travel together, from packing to their answer."""

    __slots__ = ("first_sequence", "count", "body", "first_sent", "last_sent", "request_id", "open",
                 "unknown", "answer")

    def __init__(self, first_sequence: int, count: int, body: bytes):
        self.first_sequence = first_sequence
        self.count = count
        self.body = body                        # never changed: a retry repeats it
        self.first_sent: float | None = None    # seconds; or when what waits was heard of last
        self.last_sent = 0.0                    # seconds
        self.request_id = 0                     # of the newest sending
        self.open = 0                           # sendings on this connection without a verdict
        self.unknown = False                    # an earlier sending may have been executed
        self.answer: Reply | None = None


class ClientSession:
    """Packs commands into REQUEST frames and keeps them until they are answered.

    `session` is 16 bytes (random where not given), `next_sequence` the number of the next command,
    with every earlier one acknowledged; `request_ids` numbers the frames, and is shared by all that
    send on one connection. `resumed`: somebody may have sent the next command before, under the
    same number, so that only an answer tells what became of it; `late`: so long ago that the
    session may have ended, so that the command must not open it anew; `digest`: of the first
    request (wire/digests.py). One thread.
    """

    def __init__(self, session: bytes | None = None, next_sequence: int = 1,
                 request_ids: Iterator[int] | None = None, resumed: bool = False,
                 late: bool = False, digest: int = 0):
        self.session = os.urandom(requests.SESSION_BYTES) if session is None else session
        assert len(self.session) == requests.SESSION_BYTES and next_sequence >= 1
        self.next_sequence = next_sequence      # of the next command submitted
        self.acknowledged = next_sequence - 1   # every reply up to here was received
        self.overdue = False                    # something unanswered may not be sent again
        self.dead = False                       # refused for good: no command can follow
        # Its first owner may still use it, so no further command may follow, not even a CLOSE.
        self.is_borrowed = resumed
        self._request_ids = itertools.count(1) if request_ids is None else request_ids
        self._waiting: list[bytes] = []         # submitted, not yet in a frame
        self._waiting_bytes = 0
        self._frames: deque[_Frame] = deque()   # unanswered or answered early, by sequence
        self._frames_bytes = 0
        self._sendings: dict[int, _Frame] = {}  # request ids on this connection
        self._resend = False                    # what is in _frames must be sent (again)
        self._resumed = resumed                 # the next frame is what may have been sent before
        # What the next frame has in place of `acknowledged`; 0: nothing. A session that has ended
        # answers SESSION_EXPIRED to what acknowledges anything.
        self._opening = digest
        if late and digest:
            self._opening |= digests.LATE
        elif late:
            self._opening = next_sequence
        self._answers: list[Reply] = []

    # --- commands in

    def submit(self, command: bytes) -> int:
        """Take an encoded command; returns its sequence. Submit while not `full`."""
        self._waiting.append(command)
        self._waiting_bytes += len(command)
        sequence = self.next_sequence
        self.next_sequence = sequence + 1
        return sequence

    def submit_many(self, commands: list[bytes]) -> int:
        """Take encoded commands, each as by submit; returns the sequence of the first."""
        self._waiting += commands
        self._waiting_bytes += sum(map(len, commands))
        sequence = self.next_sequence
        self.next_sequence = sequence + len(commands)
        return sequence

    @property
    def full(self) -> bool:
        """A whole frame is waiting: let output() take it before more is submitted."""
        return (len(self._waiting) >= FRAME_COMMANDS_MAX
                or self._waiting_bytes >= FRAME_COMMAND_BYTES_MAX)

    @property
    def unanswered(self) -> bool:
        """Whether anything submitted has no answer yet."""
        return bool(self._frames or self._waiting)

    @property
    def has_unsent(self) -> bool:
        """Whether a command still has to be sent, or sent again."""
        return bool(self._waiting or self._resend and self._frames)

    @property
    def in_flight(self) -> int:
        """How many frames are packed and not yet given out as answers."""
        return len(self._frames)

    # --- one command by itself, where nothing else is under way: whoever sends it may leave the
    # session out of it, as long as all goes well

    def encode_single(self, command: bytes) -> tuple[int, bytes]:
        """The request id and the frame of the next command. It is then either `single_answered` or
        `single_unanswered`, or the session is given up."""
        request_id = next(self._request_ids) & 0xFFFFFFFF
        return request_id, requests.encode_single_request(
            request_id, self.session, self.next_sequence, self.acknowledged, command)

    def single_answered(self) -> None:
        """Its reply is there."""
        self.acknowledged = self.next_sequence
        self.next_sequence += 1

    def single_unanswered(self, command: bytes, request_id: int, now: float) -> None:
        """It was sent at `now`, at least in part: from here on it is as any other."""
        sequence = self.next_sequence
        self.next_sequence = sequence + 1
        body = requests.encode_request(self.session, sequence, self.acknowledged, [command])
        self._sent_alone(sequence, body, request_id, now)

    # --- frames out

    def output(self, now: float) -> bytes:
        """All frames to send now, joined; b"" where there is nothing to send or no room.

        `now` in seconds, of a clock that counts suspension. Sets `overdue` where something ought
        to be sent again and may not.
        """
        if len(self._waiting) == 1 and not (self._opening or self.overdue or self._frames and (
                self._resend or len(self._frames) >= IN_FLIGHT_FRAMES_MAX
                or self._frames_bytes >= IN_FLIGHT_BYTES_MAX)):
            return self._output_alone(now)
        parts: list[bytes] = []
        if self._resend:
            self._resend = False
            for frame in self._frames:
                if frame.answer is None:
                    self._send(frame, now, parts)
                    if self.overdue:
                        break
        if self._waiting and not self.overdue:
            while (self._waiting and len(self._frames) < IN_FLIGHT_FRAMES_MAX
                   and self._frames_bytes < IN_FLIGHT_BYTES_MAX):
                self._send(self._pack(), now, parts)
        return b"".join(parts) if len(parts) != 1 else parts[0]

    def _output_alone(self, now: float) -> bytes:
        """Return the frame of a single command, when nothing else has to be sent. This does the
        work of _pack and _send in one step."""
        waiting, sequence = self._waiting, self.next_sequence - 1
        self._waiting, self._waiting_bytes = [], 0
        request_id = next(self._request_ids) & 0xFFFFFFFF
        frame = requests.encode_single_request(request_id, self.session, sequence,
                                               self.acknowledged, waiting[0])
        self._sent_alone(sequence, frame[frames.HEADER_BYTES:], request_id, now)
        return frame

    def _sent_alone(self, sequence: int, body: bytes, request_id: int, now: float) -> None:
        frame = _Frame(sequence, 1, body)
        if self._resumed:
            frame.unknown, self._resumed = True, False
        frame.first_sent = frame.last_sent = now
        frame.request_id, frame.open = request_id, 1
        self._frames.append(frame)
        self._frames_bytes += len(body)
        self._sendings[request_id] = frame
        self._resend = False

    def _pack(self) -> _Frame:
        waiting = self._waiting
        is_costly = not _COSTLY.isdisjoint(waiting[0][_LENGTH_BYTES:_LENGTH_BYTES + 1])
        most = FRAME_ENQUEUES_WITH_MAX if is_costly else FRAME_COMMANDS_MAX
        if self._waiting_bytes <= FRAME_COMMAND_BYTES_MAX and len(waiting) <= most:
            chunk, size = waiting, self._waiting_bytes
            self._waiting = []
        else:
            size = count = 0
            for command in itertools.islice(waiting, most):
                if count and size + len(command) > FRAME_COMMAND_BYTES_MAX:
                    break
                size += len(command)
                count += 1
            chunk = waiting[:count]
            del waiting[:count]
        left = len(self._waiting)
        self._waiting_bytes -= size
        first = self.next_sequence - left - len(chunk)
        acknowledged, self._opening = self._opening or self.acknowledged, 0
        body = requests.encode_request(self.session, first, acknowledged, chunk)
        frame = _Frame(first, len(chunk), body)
        frame.unknown, self._resumed = self._resumed, False
        self._frames.append(frame)
        self._frames_bytes += len(body)
        return frame

    def _send(self, frame: _Frame, now: float, parts: list[bytes]) -> None:
        if frame.first_sent is None or not (frame.unknown or frame.open):
            frame.first_sent = now              # it was never sent, or always refused
        elif now - frame.first_sent > RESEND_S:
            self.overdue = True
            return
        frame.last_sent = now
        # a new id each time, so that a refusal of an earlier sending is not taken for this one's
        request_id = frame.request_id = next(self._request_ids) & 0xFFFFFFFF
        frame.open += 1
        self._sendings[request_id] = frame
        parts.append(frames.encode_frame(_REQUEST, request_id, frame.body))

    def connection_lost(self) -> None:
        """The connection ended or is given up: what was sent on it may or may not be executed."""
        for frame in self._frames:
            if frame.open:
                frame.unknown = True
                frame.open = 0
        self._sendings.clear()
        self._resend = True

    def restart_window(self) -> None:
        """Send the unanswered frames again, however old they are. If the session has expired by
        then, its first frame may be executed a second time."""
        self.connection_lost()
        self.overdue = False
        for frame in self._frames:
            frame.first_sent = None

    def reconnect(self, request_ids: Iterator[int]) -> None:
        """Continue on another connection, whose frames have these numbers."""
        self._request_ids = request_ids
        self.connection_lost()

    def heard(self, asked: float) -> None:
        """Everything unanswered waits for a message, and the node that it was sent to last gave a
        sign of life, for which it was asked at `asked` (seconds, as in output())."""
        for frame in self._frames:
            if frame.open and frame.last_sent <= asked:
                frame.first_sent = max(frame.first_sent, asked)

    # --- replies in

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node; a Refusal where it was one that matters now.

        On RETRY_HERE wait a little and send output() again; on RETRY_ELSEWHERE call
        connection_lost() and go to another node; any other is final and leaves the session dead.
        Raises MalformedError where the frame is not an answer that the protocol allows.
        """
        frame = self._sendings.pop(request_id, None)
        if frame is None or frame.answer is not None:
            return None                 # of somebody else on this connection, or answered already
        if kind == _REPLY:
            reply = requests.decode_reply(body)
            if reply.refusal is not None:
                return self._refused(frame, request_id, Refusal(*reply.refusal, ""))
            if reply.first_sequence != frame.first_sequence or reply.count != frame.count:
                raise MalformedError("REPLY: the sequence numbers do not match the request")
            frame.answer = reply
            frames_ = self._frames
            while frames_ and frames_[0].answer is not None:
                first = frames_.popleft()
                self._frames_bytes -= len(first.body)
                self.acknowledged = first.first_sequence + first.count - 1
                self._answers.append(first.answer)
            return None
        if kind == frames.Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            return self._refused(frame, request_id, Refusal(code, text, leader))
        raise MalformedError(f"unexpected reply: a frame of kind {kind}")

    def _refused(self, frame: _Frame, request_id: int, refusal: Refusal) -> Refusal | None:
        frame.open -= 1
        if refusal.code in _OUTCOME_OPEN:
            frame.unknown = True
        if refusal.code == ErrorCode.MOVED:     # of a slot session: it continues at the owner
            self._resend = True
            return refusal
        if refusal.code not in RETRY_HERE and refusal.code not in RETRY_ELSEWHERE:
            self.dead = True
            return refusal
        if request_id != frame.request_id or self._resend or self.dead:
            return None                 # superseded, or the result of an earlier refusal
        self._resend = True
        return refusal

    # --- leaving a shard

    def movable_slot(self, prefix: bytes) -> int | None:
        """Return the slot of the first unanswered command, if it may go to another shard."""
        first = self._frames[0] if self._frames else None
        if not self.unanswered or first is not None and (first.unknown or first.open):
            return None
        slot = slots.slot_of_session(self.session)
        if slot is not None or not self.known:
            return slot
        data = self._waiting[0] if first is None else first.body[requests.REQUEST_HEAD_BYTES:]
        end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES])
        return next(map(slots.slot_of, slots.subjects_of(data[_LENGTH_BYTES:end])), None)

    def leave(self, shard: int) -> Refusal | None:
        """Act as if that shard had answered MOVED. A slot session returns that error. Any other
        answers all commands with the status, and continues with a new id, from sequence 1."""
        if slots.slot_of_session(self.session) is not None:
            return REROUTED
        first, count = self.lowest_unanswered, self.next_sequence - self.lowest_unanswered
        answers = [*self._answers,
                   Reply(first, count, None, [(Status.MOVED, REROUTED.text.encode())] * count)]
        ids = self._request_ids
        ClientSession.__init__(self, new_session(shard, ids).session, request_ids=ids)
        self._answers = answers
        return None

    # --- results out

    def take_answers(self) -> list[Reply]:
        """The replies that came since the last call, a Reply a frame, in order of sequence."""
        answers = self._answers
        if answers:
            self._answers = []
        return answers

    # --- where it stands

    @property
    def lowest_unanswered(self) -> int:
        """The sequence of the first command without an answer."""
        return self.acknowledged + 1

    @property
    def known(self) -> bool:
        """Whether everything unanswered was not executed.

        The sequences of a session are executed in order without a gap, so the first one decides.
        """
        if not self._frames:
            return not self._resumed
        frame = self._frames[0]
        return not frame.unknown and not frame.open

    @property
    def resume(self) -> str:
        """`session:sequence` under which the outcome of the first unanswered can be asked for."""
        return f"{self.session.hex()}:{self.lowest_unanswered}"


def new_session(shard: int, request_ids: Iterator[int]) -> ClientSession:
    """Return a session for single calls. Its id names its shard, so that it can be resumed there;
    0 is the cluster that the client was given."""
    rest = requests.SESSION_BYTES - slots.HOME_BYTES
    return ClientSession(slots.shard_session(shard, os.urandom(rest)) if shard else None,
                         request_ids=request_ids)


def request_checksum(command: bytes) -> int:
    """What tells a request that is resumed from another one."""
    return crc32(command)


def enqueue_encoder(queue: bytes) -> Callable[[bytes], bytes]:
    """A function that encodes an ENQUEUE of one message for that queue, four times as fast as
    commands.encode_enqueue and with the same bytes."""
    assert 1 <= len(queue) <= 255
    fixed = bytes((Operation.ENQUEUE, len(queue))) + queue + struct.pack(">I", 1)
    pack = struct.Struct(f">I{len(fixed)}sI").pack
    rest = len(fixed) + 4               # what the length counts besides the message

    def encode(message: bytes) -> bytes:
        size = len(message)
        return pack(rest + size, fixed, size) + message
    return encode
