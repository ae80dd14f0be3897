"""Exchanges: the requests that a link sends, together with the state of their answers.

A *link* is a client's connection to the leader. It writes an exchange's `output`, and passes each
incoming frame to `receive` until the exchange is no longer `unanswered`.

On a sharded store, every queue or key name belongs to a *slot*, and each slot to one shard. A shard
answers MOVED for a slot that it does not own. A request's *subjects* are the names or slots that
decide which shard serves it.
"""

from typing import Protocol

from raftnet.client.core.session import REROUTED, Refusal
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.wire import frames, requests, slots, watches
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind

_READ_COMMAND_AT = frames.HEADER_BYTES + 5  # after the mode and the command's length


class Exchange(Protocol):
    """A ClientSession, a Read, or anything else that a link can carry."""

    @property
    def known(self) -> bool:
        """Whether the request was certainly not executed."""

    @property
    def resume(self) -> str | None:
        """The token with which the outcome can be asked for later; None for a read."""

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
        """Process one frame from the node. Returns a Refusal if the frame refuses the request."""

    def movable_slot(self, prefix: bytes) -> int | None:
        """Return the request's slot if the request may go to another shard, or else None. `prefix`
        is the prefix of names to which the client's token is limited."""

    def leave(self, shard: int) -> Refusal | None:
        """Act as if that shard had answered MOVED. Returns the Refusal if MOVED is an error for
        this exchange, or None if the exchange counts as answered."""


class Read:
    """An exchange of one request that changes nothing, and so can always be retried."""

    known = True
    resume = None
    overdue = False
    # If set, this subject decides the shard, for a read that names no queue or key itself.
    about: slots.Subject = b""

    def __init__(
        self, kind: int, body: bytes, reply_kind: int, request_id: int, of_leader: bool = False
    ):
        self._of_leader = of_leader  # for a status request: whether to reject a follower's reply
        self._frame = frames.encode_frame(kind, request_id, body)
        self._reply_kind = reply_kind
        self._request_id = request_id
        self._must_send = True
        self.answer: bytes | None = None  # the reply's body
        self.refused = 0  # the error code of the newest refusal, or 0 if there was none

    @property
    def unanswered(self) -> bool:
        """Whether the reply is still missing."""
        return self.answer is None

    def output(self, now: float) -> bytes:
        """Return the request if it must be sent, or sent again."""
        if not self._must_send:
            return b""
        self._must_send = False
        return self._frame

    def connection_lost(self) -> None:
        """Make the next `output` return the request again."""
        self._must_send = True

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Process one frame from the node, and ignore it if it belongs to another request.

        Returns a Refusal if the node refused the request. Raises MalformedError if the frame is
        neither an error nor the expected kind of reply.
        """
        if request_id != self._request_id:
            return None
        if kind == Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            refusal: Refusal | None = Refusal(code, text, leader)
        elif kind == self._reply_kind:
            refusal = self._check(body)
        else:
            raise MalformedError(f"unexpected reply: a frame of kind {kind}")
        if refusal is None:
            self.answer = body
        else:
            self._must_send = True
            self.refused = refusal.code
        return refusal

    def movable_slot(self, prefix: bytes) -> int | None:
        """Return the slot whose owner must serve this read.

        Returns None if the request is not a READ (a STATUS, for example), or has no subject.
        `prefix` is not used.
        """
        if self._reply_kind != Kind.READ_REPLY:
            return None
        if self.about != b"":  # the caller has given the subject
            return slots.slot_of(self.about)
        subjects = slots.subjects_of(self._frame[_READ_COMMAND_AT:])
        if not subjects:
            return None
        return slots.slot_of(subjects[0])

    def leave(self, shard: int) -> Refusal | None:
        """Store a reply with the status MOVED as the answer, as if the shard had sent it."""
        self.answer = requests.encode_read_reply(0, Status.MOVED, REROUTED.text.encode())
        return None

    def _check(self, body: bytes) -> Refusal | None:
        """Check a reply's body. Returns the refusal NOT_LEADER if the leader's STATUS was asked
        for, but a follower has answered. Otherwise returns None."""
        if self._of_leader:
            status = requests.decode_status(body)
            if status.role != "leader":
                return Refusal(ErrorCode.NOT_LEADER, "", status.leader)
        return None


class Cancellable(Read):
    """A request that stays active at the node until the client sends UNWATCH."""

    @property
    def needs_unwatch(self) -> bool:
        """Whether the client must cancel the request when it stops waiting."""
        return True

    def unwatch(self, request_id: int) -> bytes:
        """Return the frame that ends the request at the node. Its reply can be ignored."""
        return frames.encode_frame(
            Kind.UNWATCH, request_id, watches.encode_unwatch(self._request_id)
        )


class NextChange(Cancellable):
    """A WATCH of a key that lasts until the first change. `answer` is the WATCH_EVENT with that
    change. It is None if the node no longer has the requested changes.

    `while_value` is for a watch from index 0, whose first event has the key's current value. Any
    value but `while_value` ends the watch at once. Otherwise the watch continues. `answer` holds
    the first event meanwhile, and a later change replaces it.
    """

    _is_over = False

    def __init__(self, body: bytes, request_id: int, while_value: bytes | None = None):
        super().__init__(Kind.WATCH, body, Kind.WATCH_EVENT, request_id)
        self._while_value = while_value

    @property
    def unanswered(self) -> bool:
        """Whether the watch continues."""
        return not self._is_over

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Process one frame from the node.

        The watch is over after a change of the key, or after the error WATCH_GONE or MOVED. Returns
        a Refusal for any other error, and otherwise None.
        """
        if self._is_over or request_id != self._request_id:
            return None
        if kind == Kind.WATCH_EVENT:
            # The list is empty if the node only reports progress, and None if the watch has ended.
            changes = watches.decode_watch_event(body).changes
            has_current_value = self._while_value is not None and self.answer is None
            if changes or has_current_value:
                self.answer = body
                values = [change.value for change in changes or ()]
                # Continue only if the event shows nothing but the value `while_value`.
                self._is_over = values != [self._while_value]
            return None
        refusal = super().receive(kind, request_id, body)
        # The base class has stored the error's code in `refused`.
        self._is_over = self.refused in (ErrorCode.WATCH_GONE, ErrorCode.MOVED)
        if self._is_over:
            return None
        return refusal

    def movable_slot(self, prefix: bytes) -> int | None:
        """Return the slot of the key."""
        watch = watches.decode_watch(self._frame[frames.HEADER_BYTES :])
        return slots.slot_of(watch.name)

    def leave(self, shard: int) -> Refusal | None:
        """End the watch without a change, because its key belongs to another shard."""
        self._is_over = True
        return None


class EarlierRequest(Read):
    """A request of a session that another process began, sent again with the same sequence numbers.

    The cluster returns the stored replies of the commands that it has executed, and executes the
    others now. `sequence` is the number of the first command. `late` means that the session may
    have expired. Commands are then executed only if the cluster still has the session.
    """

    known = False

    def __init__(
        self, session: bytes, sequence: int, late: bool, commands: list[bytes], request_id: int
    ) -> None:
        # `acknowledged` tells the cluster up to which command the client has received the replies.
        if late:
            # Only a request with `acknowledged` = 0 may open a session, and an expired session must
            # not be opened again. `sequence - 1` would be 0 in a session's first request.
            acknowledged = sequence
        else:
            acknowledged = sequence - 1
        body = requests.encode_request(session, sequence, acknowledged, commands)
        super().__init__(Kind.REQUEST, body, Kind.REPLY, request_id)
        self._sequence = sequence
        self._slot = slots.slot_of_session(session)  # a stream's session id names its queue's slot

    def movable_slot(self, prefix: bytes) -> int | None:
        """Return the session's slot, or None if the session stays at one shard. The session of a
        slot moves with that slot, so the slot's owner has its replies."""
        return self._slot

    def leave(self, shard: int) -> Refusal | None:
        """Act as if the shard had answered MOVED, and return that refusal. The caller then sends
        the request to the slot's new owner."""
        return REROUTED

    def _check(self, body: bytes) -> Refusal | None:
        """Return the refusal in a REPLY, or None. Raises MalformedError if the reply does not begin
        with the request's first sequence number."""
        reply = requests.decode_reply(body)
        if reply.refusal is not None:
            return Refusal(*reply.refusal, leader="")
        if reply.first_sequence != self._sequence:
            raise MalformedError("REPLY: the sequence numbers do not match the request")
        return None


def refused_by(address: str, refusal: Refusal) -> RefusedError:
    """Return the error for a refusal by a node that was asked directly."""
    name = requests.describe_error(refusal.code)
    return RefusedError(refusal.code, f"{address}: {name}: {refusal.text}", refusal.leader or None)
