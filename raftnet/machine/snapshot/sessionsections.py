"""The sections of a snapshot about clients: requests that wait, sessions, closed sessions.

Rules: as in sections.py.
"""

import struct
from collections.abc import Iterator
from itertools import islice

from raftnet.errors import MalformedError
from raftnet.machine.clients import keptleases
from raftnet.machine.clients.closedsessions import ROW
from raftnet.machine.clients.sessions import Session
from raftnet.machine.contents.waits import Wait
from raftnet.machine.machinestate import SPARING_SINCE, MachineState
from raftnet.machine.snapshot.queuesections import check_may_hold_back
from raftnet.machine.snapshot.sectionitems import (
    ascending,
    columns,
    name_item,
    take,
    take_column,
    take_name,
)
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION

_WAIT = struct.Struct(">16sQQQI")  # session, sequence, deadline, number, count; name
_SESSION = struct.Struct(">16sQQ")  # id, last, used_ms; column of replies


# --- waits: in order of asking


def wait_items(machine: MachineState) -> Iterator[bytes]:
    """All requests that wait."""
    for wait in machine.executor.waits.pending.values():
        yield _WAIT.pack(
            wait.session, wait.first_sequence, wait.deadline_ms, wait.number, wait.count
        ) + name_item(wait.queue)


class WaitLoader:
    """Loads them."""

    def __init__(self, machine: MachineState) -> None:
        self._machine = machine
        self._queues = machine.executor.queues
        self._waits = machine.executor.waits
        self._number = 0  # of the last wait

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """One wait; the offset behind it."""
        session, first, deadline_ms, number, count = take(_WAIT, piece, offset)
        name, offset = take_name(piece, offset + _WAIT.size)
        if not self._number < number < self._waits.next_number or not count:
            raise MalformedError("invalid snapshot: waiting requests are out of order")
        if (session, first) in self._waits.pending:
            raise MalformedError("invalid snapshot: a waiting request appears twice")
        queue = self._queues.make(name)
        if queue.messages:
            check_may_hold_back(self._machine)
        self._number = number
        wait = Wait(session, first, deadline_ms, number, name, count)
        self._waits.restore(wait)
        queue.add_waiter(wait)
        return offset

    def end(self) -> None:
        """Note when queues with ready messages serve their waiters. SessionLoader checks that each
        wait has a session."""
        for name in {wait.queue for wait in self._waits.pending.values()}:
            self._machine.executor.limits.note(name, self._queues.by_name[name])


# --- sessions: as Sessions.in_order; the reply of a request that waits is empty


def session_items(machine: MachineState) -> Iterator[bytes]:
    """All sessions with what is kept for them."""
    for session_id, session in machine.sessions.in_order():
        replies = [reply or b"" for reply in session.replies]
        yield from columns(
            _SESSION.pack(session_id, session.last, session.used_ms), session.firsts, replies
        )


class SessionLoader:
    """Loads them."""

    def __init__(self, machine: MachineState) -> None:
        self._machine = machine
        self._sessions = machine.sessions
        self._pending = machine.executor.waits.pending
        self._time_ms = machine.time_ms
        self._head: tuple[bytes, int, int] | None = None  # of the last item
        self._session: Session | None = None  # begun, not yet among the others
        self._reply_bytes = 0  # of its replies
        self._before = (False, 0, b"")  # place of the one before it
        self._waiting = 0  # requests that wait, of all sessions
        self._highest_delivery = 0  # to which any reply refers

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Some replies, those of the session before it where a piece begins; the offset behind."""
        head = take(_SESSION, piece, offset)
        firsts, found, offset = take_column(piece, offset + _SESSION.size)
        replies: list[bytes | None] = [*found]
        if head != self._head:
            self._add()
            self._head = head
            self._session = Session(head[2])
            self._session.last = head[1]
            self._reply_bytes = 0
        elif not (first and firsts):
            raise MalformedError("invalid snapshot: a session appears twice")
        session = self._session
        assert session is not None
        if firsts and not (
            ascending(firsts)
            and firsts[-1] <= session.last
            and firsts[0] > (session.firsts[-1] if session.firsts else 0)
        ):
            raise MalformedError("invalid snapshot: stored replies are out of order")
        self._reply_bytes += sum(map(len, found))
        if not all(replies):
            self._mark_waiting(head[0], session, firsts, replies)
        for reply in found:
            if keptleases.is_kept(reply):
                self._check_leases(reply)
        session.firsts.extend(firsts)
        session.replies += replies
        return offset

    def _mark_waiting(
        self,
        session_id: bytes,
        session: Session,
        firsts: tuple[int, ...],
        replies: list[bytes | None],
    ) -> None:
        for place, reply in enumerate(replies):
            if not reply:
                if (session_id, firsts[place]) not in self._pending:
                    raise MalformedError("invalid snapshot: a waiting request has no queue")
                replies[place] = None
                session.waiting += 1

    def _check_leases(self, reply: bytes) -> None:
        if self._machine.state_version < SPARING_SINCE:
            raise MalformedError("invalid snapshot: a stored reply needs a newer state version")
        self._highest_delivery = max(
            self._highest_delivery,
            keptleases.highest_delivery(reply, self._machine.executor.config.dequeue_count_max),
        )

    def end(self) -> None:
        """The last session is whole; and every wait was one of theirs, every delivery was given."""
        self._add()
        if self._highest_delivery >= self._machine.executor.leases.next_delivery:
            raise MalformedError("invalid snapshot: a stored reply refers to a future delivery")
        if self._waiting != len(self._pending):
            raise MalformedError("invalid snapshot: a waiting request has no session")

    def _add(self) -> None:
        """The session that was begun is whole."""
        if self._session is None or self._head is None:
            return
        (session_id, last, used_ms), session = self._head, self._session
        # Those that wait have no order by time: see Sessions.in_order.
        place = (True, 0, session_id) if session.waiting else (False, used_ms, b"")
        if (
            session_id in self._sessions.by_id
            or place < self._before
            or not last
            or used_ms > self._time_ms
            or session_id in (NO_SESSION, INTERNAL_SESSION)
        ):
            raise MalformedError("invalid snapshot: sessions are out of order")
        self._before = place
        self._waiting += session.waiting
        self._sessions.restore(session_id, session, self._reply_bytes)


# --- closed sessions: in the order in which they were closed


def closed_items(machine: MachineState) -> Iterator[bytes]:
    """All of them, those included that have gone on since."""
    return machine.sessions.closed.rows()


class ClosedLoader:
    """Loads them."""

    def __init__(self, machine: MachineState) -> None:
        self._sessions = machine.sessions
        self._time_ms = machine.time_ms
        self._before_ms = 0  # when the one before it was closed

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """One session; the offset behind it."""
        session_id, last, closed_ms = take(ROW, piece, offset)
        closed = self._sessions.closed
        if (
            not self._before_ms <= closed_ms <= self._time_ms
            or closed.last(session_id)
            or session_id in (NO_SESSION, INTERNAL_SESSION)
        ):
            raise MalformedError("invalid snapshot: closed sessions are out of order")
        if last and session_id in self._sessions.by_id:
            raise MalformedError("invalid snapshot: a session is both open and closed")
        self._before_ms = closed_ms
        closed.add(session_id, last, closed_ms)
        return offset + ROW.size

    def end(self) -> None:
        """The session that was loaded last became one of the others only now."""
        for session_id in islice(reversed(self._sessions.by_id), 1):
            if self._sessions.closed.last(session_id):
                raise MalformedError("invalid snapshot: a session is both open and closed")
