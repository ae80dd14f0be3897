"""A check, about once a second, of each connection that others have opened.

It ends those whose machine has vanished, that began a frame and do not go on, or that take nothing
of what waits for them. Where clients hold too much memory together, it ends the worst at once:
those that hold the most, for the longest time without a byte that moves. It knows which clients are
idle, so that others can have their places. Rules: with thousands of connections a turn looks at
some of them only, and ends few; the next turn goes on.
"""

import heapq
from collections.abc import Callable, Collection

from raftnet.config import MIB, NetConfig
from raftnet.errors import ErrorCode
from raftnet.server.buffers import Buffers
from raftnet.server.connection import Connection
from raftnet.server.sockets import bytes_under_way, unacknowledged_ms, unanswered_ms

_SCAN_MS = 1_000            # from one look at all to the next; a node's turns are no further apart
_CHECKS_A_TURN = 1_000
ENDS_A_TURN = 50            # each has to be taken out of all that the node knows of it
_STALLED_MS = 2_000         # a connection that holds memory and stalls this long may be closed
_RANKED = 500               # of those that hold the most


class IdleCheck:
    """`connections`: those that are open; `buffers`: what they hold. `refuse(connection, code,
    text)` ends one with an ERROR."""

    def __init__(self, config: NetConfig, connections: Collection[Connection],
                 buffers: Buffers[Connection],
                 refuse: Callable[[Connection, ErrorCode, str], None]):
        self._config = config
        self._connections = connections
        self._buffers = buffers
        self._refuse = refuse
        self.election_timeout_ms = 0            # nodes bear silence as long as elections are long
        self._scan_ms = 0                       # when the next look begins
        self._unchecked: list[Connection] = []     # in this one
        self._idle: list[Connection] = []       # as the looks found them, perhaps not any more

    @property
    def is_busy(self) -> bool:
        """Whether the next turn has something to do."""
        return bool(self._unchecked) or self._buffers.is_over

    def tick(self, now_ms: int) -> None:
        """Look at some connections, if it is time; make room, if that is needed."""
        if self._buffers.is_over or self._buffers.wanted:
            self._make_room(now_ms)
        if not self._unchecked:
            if now_ms < self._scan_ms:
                return
            self._scan_ms = now_ms + _SCAN_MS
            self._unchecked = list(self._connections)
            self._idle = []
        ended = 0
        for _ in range(min(_CHECKS_A_TURN, len(self._unchecked))):
            connection = self._unchecked.pop()
            if not connection.closed:
                self._check(connection, now_ms)
                ended += connection.closed
            if ended == ENDS_A_TURN:
                break

    def _check(self, connection: Connection, now_ms: int) -> None:
        if self._has_vanished(connection):
            # What waits for it must go to others.
            connection.close("its machine is silent: switched off, or cut off")
        elif not connection.identity:           # peers find out by themselves
            config, stalled_ms = self._config, self._stalled_ms(connection, now_ms)
            if connection.reader.held and not connection.is_paused:
                if stalled_ms >= config.unfinished_frame_ms:
                    self._refuse(connection, ErrorCode.BAD_FRAME, "the rest of a frame did not "
                                 f"come within {config.unfinished_frame_ms / 1000:g} s")
            elif connection.out_bytes:
                if stalled_ms >= config.untaken_ms:
                    connection.close(f"it took nothing for {config.untaken_ms / 1000:g} s, and "
                                     f"{connection.out_bytes} bytes waited for it")
            elif stalled_ms >= config.idle_ms and connection.is_free:
                self._idle.append(connection)

    def _stalled_ms(self, connection: Connection, now_ms: int) -> int:
        """For how long nothing has moved, as far as the looks have seen: of a frame that has begun,
        no byte came; of answers that wait, the other side took none; else neither."""
        reader = connection.reader
        received = reader.offset + reader.held
        if reader.held and not connection.is_paused:
            moved = ("in", received)
        elif connection.out_bytes:
            moved = ("out", connection.sent_bytes - bytes_under_way(connection.sock))
        else:
            moved = ("", received + connection.sent_bytes)
        if moved != connection.moved:
            connection.moved, connection.moved_ms = moved, now_ms
        return now_ms - connection.moved_ms

    def _has_vanished(self, connection: Connection) -> bool:
        """Whether its machine does not acknowledge what was sent to it, and says nothing else."""
        if connection.arrived_bytes == connection.sent_bytes:
            return False        # the kernel asks by itself
        silent_ms = unanswered_ms(connection.sock)
        if silent_ms is None:
            connection.arrived_bytes = connection.sent_bytes
            return False
        limit_ms = self._config.vanished_ms
        if connection.identity:
            limit_ms = max(limit_ms, unacknowledged_ms(self.election_timeout_ms))
        return silent_ms >= limit_ms

    def _make_room(self, now_ms: int) -> None:
        """End the worst: while too much is held, whoever it is; where frames only found no room,
        those that stand still."""
        buffers = self._buffers
        for pool in (buffers.frames, buffers.answers):
            sizes = pool.sizes
            stalled_ms = {connection: self._stalled_ms(connection, now_ms)
                          for connection in heapq.nlargest(_RANKED, sizes, key=sizes.__getitem__)}
            worst = sorted(stalled_ms, key=lambda one: -sizes[one] * (_SCAN_MS + stalled_ms[one]))
            for connection in worst[:ENDS_A_TURN]:
                if pool.is_over or (pool is buffers.frames and stalled_ms[connection] >= _STALLED_MS
                                    and not buffers.has_room(buffers.wanted)):
                    self._refuse(connection, ErrorCode.BUSY, f"{sizes[connection] / MIB:.1f} MiB "
                                 "are held for it, and others need the room (buffer_bytes_max): "
                                 "connect again, take answers as they come, and send frames in one "
                                 "go")
        buffers.wanted = 0

    def end_idle(self, now_ms: int) -> bool:
        """End a client that has nothing under way and was silent for long; False: there is none."""
        while self._idle:
            connection = self._idle.pop()
            if (not connection.closed and connection.is_free
                    and self._stalled_ms(connection, now_ms) >= self._config.idle_ms):
                connection.close("it was idle, and another client needs its place")
                return True
        return False
