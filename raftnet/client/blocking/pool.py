"""Channels: a connection and a session each, one for every call that is under way.

Rules: a channel belongs to one call at a time, so everything below here is written for one thread.
Who takes one gives it back when its answer is there; after anything else (an error, Ctrl-C, a time
limit that strikes in any line) it is thrown away, and nobody ever reads what was meant for another.
Nothing here locks: a deque's own operations are whole, also between threads and signal handlers.

In the child of a fork all pools are empty. The sessions go on in the parent.
"""

import contextlib
import itertools
import os
import weakref
from collections import deque

from raftnet.client.blocking.link import Link
from raftnet.client.core import forks
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.session import ClientSession
from raftnet.errors import RaftnetError
from raftnet.wire import commands

SESSION_IDLE_S = 300.0      # a session unused for longer is not used again: they expire after 600
CHANNELS_KEPT = 8           # more than these are closed when they were not used for
CHANNEL_IDLE_S = 60.0
END_S = 1.0                 # spent at most on ending one of them


class Channel:
    """`link`: the way to the leader; `session`: nothing in it is unanswered between calls."""

    __slots__ = ("link", "session", "session_used", "used")

    def __init__(self, link: Link, session: ClientSession, used: float):
        self.link = link
        self.session = session
        self.used = used            # session_clock() when it was taken or given back last
        self.session_used = used    # when it was given back after a request of the session

    def end(self, deadline: float, wait: bool = True) -> None:
        """Close the session where a connection is there, and the connection. Without `wait` nobody
        waits for the node's answer. A session that is not closed expires by itself."""
        link, session = self.link, self.session
        with contextlib.suppress(RaftnetError):
            if (link.connection is not None and session.acknowledged
                    and session_clock() - self.session_used < SESSION_IDLE_S):
                session.submit(commands.encode_close())
                link.turn(session, deadline, block=wait)
                while wait and session.unanswered and link.connection is not None:
                    link.turn(session, deadline)
        link.close()


class Pool:
    """The channels of one client that no call is using; `take` makes a new one where there is none.

    `link`: of which each new channel's is a sibling."""

    def __init__(self, link: Link, request_ids: "itertools.count[int]"):
        self._link = link
        self._request_ids = request_ids
        self._free: deque[Channel] = deque()        # the one used last is on the right
        self._closed = False
        _pools.add(self)

    def take(self) -> Channel:
        """A channel for one call."""
        free = self._free
        if len(free) > CHANNELS_KEPT:
            self._end_idle()
        try:
            channel = free.pop()
        except IndexError:
            return Channel(self._link.sibling(), self.new_session(), session_clock())
        channel.used = session_clock()
        if channel.used - channel.session_used >= SESSION_IDLE_S:
            channel.session = self.new_session()
        return channel

    def new_session(self) -> ClientSession:
        """One that nobody has used."""
        return ClientSession(request_ids=self._request_ids)

    def give_back(self, channel: Channel, in_session: bool = True) -> None:
        """Its call is over, and everything in its session is answered. `in_session`: it used that,
        which expires by itself where nothing does."""
        if channel.link.forks != forks.count:
            return                      # the parent's
        channel.used = session_clock()
        if in_session:
            channel.session_used = channel.used
        self._free.append(channel)
        if self._closed:
            self.close(clock() + END_S)

    def leave_sessions(self) -> None:
        """Close none of the sessions used so far: their replies are kept until they expire."""
        for _ in range(len(self._free)):
            with contextlib.suppress(IndexError):       # a call has taken it
                channel = self._free.popleft()
                channel.session = self.new_session()
                self._free.append(channel)

    def close(self, deadline: float) -> None:
        """End the channels that are free now, and each that comes back later."""
        self._closed = True
        while self._free:
            with contextlib.suppress(IndexError):       # another thread ends it
                self._free.pop().end(deadline)

    def _end_idle(self) -> None:
        """End the channel that was not used for the longest time, if that is long."""
        with contextlib.suppress(IndexError):
            channel = self._free.popleft()
            if session_clock() - channel.used > CHANNEL_IDLE_S:
                channel.end(clock() + END_S, wait=False)
            else:
                self._free.appendleft(channel)


_pools: "weakref.WeakSet[Pool]" = weakref.WeakSet()


def _forget_in_child() -> None:
    for pool in list(_pools):
        pool._free.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_in_child)
