"""WorkerProcess: a process that calls the function, as the pool has it.

It is started anew, not forked: the pool has threads, and a fork would copy their locks.
"""

import contextlib
import multiprocessing
import os
import signal
import threading
from multiprocessing import connection

from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.workers import child
from raftnet.client.workers.child import Result
from raftnet.errors import MalformedError, RaftnetError

_POLL_S = 1.0               # whether it lives: a child of its own may hold its pipe open
_END_S = 3.0                # for it to end by itself, when it has nothing to do any more
_starting = threading.Lock()        # what multiprocessing does there is for one thread


class WorkerDiedError(RaftnetError):
    """The process has ended, whatever it did just then; the text says how."""


class WorkerKilledError(WorkerDiedError):
    """By a signal: that need not be its program's fault."""


class WorkerProcess:
    """Raises MalformedError where the function cannot be had there, and WorkerDiedError. One
    thread; any other may call `kill`."""

    def __init__(self, packed: str | bytes, endpoint: Endpoint, timeout_s: float | None) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=child.main, name="raftnet worker",
                                        args=(theirs, packed, endpoint, timeout_s))
        try:
            with theirs, _starting:
                self._process.start()
        except OSError as error:
            self._pipe.close()
            raise WorkerDiedError(f"no process could be started: {error.strerror}") from error
        self.pid: int = self._process.pid or 0
        self._has_begun = False
        ready = self._receive()
        self._has_begun = True
        if ready.reason is not None:
            self.end()
            raise MalformedError(ready.reason)

    @property
    def is_running(self) -> bool:
        """Whether it can be given a message."""
        return self._process.is_alive()

    def call(self, message: LeasedMessage) -> Result:
        """The function, for that message."""
        try:
            self._pipe.send(message)
        except OSError:
            raise self._died() from None
        return self._receive()

    def _receive(self) -> Result:
        try:
            while not self._pipe.poll(_POLL_S):
                if not self.is_running and not self._pipe.poll():
                    raise self._died()
            return self._pipe.recv()
        except (EOFError, OSError):
            raise self._died() from None

    def _died(self) -> WorkerDiedError:
        if not self._has_begun:
            # It may still be ending by itself: then its own status is to be told.
            connection.wait([self._process.sentinel], _POLL_S)
        self.kill()             # and whatever it has started: nobody extends the lease of that
        self._process.join(_END_S)
        self._pipe.close()
        code = self._process.exitcode
        if code is None:
            return WorkerDiedError("the worker process does not end")
        if code >= 0:
            return WorkerDiedError(f"the worker process ended with status {code}")
        name = f"signal {-code}"
        with contextlib.suppress(ValueError):
            name = signal.Signals(-code).name
        return WorkerKilledError(f"the worker process was killed by {name}")

    def kill(self) -> None:
        """End it at once, with what it has started."""
        if not _is_unreaped(self.pid):
            return              # another process may have that number by now
        try:
            os.killpg(self.pid, signal.SIGKILL)
        except (AttributeError, OSError):       # Windows; or it has no session of its own yet
            self._process.kill()

    def end(self) -> None:
        """It has nothing to do any more."""
        self._pipe.close()
        self._process.join(_END_S)
        if self.is_running:
            self.kill()
            self._process.join(_END_S)


def _is_unreaped(pid: int) -> bool:
    """Whether this number still is that child's, be it dead or alive."""
    if not hasattr(os, "waitid"):
        return True
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
