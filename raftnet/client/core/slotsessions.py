"""SlotSessions: the idle sessions of streams, by slot (protocol.md, Homes of sessions).

A stream has many requests in flight, so its session must move with its queue. There are no locks:
list operations are atomic.
"""

import os
from collections.abc import Iterator

from raftnet.client.core.clocks import session_clock
from raftnet.client.core.session import ClientSession
from raftnet.wire import commands
from raftnet.wire.requests import SESSION_BYTES
from raftnet.wire.slots import HOME_BYTES, slot_session


class SlotSessions:
    """Sessions without unanswered requests. One that was idle for `idle_s` is not used again."""

    def __init__(self) -> None:
        self._idle: dict[int, list[tuple[ClientSession, float]]] = {}

    def take(self, slot: int, request_ids: Iterator[int], idle_s: float) -> ClientSession:
        """Return an idle session of the slot, or a new one."""
        while True:
            try:
                session, used = self._idle.get(slot, []).pop()
            except IndexError:
                return ClientSession(slot_session(slot, os.urandom(SESSION_BYTES - HOME_BYTES)),
                                     request_ids=request_ids)
            if session_clock() - used < idle_s:
                session.reconnect(request_ids)
                return session

    def give_back(self, slot: int, session: ClientSession, used: float) -> None:
        """Keep a session that was last used at this time of `session_clock`."""
        if session.acknowledged:
            self._idle.setdefault(slot, []).append((session, used))

    def closing(self, idle_s: float) -> list[ClientSession]:
        """Forget all sessions. Returns those that the cluster still has, with a CLOSE submitted."""
        idle, self._idle, now = self._idle, {}, session_clock()
        sessions = [session for some in list(idle.values()) for session, used in some
                    if now - used < idle_s]
        for session in sessions:
            session.submit(commands.encode_close())
        return sessions

    def clear(self) -> None:
        """Forget all sessions, which then expire by themselves."""
        self._idle = {}
