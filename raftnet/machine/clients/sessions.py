"""Sessions: how far each has come, and the replies kept for its retries (exactly once).

Rules: a session admits exactly the frame that begins at last + 1; frames therefore follow each
other without a gap, and a kept frame ends where the next one begins. Replies leave from the front
only, when they are acknowledged. A session expires when it is unused for a replicated time, never
while it waits; limits refuse new sessions and evict none.

Since version 3 of the replicated state a closed session goes to the ClosedSessions until it
expires. If these are full, it stays among the others and counts as one: it must be known, or a late
copy of its first request would be executed again. And there may be as many sessions more as
requests may wait, so that those who wait leave room for others.

Since version 5 the limit of stored replies makes results smaller (machinestate.py), and refuses new
sessions only at twice its size. Commands that end an overload may open a session beyond the limits.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Iterator

from raftnet.config import MachineConfig
from raftnet.machine.clients.closedsessions import ClosedSessions
from raftnet.wire.auth import Role
from raftnet.wire.operations import RELIEVING, select

# What a kept reply costs beside its bytes: its objects and its places in two lists, roughly.
KEPT_REPLY_OVERHEAD_BYTES = 100
_REVOKING = select(lambda row: row.relieves and row.rule.role is Role.ADMIN)


class Session:
    """One client's position. Invariant: firsts rises, len(firsts) == len(replies)."""

    __slots__ = ("last", "used_ms", "waiting", "firsts", "replies", "digest")

    def __init__(self, now_ms: int):
        self.last = 0                               # highest sequence that was executed
        self.used_ms = now_ms                       # replicated time of its last request
        self.waiting = 0                            # how many of `replies` are None
        self.firsts: list[int] = []                 # first sequence of each kept frame
        self.replies: list[bytes | None] = []       # its REPLY body; None: still waiting
        self.digest = 0                             # of its first request (wire/digests.py), or 0

    def find(self, first: int, count: int | None = None) -> int | None:
        """Position of the kept frame that begins at `first` (and has `count` commands)."""
        at = bisect_left(self.firsts, first)
        if at == len(self.firsts) or self.firsts[at] != first:
            return None
        if count is not None:
            behind = self.firsts[at + 1] if at + 1 < len(self.firsts) else self.last + 1
            if behind - first != count:
                return None
        return at


class Sessions:
    """All sessions by id."""

    __slots__ = ("by_id", "closed", "kept_bytes", "due_ms", "_unused", "_config")

    def __init__(self, config: MachineConfig):
        self.by_id: dict[bytes, Session] = {}
        self.closed = ClosedSessions()
        self.kept_bytes = 0         # of all kept replies, overhead included
        self.due_ms = 0             # no session expires before this; see update_due
        # Those that can expire, the longest unused first: all but those that wait.
        self._unused: OrderedDict[bytes, Session] = OrderedDict()
        self._config = config

    def full(self) -> bool:
        """No new session may open, before version 3 of the replicated state."""
        return (len(self.by_id) >= self._config.sessions_max
                or self.kept_bytes >= self._config.kept_reply_bytes_max)

    def why_full_for(self, operation: bytes, now_ms: int) -> str:
        """Return `why_full` since version 5, for a request that begins with this operation."""
        config, number = self._config, int.from_bytes(operation)
        if number in _REVOKING or number in RELIEVING and (
                len(self.by_id) < 2 * config.sessions_max + config.waiters_max):
            return ""
        return self.why_full(now_ms, 2 * config.kept_reply_bytes_max)

    def why_full(self, now_ms: int, kept_bytes_max: int = 0) -> str:
        """The same since version 3: which limit it is, and what to do; "": one may open. All nodes
        must give the same text, so it changes with a version only."""
        config = self._config
        most = config.sessions_max + config.waiters_max
        if len(self.by_id) < most and self.kept_bytes < (
                kept_bytes_max or config.kept_reply_bytes_max):
            return ""
        expiry_ms = self.next_expiry_ms() or now_ms + config.session_expiry_ms
        seconds = max(1, -((now_ms - expiry_ms) // 1000))
        again = f"try again in {seconds} s, when the longest unused session ends"
        if len(self.by_id) >= most:
            return (f"sessions_max: {most} sessions are open, the most allowed: close those that "
                    f"are done, or {again}")
        return (f"kept_reply_bytes_max: {self.kept_bytes} bytes of replies are kept for retries, "
                f"and {config.kept_reply_bytes_max} are allowed: lease large messages or dequeue "
                f"fewer at once, and {again}")

    def open(self, session_id: bytes, now_ms: int) -> Session:
        """A new session, or a closed one that goes on."""
        assert session_id not in self.by_id
        session = self.by_id[session_id] = self._unused[session_id] = Session(now_ms)
        last = self.closed.last(session_id)
        if last is not None:
            self.closed.reopen(session_id)
            session.last = last
        return session

    def in_order(self) -> Iterator[tuple[bytes, Session]]:
        """All of them: first those that can expire, the longest unused first, then those that wait,
        by id. So restored one after the other, they are as they were."""
        yield from self._unused.items()
        if len(self._unused) < len(self.by_id):
            yield from sorted(item for item in self.by_id.items() if item[1].waiting)

    def restore(self, session_id: bytes, session: Session, reply_bytes: int) -> None:
        """One out of a snapshot, whole, with so many bytes of kept replies: behind those that are
        there. Invariant: of those that do not wait, none was used before the one before it."""
        assert session_id not in self.by_id
        self.by_id[session_id] = session
        if not session.waiting:
            self._unused[session_id] = session
        self.kept_bytes += KEPT_REPLY_OVERHEAD_BYTES * len(session.replies) + reply_bytes

    def give_away(self, session_id: bytes) -> None:
        """Forget a session that does not wait, and leave its object as it is."""
        session = self.by_id.pop(session_id)
        del self._unused[session_id]
        self.kept_bytes -= sum(KEPT_REPLY_OVERHEAD_BYTES + len(reply) for reply in session.replies)

    def use(self, session_id: bytes, session: Session, now_ms: int) -> None:
        """It was heard of: its time begins anew."""
        session.used_ms = now_ms
        if not session.waiting:
            self._unused.move_to_end(session_id)

    def keep(self, session_id: bytes, session: Session, first: int, reply: bytes | None) -> None:
        """Keep the reply of the frame at `first`; None: it waits, see `complete`."""
        session.firsts.append(first)
        session.replies.append(reply)
        self.kept_bytes += KEPT_REPLY_OVERHEAD_BYTES
        if reply is not None:
            self.kept_bytes += len(reply)
            return
        if not session.waiting:
            del self._unused[session_id]
        session.waiting += 1

    def step(self, session_id: bytes, session: Session, acknowledged: int, reply: bytes,
             now_ms: int, count: int = 1) -> None:
        """`use`, `acknowledge` and `keep` of the session's next request, which has `count`
        commands, in one. Invariant: the session does not wait."""
        last = session.last
        session.used_ms = now_ms
        self._unused.move_to_end(session_id)
        replies = session.replies
        if acknowledged >= last and len(replies) == 1:
            # nearly always: the reply takes the place of the one before it
            self.kept_bytes += len(reply) - len(replies[0])
            session.firsts[0] = last + 1
            replies[0] = reply
        else:
            if replies and acknowledged >= session.firsts[0]:
                self.acknowledge(session, acknowledged)
            session.firsts.append(last + 1)
            replies.append(reply)
            self.kept_bytes += KEPT_REPLY_OVERHEAD_BYTES + len(reply)
        session.last = last + count

    def step_to_wait(self, session_id: bytes, session: Session, acknowledged: int,
                     now_ms: int) -> None:
        """`step` for a command that waits; see `complete`."""
        self.step(session_id, session, acknowledged, b"", now_ms)
        session.replies[-1] = None
        session.waiting = 1
        del self._unused[session_id]

    def complete(self, session_id: bytes, first: int, reply: bytes, now_ms: int) -> None:
        """The wait at `first` has its reply: keep it. Counts as a use."""
        session = self.by_id.get(session_id)
        if session is None:         # it has left in a parcel, with this reply
            return
        at = bisect_left(session.firsts, first)
        assert session.firsts[at] == first and session.replies[at] is None
        session.replies[at] = reply
        self.kept_bytes += len(reply)
        session.used_ms = now_ms
        session.waiting -= 1
        if not session.waiting:
            self._unused[session_id] = session

    def acknowledge(self, session: Session, acknowledged: int) -> None:
        """Drop the kept replies of all frames that end at or below `acknowledged`.

        One that still waits stays, and so do those behind it: it cannot have been received.
        """
        firsts = session.firsts
        if not firsts:
            return
        if acknowledged >= session.last:
            count = len(firsts)
        else:
            count = max(bisect_right(firsts, acknowledged + 1) - 1, 0)
        if count and session.waiting:
            count = min(count, session.replies.index(None))
        if count:
            self._drop(session, count)

    def close(self, session: Session) -> None:
        """Drop all kept replies; the session itself stays until it expires, so that a late copy of
        one of its requests is known for one."""
        assert not session.waiting
        self._drop(session, len(session.firsts))

    def close_for_good(self, session_id: bytes, session: Session, now_ms: int) -> None:
        """`close` since version 3: it no longer counts, while there is room for closed ones."""
        self.close(session)
        if len(self.closed) < self._config.closed_sessions_max:
            del self.by_id[session_id], self._unused[session_id]
            self.closed.add(session_id, session.last, now_ms)

    def next_expiry_ms(self) -> int | None:
        """Replicated time at which the longest unused session expires."""
        for session in self._unused.values():
            return session.used_ms + self._config.session_expiry_ms
        return None

    def update_due(self, now_ms: int) -> None:
        """After the expiries of an entry: nothing is due before the one that comes next, and what
        is used or closed from now on comes later still."""
        expiry_ms, closed_ms = self.next_expiry_ms(), self.closed.first_ms()
        self.due_ms = now_ms + self._config.session_expiry_ms if expiry_ms is None else expiry_ms
        if closed_ms is not None:
            self.due_ms = min(self.due_ms, closed_ms + self._config.session_expiry_ms)

    def expire_one(self) -> None:
        """Forget the longest unused session."""
        session_id, session = self._unused.popitem(last=False)
        del self.by_id[session_id]
        self._drop(session, len(session.firsts))

    def expire_closed(self, now_ms: int) -> None:
        """Forget the closed ones whose time is over, as many as an entry may. Nobody is woken for
        that: it can wait for the next entry."""
        self.closed.expire(now_ms - self._config.session_expiry_ms,
                           self._config.expiries_per_entry_max)

    def _drop(self, session: Session, count: int) -> None:
        self.kept_bytes -= count * KEPT_REPLY_OVERHEAD_BYTES
        self.kept_bytes -= sum(map(len, session.replies[:count]))
        del session.firsts[:count]
        del session.replies[:count]
