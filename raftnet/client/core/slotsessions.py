"""SlotSessions: the idle sessions of streams, by slot (protocol.md, Homes of sessions).

A stream has many requests in flight, so its session must move with its queue. There are no locks:
list operations are atomic.
"""

import os
from collections.abc import Iterator

from raftnet.client.core.clocks import session_clock
from raftnet.client.core.session import ClientSession, Refusal
from raftnet.errors import ErrorCode
from raftnet.wire import commands
from raftnet.wire.fields import encode_counted
from raftnet.wire.requests import REQUEST_HEAD_BYTES, SESSION_BYTES
from raftnet.wire.slots import HOME_BYTES, slot_session


class StreamSession(ClientSession):
    """A session of one slot. The slot's owner may no longer know it: the session has expired, or
    its shard was lost or restored. Commands that were certainly not executed are then sent again
    under a new id."""

    def __init__(self, slot: int, request_ids: Iterator[int]) -> None:
        super().__init__(slot_session(slot, os.urandom(SESSION_BYTES - HOME_BYTES)),
                         request_ids=request_ids)
        self._slot = slot

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node. Returns BUSY if the commands have to be sent again."""
        refusal = super().receive(kind, request_id, body)
        if not (refusal and refusal.code == ErrorCode.SESSION_EXPIRED and self.known
                and self.acknowledged):
            return refusal
        packed = [encode_counted(command) for frame in self._frames
                  for command in commands.split_commands(frame.body, REQUEST_HEAD_BYTES)]
        unanswered, answers = packed + self._waiting, self._answers
        StreamSession.__init__(self, self._slot, self._request_ids)
        self._answers = answers
        self.submit_many(unanswered)
        return refusal._replace(code=ErrorCode.BUSY)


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
                return StreamSession(slot, request_ids)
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
