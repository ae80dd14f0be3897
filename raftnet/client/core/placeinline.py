"""PlaceInLine: the exchange with which a client waits for its turn at a lock, without I/O."""

from collections.abc import Callable

from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Cancellable
from raftnet.client.core.session import Refusal
from raftnet.errors import ErrorCode
from raftnet.wire import frames, locklines, slots
from raftnet.wire.frames import Kind


class PlaceInLine(Cancellable):
    """A LINE_UP. `answer` is the body of the newest TURN.

    It counts as answered twice: at the leader's first reply, and after `keep_waiting` when it
    `is_over`. That is when the turn has come, or when the key has moved to another shard.
    `on_waiting` is called once, when a leader first says that the client must wait.
    """

    def __init__(
        self, body: bytes, request_id: int, on_waiting: Callable[[], None] = lambda: None
    ) -> None:
        super().__init__(Kind.LINE_UP, body, Kind.TURN, request_id)
        self.key, waited_ms = locklines.decode_line_up(body)
        self.is_over = False
        self._arrived_at = clock() - waited_ms / 1000
        self._is_patient = False
        self._on_waiting = on_waiting

    def keep_waiting(self) -> None:
        """Stay unanswered until the wait is over."""
        self._is_patient = True

    @property
    def unanswered(self) -> bool:
        """Whether the awaited reply is still missing."""
        return not self.is_over and (self._is_patient or self.answer is None)

    @property
    def needs_unwatch(self) -> bool:
        """Whether the client must leave the line. If its turn has come, that would give it away."""
        return not self.is_over

    def output(self, now: float) -> bytes:
        """Return the request if it must be sent. A repeated one has the time waited so far, so that
        a new leader can restore the order."""
        if self._must_send and (self.answer is not None or self.refused):
            body = locklines.encode_line_up(self.key, int((clock() - self._arrived_at) * 1000))
            self._frame = frames.encode_frame(Kind.LINE_UP, self._request_id, body)
        return super().output(now)

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Process one frame from the node. Returns a Refusal for any error but MOVED."""
        if self.is_over or request_id != self._request_id:
            return None
        is_first = self.answer is None
        refusal = super().receive(kind, request_id, body)
        if refusal is None:
            self.is_over = locklines.decode_turn(body)
            if is_first and not self.is_over:
                self._on_waiting()
        elif refusal.code == ErrorCode.MOVED:
            return self.leave(0)
        return refusal

    def movable_slot(self, prefix: bytes) -> int | None:
        """Return the slot of the key."""
        return slots.slot_of(self.key)

    def leave(self, shard: int) -> Refusal | None:
        """End the wait without a turn, because the key belongs to another shard."""
        self.is_over = True
        return None
