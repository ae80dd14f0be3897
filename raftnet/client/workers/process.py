"""WorkerProcess: the pool's handle on one process that calls the function.

The process is spawned, not forked: the pool has threads, and a fork would copy their locks.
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

_POLL_S = 1.0               # between checks that it runs: its children may hold its pipe open
_END_S = 3.0                # how long an idle process gets to exit by itself
_starting = threading.Lock()        # Process.start() is not thread-safe


class WorkerDiedError(RaftnetError):
    """The process has ended, at whatever point; the text says how."""


class WorkerKilledError(WorkerDiedError):
    """The process was killed by a signal, which may not be the function's fault."""


class WorkerProcess:
    """One worker process. Raises MalformedError if it cannot load the function, and
    WorkerDiedError. One thread uses it, but any thread may call `kill`."""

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
            raise WorkerDiedError(f"cannot start a worker process: {error.strerror}") from error
        self.pid: int = self._process.pid or 0
        self._has_begun = False
        ready = self._receive()
        self._has_begun = True
        if ready.reason is not None:
            self.end()
            raise MalformedError(ready.reason)

    @property
    def is_running(self) -> bool:
        """Whether the process can take a message."""
        return self._process.is_alive()

    def call(self, message: LeasedMessage) -> Result:
        """Call the function with a message, and return the result."""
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
            # It may still be exiting by itself, and then its own status must be reported.
            connection.wait([self._process.sentinel], _POLL_S)
        self.kill()             # also its descendants, because nobody extends their lease
        self._process.join(_END_S)
        self._pipe.close()
        code = self._process.exitcode
        if code is None:
            return WorkerDiedError("the worker process did not exit")
        if code >= 0:
            return WorkerDiedError(f"the worker process exited with status {code}")
        name = f"signal {-code}"
        with contextlib.suppress(ValueError):
            name = signal.Signals(-code).name
        return WorkerKilledError(f"the worker process was killed by {name}")

    def kill(self) -> None:
        """Kill the process and its descendants."""
        if not _is_unreaped(self.pid):
            return              # the pid may belong to another process by now
        try:
            os.killpg(self.pid, signal.SIGKILL)
        except (AttributeError, OSError):       # Windows; or it has no session of its own yet
            self._process.kill()

    def end(self) -> None:
        """Let the process exit, and kill it if it does not."""
        self._pipe.close()
        self._process.join(_END_S)
        if self.is_running:
            self.kill()
            self._process.join(_END_S)


def _is_unreaped(pid: int) -> bool:
    """Return whether the pid still belongs to our child, dead or alive."""
    if not hasattr(os, "waitid"):
        return True
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
