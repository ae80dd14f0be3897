"""Stop: ends waits from outside, from another thread or from a signal handler.

Rules: `ask` takes no lock and only does what is allowed anywhere in the main thread: a handler may
interrupt any line. Who waits at a node polls a socket beside its connection, and wakes at once.
Then it closes the session of the wait, which ends it: the node says what came of it, so that no
message is left with nobody until its lease ends (protocol.md, Waiting).
"""

import contextlib
import socket

from raftnet.client.blocking.link import Link
from raftnet.client.core import forks
from raftnet.client.core.clocks import clock
from raftnet.client.core.session import ClientSession
from raftnet.wire import commands

END_S = 2.0                 # for the answer of the node whose wait is ended; and for what it must
                            # still be told then


class Stop:
    """`asked`: somebody wants the end. Any number of threads may wait until then."""

    def __init__(self) -> None:
        self.asked = False
        self._forks = forks.count
        self._wakes, self._writes = self._sockets = socket.socketpair()
        self._writes.setblocking(False)

    def __del__(self) -> None:
        for sock in getattr(self, "_sockets", ()):      # none, where there were too many
            sock.close()

    def ask(self) -> None:
        """From now on nobody waits."""
        first, self.asked = not self.asked, True
        if first and self._forks == forks.count:       # else it would wake the parent
            with contextlib.suppress(OSError):
                self._writes.send(b"\0")                    # and stays there, for all to see

    def turn(self, link: Link, session: ClientSession, deadline: float) -> bool:
        """A turn of a wait, or its end where that is asked; gives whether the session was closed
        for that."""
        if not self.asked:
            link.turn(session, deadline, block=False)       # so that there is a connection
            if link.connection is None or not session.unanswered:
                return False
            with link.connection.woken_by(self._wakes):
                link.turn(session, deadline)
        if not self.asked or not session.unanswered:
            return False
        session.submit(commands.encode_close())
        link.finish(session, min(deadline, clock() + END_S))
        return True
