"""Stop: interrupts waiting calls, from another thread or from a signal handler.

Rules: `ask` takes no lock, because a handler may interrupt the main thread on any line. A call that
waits at a node also polls a wake-up socket, so it wakes at once. It then closes its session, which
ends the wait and makes the node report the outcome. So no message stays leased to nobody until its
lease ends (protocol.md, Waiting).
"""

import contextlib
import socket

from raftnet.client.blocking.link import Link
from raftnet.client.core.clocks import clock
from raftnet.client.core.process import this_process
from raftnet.client.core.session import ClientSession
from raftnet.wire import commands

END_S = 2.0  # the time limit for ending a wait, and for each final request


class Stop:
    """A stop request that any number of threads can wait for. `asked` is true once it is made."""

    def __init__(self) -> None:
        self.asked = False
        self._process = this_process()
        self._wakes, self._writes = self._sockets = socket.socketpair()
        self._writes.setblocking(False)

    def __del__(self) -> None:
        for sock in getattr(self, "_sockets", ()):  # missing if socketpair() failed
            sock.close()

    def ask(self) -> None:
        """End all current and future waits."""
        first, self.asked = not self.asked, True
        if first and self._process == this_process():  # a child must not wake its parent
            with contextlib.suppress(OSError):
                self._writes.send(b"\0")  # never read, so all waiters see it

    def turn(self, link: Link, session: ClientSession, deadline: float) -> bool:
        """Run one turn of a wait, or end the wait if a stop was requested. Returns whether the
        session was closed to end it."""
        if not self.asked:
            link.turn(session, deadline, block=False)  # connects if necessary
            if link.connection is None or not session.unanswered:
                return False
            with link.connection.woken_by(self._wakes):
                link.turn(session, deadline)
        if not self.asked or not session.unanswered:
            return False
        session.submit(commands.encode_close())
        link.finish(session, min(deadline, clock() + END_S))
        return True
