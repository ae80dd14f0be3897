"""Replaces a session after a pause, without I/O.

A *session* numbers a client's writes, so that the cluster executes a retried one only once. Its
`acknowledged` is the number of the last answered command, or 0 before the first answer.

A process that is restored from an image, as by Lambda SnapStart or CRIU, cannot tell that it is one
of several copies. If two copies continued one session, the cluster would take the request of the
second for a retry, and confirm it without executing it. All that a copy notices is that time has
passed. So a write that follows a pause of PAUSE_S starts a new session.

Only a session without unanswered requests is replaced, so no request moves to another session
unless the cluster has refused it.
"""

from collections.abc import Iterator

from raftnet.client.core.session import (
    RETRY_ELSEWHERE,
    RETRY_HERE,
    ClientSession,
    Refusal,
    new_session,
)
from raftnet.errors import ErrorCode
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind

PAUSE_S = 20.0  # from the start of one write to the start of the next
SESSION_IDLE_S = 300.0  # a session that is idle for longer is left to expire, after 600 s

_CLOSE_RESULTS = [(commands.Status.OK, b"")]
_SEND_AGAIN = Refusal(ErrorCode.BUSY, "the request is being sent again", "")


def session_after(
    old: ClientSession, idle_s: float, shard: int, request_ids: Iterator[int]
) -> ClientSession:
    """Return a new session for single calls, to replace `old`, which was unused for `idle_s`. If
    the cluster still has `old`, the new session closes it."""
    session = new_session(shard, request_ids)
    if not old.acknowledged or idle_s >= SESSION_IDLE_S:  # never answered, or left to expire
        return session
    return ReplacingSession(session.session, request_ids, old)


def fallback_of(session: ClientSession) -> ClientSession | None:
    """Return the previous session if the cluster had no room for its replacement `session`, and the
    previous one can still be used. Otherwise return None."""
    if isinstance(session, ReplacingSession):
        return session.fallback
    return None


class ReplacingSession(ClientSession):
    """A session that sends a CLOSE for the session `old` just ahead of its first request.

    That takes no round trip, and makes room for this session in a cluster at `sessions_max`. The
    request does not depend on the CLOSE, which fails if another copy of the process was faster.
    """

    def __init__(
        self, session: bytes, request_ids: Iterator[int], old: ClientSession | None
    ) -> None:
        super().__init__(session, request_ids=request_ids)
        # Set if the cluster has no room for this session, but `old` can continue. Nodes below state
        # version 3 count closed sessions, so a CLOSE makes no room there.
        self.fallback: ClientSession | None = None
        self._old_id = b""
        self._close_sequence = 0
        if old is not None:
            self._old_id = old.session
            self._close_sequence = old.next_sequence
        self._is_close_due = old is not None
        self._close_request_id: int | None = None  # of the CLOSE in flight
        self._has_closed_old = False  # the cluster executed this copy's CLOSE
        self._is_past_window = False  # the first request is retried beyond the retry window
        self._is_waiting = False  # the first request waits for messages

    @property
    def _may_have_expired(self) -> bool:
        """Whether the cluster may have executed the first request, and forgotten this session
        since.

        Sending that request again would then open the session again, and execute it twice. So it is
        held back until the CLOSE is answered. `old` expires before this session, so if the cluster
        still knows `old`, the retry is safe.
        """
        # The request is retried beyond the usual time limit for retries, has not kept the session
        # alive by waiting at a node, and has an unknown outcome.
        return self._is_past_window and not self._is_waiting and not self.known

    def output(self, now: float) -> bytes:
        """Return the frames to send now. Until the first request is answered, they begin with the
        CLOSE for `old`."""
        if not self._is_close_due or self.acknowledged:
            return ClientSession.output(self, now)  # hot path: super() is slower
        if self._may_have_expired:  # send only the CLOSE, whose answer shows if a retry is safe
            if self._close_request_id is not None:  # it is in flight already
                return b""
            return self._close_frame()
        frames = super().output(now)
        if not frames:
            return b""
        self._is_close_due = False
        return self._close_frame() + frames

    def _close_frame(self) -> bytes:
        """Return the frame that closes `old`, and remember its request id."""
        self._close_request_id = next(self._request_ids) & 0xFFFFFFFF  # a request id has 32 bits
        return requests.encode_single_request(
            self._close_request_id,
            self._old_id,
            self._close_sequence,
            self._close_sequence - 1,  # acknowledges the replies to all earlier commands of `old`
            commands.encode_close(),
        )

    def connection_lost(self) -> None:
        """Have the CLOSE sent again together with the unanswered frames."""
        super().connection_lost()
        self._close_request_id = None
        self._is_close_due = bool(self._old_id)

    def restart_window(self) -> None:
        """Allow the unanswered frames to be sent again, however old they are. This session may have
        expired by now, so `output` first checks with the CLOSE that a retry is safe."""
        super().restart_window()
        self._is_past_window = True

    def heard(self, asked: float) -> None:
        """Note that the request is waiting for messages at a node that was alive at the time
        `asked`. A session does not expire while its request waits, so this one outlives `old`."""
        super().heard(asked)
        self._is_waiting = True

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Process one frame from the node, and return its Refusal, if any. Sets `fallback` if the
        cluster has no room for this session."""
        if self.acknowledged:
            return ClientSession.receive(self, kind, request_id, body)  # hot path
        if request_id == self._close_request_id:
            return self._receive_for_close(kind, body)
        refusal = super().receive(kind, request_id, body)
        has_no_room = refusal is not None and refusal.code == ErrorCode.SESSION_LIMIT
        # Continue `old` only if the request was certainly not executed (`known`), and this process
        # got the reply to the CLOSE. Only one copy of a process gets that reply, so no other copy
        # uses `old`. Its next sequence number is the one after the CLOSE.
        if has_no_room and self.known and self._has_closed_old:
            self.fallback = ClientSession(self._old_id, self._close_sequence + 1, self._request_ids)
        return refusal

    def _receive_for_close(self, kind: int, body: bytes) -> Refusal | None:
        """Process the answer to the CLOSE of `old`.

        Usually the first request was sent along with the CLOSE, and this returns None. If that
        request was held back for this answer, a Refusal is returned. It is _SEND_AGAIN if the
        request is now safe to send, and otherwise the node's refusal of the CLOSE.
        """
        is_request_held_back = self._is_close_due and self._may_have_expired
        self._close_request_id = None
        refusal = None
        if kind == Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            refusal = Refusal(code, text, leader)
        else:
            reply = requests.decode_reply(body)
            self._has_closed_old = reply.results == _CLOSE_RESULTS
            if reply.refusal is not None:
                refusal = Refusal(*reply.refusal, leader="")

        # Both answers show that the cluster still knows `old`, so this session has not expired.
        if refusal is None or refusal.code == ErrorCode.ALREADY_ACKNOWLEDGED:
            self._is_close_due = False
            refusal = _SEND_AGAIN
        elif refusal.code in RETRY_HERE or refusal.code in RETRY_ELSEWHERE:
            self._is_close_due = True
        if is_request_held_back:
            return refusal
        return None
