"""The pool of channels. A channel is a connection (`link`) and a session, for one call at a time.

A *session* numbers writes, so that a retried one is executed only once. Its `acknowledged` is the
number of the last answered command, or 0 before the first answer. `turns` limits the short calls in
flight: it has the `running` calls, and the `line` of those that wait for their turn.

Rules: code below this level is single-threaded. A call returns its channel once it has its answer.
After anything else (an error, Ctrl-C, a timeout raised on any line) the channel is discarded, so
that no call reads a reply meant for another. There are no locks: deque operations are atomic, also
between threads and signal handlers.

A forked child empties the pool before its first call. The sessions continue in the parent.
"""

import contextlib
import itertools
import weakref
from collections import deque

from raftnet.client.blocking.link import Link
from raftnet.client.blocking.turns import Turns
from raftnet.client.core.bursts import WAIT_SHARE
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.process import this_process
from raftnet.client.core.replacement import (
    PAUSE_S,
    SESSION_IDLE_S,
    session_after,
)
from raftnet.client.core.session import ClientSession, new_session
from raftnet.client.core.silences import unanswered_at
from raftnet.client.core.slotsessions import SlotSessions
from raftnet.errors import RaftnetError
from raftnet.wire import commands

CHANNELS_KEPT = 8  # further channels are closed after CHANNEL_IDLE_S without use
CHANNEL_IDLE_S = 60.0
END_S = 1.0  # the time limit for closing one channel


class Channel:
    """A link to the leader, and a session with no unanswered request between calls."""

    __slots__ = ("__weakref__", "link", "session", "session_used", "turn", "used", "written")

    def __init__(self, link: Link, session: ClientSession, used: float, turns: Turns):
        self.link = link
        self.session = session
        # Three times by `session_clock`:
        self.used = used  # when the channel was last taken
        self.written = used  # when its latest write began
        # When the session was last in use. That is the start of its latest write, or the end if
        # that write has waited for messages.
        self.session_used = used
        # Stands for the channel's call in `turns.running`. It is a weak reference, so that the turn
        # ends even if an interrupt loses the channel.
        self.turn = weakref.ref(self, turns.running.discard)
        # A weak reference caches its hash. `discard` needs the hash after the channel is gone, when
        # it can no longer be computed.
        hash(self.turn)

    def end(self, deadline: float, wait: bool = True, others: SlotSessions | None = None) -> None:
        """Close the channel's session and its connection.

        `others` has the idle sessions of `enqueue_stream`, which are closed too. With `wait`, this
        waits for the node's answers until the deadline.

        A session that was unused for SESSION_IDLE_S or longer is left to expire by itself. So are
        all sessions if there is no connection.
        """
        link = self.link
        own_session = self.session
        link.leave_silent_node()  # disconnects if another call has found the node unresponsive
        with contextlib.suppress(RaftnetError):
            sessions = []
            if others and link.connection:
                sessions = others.closing(SESSION_IDLE_S)  # the recent ones, with a CLOSE submitted
            last_used_at = self.session_used
            if own_session.acknowledged and session_clock() - last_used_at < SESSION_IDLE_S:
                own_session.submit(commands.encode_close())
                sessions.insert(0, own_session)
            # Each `link.turn` sends and receives once.
            for session in sessions:
                if link.connection is not None:
                    link.turn(session, deadline, block=wait)
                while wait and session.unanswered and link.connection is not None:
                    link.turn(session, deadline)
        link.close()


class Pool:
    """The idle channels of one client to one cluster. Each new channel gets its own connection to
    the same cluster as `link`."""

    def __init__(self, link: Link, request_ids: itertools.count[int]):
        self._link = link
        self._request_ids = request_ids
        self._closed = False
        self._start_empty()

    def _start_empty(self) -> None:
        """Start without channels or sessions, at creation and again in a forked child."""
        self._free: deque[Channel] = deque()  # the most recently used is on the right
        self.slot_sessions = SlotSessions()  # the idle sessions of `enqueue_stream`
        self._turns = Turns()
        self._process = this_process()  # set last, because other threads may be taking channels

    def take(self, writes: bool = False, deadline: float | None = None) -> Channel:
        """Return a channel for one call, creating one if none is idle.

        Only a call that `writes` may use the channel's session. A short call passes its `deadline`.
        If too many such calls are in flight, it waits for its turn (turns.py), or raises
        NoAnswerError.
        """
        if self._process != this_process():
            self._start_empty()
        free = self._free
        turns = self._turns
        if deadline is not None and (turns.line or len(turns.running) >= turns.limit):
            return self._take_in_turn(writes, deadline)
        if len(free) > CHANNELS_KEPT:
            self._end_idle()
        try:
            channel = free.pop()
        except IndexError:
            channel = Channel(self._link.sibling(), self.new_session(), session_clock(), turns)
        # `unanswered_at` lists the nodes that calls in this process have found unresponsive.
        if unanswered_at:
            channel.link.leave_silent_node()  # disconnects if its own node is one of them
        if deadline is not None:
            turns.running.add(channel.turn)
        now = channel.used = session_clock()
        if writes:
            # If no command was sent for PAUSE_S, this process may meanwhile have been saved as an
            # image, and restored several times. The copies must not share a session
            # (core/replacement.py). A session that has never had an answer is replaced too.
            since_last_write_s = now - channel.written
            if since_last_write_s >= PAUSE_S or not channel.session.acknowledged:
                idle_s = now - channel.session_used  # shorter if that write has waited for messages
                channel.session = session_after(
                    channel.session, idle_s, self._link.nodes.shard, self._request_ids
                )
            channel.session_used = channel.written = now
        return channel

    def _take_in_turn(self, writes: bool, deadline: float) -> Channel:
        """Wait behind the earlier calls, and then return a channel as `take` does."""
        turns = self._turns
        # `extra_s` extends every deadline on a slow network. The wait may take only a share of the
        # remaining time, so that the request itself still has some.
        limit_s = deadline + self._link.timeouts.extra_s - clock()
        with turns.waiting(WAIT_SHARE * limit_s):
            channel = self.take(writes)
            turns.running.add(channel.turn)
        return channel

    def new_session(self) -> ClientSession:
        """Return an unused session."""
        return new_session(self._link.nodes.shard, self._request_ids)

    def end_turn(self, channel: Channel) -> None:
        """Let another call start, although this call keeps its channel for a long wait."""
        turns = self._turns
        turns.running.discard(channel.turn)
        if turns.line:
            turns.wake_first()

    def give_back(self, channel: Channel) -> None:
        """Put a channel back into the pool. All of its requests must be answered."""
        if channel.link.process != self._process:
            return  # it belongs to the parent process
        if channel.session.is_borrowed:  # the call has resumed another client's request
            channel.session = self.new_session()
        turns = self._turns
        turns.running.discard(channel.turn)
        self._free.append(channel)
        if turns.line:
            turns.wake_first()
        if self._closed:
            self.close(clock() + END_S)

    def discard(self, channel: Channel) -> None:
        """Close the connection of a call that has failed, and let the next waiting call start."""
        channel.link.close()
        self._turns.running.discard(channel.turn)
        self._turns.wake_first()

    def leave_sessions(self) -> None:
        """Give each idle channel a new session, and forget the old ones without closing them. The
        cluster then keeps their replies until they expire, so that a request can still be
        resumed."""
        self.slot_sessions.clear()  # also forget the idle sessions of `enqueue_stream`
        for _ in range(len(self._free)):
            with contextlib.suppress(IndexError):  # a call has taken it
                channel = self._free.popleft()
                channel.session = self.new_session()
                self._free.append(channel)

    def close(self, deadline: float) -> None:
        """Close the idle channels now, and each busy one when it is returned. The nodes' answers
        are awaited until the deadline."""
        self._closed = True
        while self._free:
            with contextlib.suppress(IndexError):  # another thread has just taken the last channel
                channel = self._free.pop()
                # The first connected channel also closes the idle sessions of `enqueue_stream`.
                channel.end(deadline, others=self.slot_sessions)

    def _end_idle(self) -> None:
        """Close the least recently used channel if it has been idle for CHANNEL_IDLE_S."""
        with contextlib.suppress(IndexError):
            channel = self._free.popleft()
            if session_clock() - channel.used > CHANNEL_IDLE_S:
                channel.end(clock() + END_S, wait=False)
            else:
                self._free.appendleft(channel)
