"""Room: the connection slots, memory and clock that all connections of a server share.

When a limit is reached, the least active connection *gives way*, which means that it is aborted.
The connection that has been idle longest gives way to a new one. If unread responses take too much
memory, the connection whose client has read nothing for the longest time gives way. A client is
refused only if that makes no room.
"""

import asyncio
import time
from typing import Protocol

from raftnet.web.http.answers import Heads
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem

RETRY = {"Retry-After": "1"}


class Connected(Protocol):
    """A connection, as the Room and the server see it."""

    since: float  # when the connection last became idle

    def look(self) -> None:
        """End the connection if a time limit has passed."""

    def stop(self, harshly: bool) -> None:
        """Wind the connection down, because the server is stopping."""

    def give_way(self) -> None:
        """Abort the connection at once."""


class Unread(Protocol):
    """The sending side of a connection, whose client may be slow to read."""

    unread: int  # the bytes in the write buffer
    since: float  # when `unread` last changed

    def give_way(self) -> None:
        """Abort the connection at once."""


class Room:
    """The state that all connections of a server share.

    `now` is the clock for all time limits. It advances with each periodic call of `look`. It stands
    still while the process is suspended, so that input which arrived meanwhile is not late.

    `idle` and `_slow_readers` are dicts that serve as ordered sets of connections. In each, the
    connection that has been inactive longest comes first.
    """

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.heads = Heads()  # formats the status line and headers of responses
        # All connections read into this one buffer, and copy their bytes out of it at once.
        self.buffer = memoryview(bytearray(limits.read_bytes_max))
        self.now = 0.0
        self._last_tick = time.monotonic()  # the real time of the last call of `look`
        self.is_stopping = False  # the server sets this when its shutdown begins
        self.empty = asyncio.Event()  # set while there is no connection
        self.empty.set()
        self.connections: set[Connected] = set()
        self.idle: dict[Connected, None] = {}
        self._slow_readers: dict[Unread, None] = {}
        self._body_bytes = 0  # of all requests in flight whose body exceeds `small_body_bytes`
        self._unread_bytes = 0  # the bytes in the write buffers of all connections
        self.look()  # the clock's first tick, which also sets the Date header

    def look(self) -> None:
        """Advance the clock `now` by one tick. The server calls this every `look_s` seconds.

        A much longer gap means that the process was suspended, so at most twice `look_s` is added.
        """
        real_now = time.monotonic()
        self.now += min(real_now - self._last_tick, 2 * self.limits.look_s)
        self._last_tick = real_now
        self.heads.set_time(time.time())  # for the Date header of the next responses

    # --- connection slots

    def enter(self, client: Connected) -> None:
        """Register a new connection. If the server is full, try to close an idle one to make room.

        If that fails, raise Problem. The connection is registered even then, because it stays open
        to send that error.
        """
        is_full = len(self.connections) >= self.limits.connections_max and not self._evict_idle()
        self.connections.add(client)
        self.empty.clear()
        if is_full:
            raise Problem(
                503,
                f"all {self.limits.connections_max} connection slots are busy: "
                "retry later, or raise the open-file limit of the web process (ulimit "
                "-n)",
                RETRY,
            )

    @property
    def is_crowded(self) -> bool:
        """Whether even the extra connections that stay open to send "server full" errors are used
        up. A new connection is then aborted without a response."""
        return (
            len(self.connections)
            > self.limits.connections_max + self.limits.refused_connections_max
        )

    def leave(self, client: Connected) -> None:
        """Unregister a connection that has ended."""
        self.connections.discard(client)
        self.idle.pop(client, None)
        if not self.connections:
            self.empty.set()

    def _evict_idle(self) -> bool:
        """Abort the connection that has been idle longest, if it has been idle for `gives_way_s`.
        Return whether that freed a slot."""
        longest_idle = next(iter(self.idle), None)
        if longest_idle is None or self.now - longest_idle.since < self.limits.gives_way_s:
            return False
        self.connections.discard(longest_idle)
        del self.idle[longest_idle]
        longest_idle.give_way()
        return True

    # --- memory

    def hold(self, count: int) -> int:
        """Reserve `count` more bytes for a request's body, and return `count`. Raises Problem if
        that would exceed the limit."""
        if self._body_bytes + count > self.limits.bodies_bytes_max:
            raise Problem(
                503,
                f"the memory for request bodies is nearly full ({self._body_bytes} "
                "bytes in use): retry later",
                RETRY,
            )
        self._body_bytes += count
        return count

    def let_go(self, count: int) -> None:
        """Release `count` bytes that `hold` has reserved."""
        self._body_bytes -= count

    def note_unread(self, client: Unread, count: int) -> None:
        """Record that `count` bytes wait in a connection's write buffer. While all such bytes
        together exceed their limit, abort the connection that has made no progress for longest."""
        if count == client.unread:
            return
        self._unread_bytes += count - client.unread
        client.unread = count
        client.since = self.now
        self._slow_readers.pop(client, None)  # so that it is added again at the end
        if count:
            self._slow_readers[client] = None
        while self._unread_bytes > self.limits.unread_bytes_max:
            slowest = next(iter(self._slow_readers))
            self.note_unread(slowest, 0)
            slowest.give_way()
