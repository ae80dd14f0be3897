"""Whether an answer (an HTTP response) that was written has reached the client's machine.

A successful write only means that our own kernel has the bytes. The answer has arrived when the
client's TCP has acknowledged all of them. No event reports that, so the socket is checked whenever
the client sends something or closes, and at growing intervals in between. TCP may delay its
acknowledgement by up to 200 ms, but the client's next request or FIN carries it at once.

Windows does not report the number of unacknowledged bytes, so that count is None there. The answer
then counts as arrived when the client sends another request or closes cleanly. It also does if the
connection is still open at the time limit, because TCP would have dropped a dead peer by then.
"""

import asyncio
import contextlib
import socket
import sys

from raftnet.web.http.room import Room

_SO_NWRITE = 0x1024  # macOS; the socket module lacks the name
_FIRST_CHECK_S = 0.002
_CHECK_S_MAX = 0.25  # the interval between checks doubles up to this
_RESET_S = 0.1  # if a FIN crossed the answer, a reset follows within a round trip


def unacknowledged_bytes(sock: socket.socket) -> int | None:
    """Return how many written bytes the peer has not acknowledged, or None if that is unknown."""
    with contextlib.suppress(ImportError, OSError):
        if sys.platform == "darwin":
            return sock.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)
        import fcntl  # Windows lacks both
        import termios

        c_int = fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4))
        return int.from_bytes(c_int, sys.byteorder)
    return None


class Arrival:
    """The wait for one answer that was completely written to the socket.

    The future `result` becomes True once the answer has arrived. It becomes False if the connection
    fails, or makes no progress for `unread_s`. `room` is the state that all connections of the
    server share, including its limits and its clock for timeouts.
    """

    def __init__(self, transport: asyncio.Transport, room: Room) -> None:
        self._loop = asyncio.get_running_loop()
        self.result: asyncio.Future[bool] = self._loop.create_future()
        self._transport = transport
        self._sock: socket.socket = transport.get_extra_info("socket")
        self._room = room
        self._unacknowledged: int | None = None  # bytes, at the last check; None if unknown
        self._deadline = room.now + room.limits.unread_s
        self._written_at = self._loop.time()  # exact, whereas `room.now` advances only in steps
        self._client_has_sent_more = self._client_has_closed = False
        self._timer = self._loop.call_later(_FIRST_CHECK_S, self._poll, _FIRST_CHECK_S)

    @property
    def needs_client(self) -> bool:
        """Whether the wait continues without a count of unacknowledged bytes, so that the client
        must confirm the arrival by sending another request or by closing."""
        return self._unacknowledged is None and not self.result.done()

    def update(self, has_sent_more: bool, has_closed: bool) -> None:
        """Note what the client has done since its request, and check the socket."""
        self._client_has_sent_more = has_sent_more
        self._client_has_closed = has_closed
        self._check()

    def connection_lost(self) -> None:
        """Set the result, because the socket is about to be closed.

        The answer may still have arrived: some clients and proxies read it all, and then close with
        a reset. But only on Linux is the count of unacknowledged bytes still valid after a reset.
        On other systems, the answer counts as lost.
        """
        if not self.result.done():
            self._finish(sys.platform == "linux" and unacknowledged_bytes(self._sock) == 0)

    def _poll(self, waited_s: float) -> None:
        """Check the socket, and schedule the next check after twice the last interval."""
        self._check()
        if not self.result.done():
            wait_s = min(2 * waited_s, _CHECK_S_MAX)
            self._timer = self._loop.call_later(wait_s, self._poll, wait_s)

    def _check(self) -> None:
        """Set the result if the answer has arrived, or the socket has failed or timed out."""
        if self.result.done() or self._transport.is_closing():
            return
        unacknowledged = unacknowledged_bytes(self._sock)
        # After a reset, macOS reports 0 unacknowledged bytes, which looks like success. So check
        # for an error after reading the count, and before trusting it.
        if self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._finish(arrived=False)
        elif unacknowledged == 0 or (unacknowledged is None and self._seems_read()):
            self._finish(arrived=True)
        elif unacknowledged != self._unacknowledged:  # progress restarts the time limit
            self._unacknowledged = unacknowledged
            self._deadline = self._room.now + self._room.limits.unread_s
        elif self._room.now >= self._deadline:
            # If the system reports no count, a connection that is still open counts as success.
            self._finish(arrived=unacknowledged is None)

    def _seems_read(self) -> bool:
        """Return whether the client has sent another request, or has closed without a reset.

        A client that closed before the answer came responds with a reset. So a close counts only
        once _RESET_S has passed since the write, which is enough time for that reset to arrive.
        """
        return self._client_has_sent_more or (
            self._client_has_closed and self._loop.time() >= self._written_at + _RESET_S
        )

    def _finish(self, arrived: bool) -> None:
        self.result.set_result(arrived)
        self._timer.cancel()
