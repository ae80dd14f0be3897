"""Stop: interrupts waiting calls, from another thread or from a signal handler.

`ask` takes no lock, because a handler may interrupt the main thread on any line. A call that waits
for messages at a node also polls a wake-up socket, so it wakes at once. It then closes its session.
That ends the wait, and the node replies with any messages that it has just leased. Otherwise those
would be stuck until their lease ends (protocol.md, Waiting).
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
        self._sockets = socket.socketpair()
        self._wake_reader, self._wake_writer = self._sockets
        self._wake_writer.setblocking(False)

    def __del__(self) -> None:
        for sock in getattr(self, "_sockets", ()):  # missing if socketpair() failed
            sock.close()

    def ask(self) -> None:
        """End all current and future waits."""
        is_first = not self.asked
        self.asked = True
        if is_first and self._process == this_process():  # a child must not wake its parent
            with contextlib.suppress(OSError):
                self._wake_writer.send(b"\0")  # never read, so all waiters see it

    def turn(self, link: Link, session: ClientSession, deadline: float) -> bool:
        """Send and receive once on the connection `link`, for a command that waits at the node. A
        stop request interrupts the wait.

        After a stop request, this closes the session to end the wait at the node, and reads the
        answers. Returns whether it has closed the session.
        """
        if not self.asked:
            link.turn(session, deadline, block=False)  # connects if necessary
            if link.connection is None or not session.unanswered:
                return False
            with link.connection.woken_by(self._wake_reader):
                link.turn(session, deadline)
        if not self.asked or not session.unanswered:
            return False
        session.submit(commands.encode_close())
        link.finish(session, min(deadline, clock() + END_S))
        return True
