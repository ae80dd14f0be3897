"""Room: what all connections of a server share, and how much of it each may have.

Rules: where a limit is reached, whoever uses its place the least gives way. An idle connection is
closed for a new one, and of the answers that nobody reads the one goes first of which nothing was
read for longest. Only where that gives no room is somebody refused.
"""

import asyncio
import time
from typing import Protocol

from raftnet.web.http.answers import Heads
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem

RETRY = {"Retry-After": "1"}


class Connected(Protocol):
    """A connection."""

    since: float  # it has no request

    def look(self) -> None:
        """End what takes too long."""

    def stop(self, harshly: bool) -> None:
        """End, as the server does."""

    def give_way(self) -> None:
        """End at once."""


class Unread(Protocol):
    """The answers of a connection."""

    unread: int  # bytes that have not left
    since: float  # when some did

    def give_way(self) -> None:
        """End at once."""


class Room:
    """`now` is a clock that goes on with each `look`, and stands still while the process does: what
    came meanwhile is not too late."""

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.heads = Heads()
        self.buffer = memoryview(bytearray(limits.read_bytes_max))
        self.now = 0.0
        self._looked = time.monotonic()
        self.is_stopping = False
        self.empty = asyncio.Event()
        self.empty.set()
        self.connections: set[Connected] = set()
        self.idle: dict[Connected, None] = {}  # the one that is so for longest first
        self._stuck: dict[Unread, None] = {}  # the same of those that read no answer
        self._body_bytes = 0  # of requests that are under way
        self._unread_bytes = 0
        self.look()

    def look(self) -> None:
        """The time has passed."""
        looked = time.monotonic()
        self.now += min(looked - self._looked, 2 * self.limits.look_s)
        self._looked = looked
        self.heads.set_time(time.time())

    # --- places

    def enter(self, client: Connected) -> None:
        """One more connection. Raises Problem where there is no place for it."""
        full = len(self.connections) >= self.limits.connections_max and not self._make_place()
        self.connections.add(client)
        self.empty.clear()
        if full:
            raise Problem(
                503,
                f"all {self.limits.connections_max} connection slots are busy: "
                "retry later, or raise the open-file limit of the web process (ulimit "
                "-n)",
                RETRY,
            )

    @property
    def is_crowded(self) -> bool:
        """Whether not even those can stay that are refused."""
        return (
            len(self.connections)
            > self.limits.connections_max + self.limits.refused_connections_max
        )

    def leave(self, client: Connected) -> None:
        """It has ended."""
        self.connections.discard(client)
        self.idle.pop(client, None)
        if not self.connections:
            self.empty.set()

    def _make_place(self) -> bool:
        longest = next(iter(self.idle), None)
        if longest is None or self.now - longest.since < self.limits.gives_way_s:
            return False
        self.connections.discard(longest)
        del self.idle[longest]
        longest.give_way()
        return True

    # --- memory

    def hold(self, count: int) -> int:
        """So many bytes more of a body; the same number. Raises Problem where that is too much."""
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
        """So many bytes are not held any more."""
        self._body_bytes -= count

    def note_unread(self, client: Unread, count: int) -> None:
        """So much of its answer has not left."""
        if count == client.unread:
            return
        self._unread_bytes += count - client.unread
        client.unread, client.since = count, self.now
        self._stuck.pop(client, None)
        if count:
            self._stuck[client] = None
        while self._unread_bytes > self.limits.unread_bytes_max:
            longest = next(iter(self._stuck))
            self.note_unread(longest, 0)
            longest.give_way()
