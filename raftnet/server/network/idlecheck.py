"""A check of each incoming connection, about once a second.

It closes a connection if the remote machine has vanished, a frame stays unfinished, or replies are
not read. If clients together hold too much memory, it closes the worst at once: those that hold the
most and have stalled longest. It also tracks idle clients, whose slots others may need.

A *scan* checks all connections once. With thousands of connections, one turn of the loop checks
only some and closes few, and the next turn continues the scan.

A connection with an `identity` is from a *peer*, another node. A connection is *free* if all its
requests are answered and sent. `reader.held` is the bytes that have arrived of an unfinished frame,
and `out_bytes` the bytes of replies that wait to be sent.
"""

import heapq
from collections.abc import Callable, Collection

from raftnet.config import MIB, NetConfig
from raftnet.errors import ErrorCode
from raftnet.server.network.buffers import Buffers
from raftnet.server.network.connection import Connection
from raftnet.server.network.sockets import (
    bytes_under_way,
    unacknowledged_ms,
    unanswered_ms,
)

_SCAN_INTERVAL_MS = 1_000  # between two scans; a node's turns are no further apart
_CHECKS_A_TURN = 1_000
ENDS_A_TURN = 50  # connections closed per turn; each removes all of the node's state for it
_STALLED_MS = 2_000  # a connection that holds memory and stalls this long may be closed
_RANKED = 500  # how many of the largest holders of memory are ranked


class IdleCheck:
    """The check of the open `connections`, whose memory is counted in `buffers`.
    `refuse(connection, code, text)` closes one with an ERROR."""

    def __init__(
        self,
        config: NetConfig,
        connections: Collection[Connection],
        buffers: Buffers[Connection],
        refuse: Callable[[Connection, ErrorCode, str], None],
    ):
        self._config = config
        self._connections = connections
        self._buffers = buffers
        self._refuse = refuse
        # The Listener sets this. With a long timeout, a silent peer counts as vanished later.
        self.election_timeout_ms = 0
        self._scan_ms = 0  # when the next scan begins
        # The current scan has yet to check these connections. The list is empty between scans.
        self._unchecked: list[Connection] = []
        # The latest scan found these clients idle. They may have become active since, so `end_idle`
        # checks each again before it closes one.
        self._idle: list[Connection] = []

    @property
    def is_busy(self) -> bool:
        """Whether the next turn has something to do."""
        return bool(self._unchecked) or self._buffers.is_over

    def tick(self, now_ms: int) -> None:
        """Check some connections if a scan is due, and free memory if necessary."""
        # Free memory if the buffers are over their limit, or if a frame has found no room.
        if self._buffers.is_over or self._buffers.wanted:
            self._make_room(now_ms)
        if not self._unchecked:  # no scan is running
            if now_ms < self._scan_ms:  # the time of the next scan
                return
            self._scan_ms = now_ms + _SCAN_INTERVAL_MS
            self._unchecked = list(self._connections)
            self._idle = []
        closed_count = 0
        for _ in range(min(_CHECKS_A_TURN, len(self._unchecked))):
            connection = self._unchecked.pop()
            if not connection.closed:
                self._check(connection, now_ms)
                if connection.closed:
                    closed_count += 1
            if closed_count == ENDS_A_TURN:  # the most that one turn may close
                break

    def _check(self, connection: Connection, now_ms: int) -> None:
        """Close a connection that has vanished or stalled, or remember a client that is idle."""
        if self._has_vanished(connection):
            # Close it, so that the messages that it waits for go to other clients.
            connection.close("the remote machine is unreachable")
            return
        if connection.identity:  # peers detect stalls themselves
            return

        config = self._config
        stalled_ms = self._stalled_ms(connection, now_ms)
        # An unfinished frame is not the client's fault if this node has paused reading from it.
        if connection.reader.held and not connection.is_paused:
            if stalled_ms >= config.unfinished_frame_ms:
                self._refuse(
                    connection,
                    ErrorCode.BAD_FRAME,
                    "the rest of the frame did not "
                    f"arrive within {config.unfinished_frame_ms / 1000:g} s",
                )
        elif connection.out_bytes:
            if stalled_ms >= config.untaken_ms:  # the time limit for unread replies
                connection.close(
                    f"the client read nothing for {config.untaken_ms / 1000:g} s "
                    f"while {connection.out_bytes} bytes were waiting"
                )
        elif stalled_ms >= config.idle_ms and connection.is_free:
            self._idle.append(connection)

    def _stalled_ms(self, connection: Connection, now_ms: int) -> int:
        """Record a connection's progress, and return how long the scans have seen none.

        While a frame is unfinished, only received bytes count as progress, unless this node has
        paused reading. Otherwise, while replies are waiting, only bytes that the other side has
        acknowledged count. In any other case, a byte in either direction counts.
        """
        reader = connection.reader
        received = reader.offset + reader.held  # all bytes received so far
        if reader.held and not connection.is_paused:
            progress = ("in", received)
        elif connection.out_bytes:
            progress = ("out", connection.sent_bytes - bytes_under_way(connection.sock))
        else:
            progress = ("", received + connection.sent_bytes)
        previous_progress = connection.moved
        if progress != previous_progress:
            connection.moved = progress
            connection.moved_ms = now_ms  # the time of the last progress
        return now_ms - connection.moved_ms

    def _has_vanished(self, connection: Connection) -> bool:
        """Return whether the remote machine neither acknowledges data nor sends anything."""
        if connection.arrived_bytes == connection.sent_bytes:
            # No data is in flight, and only then does TCP keepalive detect a vanished machine.
            return False
        silent_ms = unanswered_ms(connection.sock)
        if silent_ms is None:  # no data is known to be unacknowledged
            connection.arrived_bytes = connection.sent_bytes
            return False
        limit_ms = self._config.vanished_ms
        if connection.identity:  # a peer gets more time if the cluster's elections are slow
            peer_limit_ms = unacknowledged_ms(self.election_timeout_ms)
            limit_ms = max(limit_ms, peer_limit_ms)
        return silent_ms >= limit_ms

    def _make_room(self, now_ms: int) -> None:
        """Close the worst connections to free buffer memory.

        There are two pools of buffers, for incoming frames and for waiting replies. While a pool is
        over its limit, any connection may be closed. Otherwise stalled connections are closed until
        there is room for `buffers.wanted` bytes: the largest frame that `Buffers` has just refused.
        """
        buffers = self._buffers
        for pool in (buffers.frames, buffers.answers):
            sizes = pool.sizes
            stalled_ms = {
                connection: self._stalled_ms(connection, now_ms)
                for connection in heapq.nlargest(_RANKED, sizes, key=sizes.__getitem__)
            }
            # The worst connection has the largest product of its bytes and its stalled time. Adding
            # _SCAN_INTERVAL_MS keeps the bytes relevant for connections that have not stalled.
            worst_first = sorted(
                stalled_ms,
                key=lambda holder: -sizes[holder] * (_SCAN_INTERVAL_MS + stalled_ms[holder]),
            )
            for connection in worst_first[:ENDS_A_TURN]:
                blocks_a_frame = (
                    pool is buffers.frames
                    and stalled_ms[connection] >= _STALLED_MS
                    and not buffers.has_room(buffers.wanted)
                )
                if pool.is_over or blocks_a_frame:
                    self._refuse(
                        connection,
                        ErrorCode.BUSY,
                        "this connection uses "
                        f"{sizes[connection] / MIB:.1f} MiB of buffers that other clients "
                        "need (buffer_bytes_max): reconnect, read replies promptly, and "
                        "send each frame without pausing",
                    )
        buffers.wanted = 0

    def end_idle(self, now_ms: int) -> bool:
        """Close a long-idle client with no request in flight. Returns False if there is none."""
        while self._idle:
            connection = self._idle.pop()
            if (
                not connection.closed
                and connection.is_free
                and self._stalled_ms(connection, now_ms) >= self._config.idle_ms
            ):
                connection.close("it was idle, and another client needs its connection slot")
                return True
        return False
