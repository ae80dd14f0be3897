"""WorkerThread: the pool's thread for one worker process.

Rules: the thread leases and extends like a Consumer, passes one message at a time to its process,
and settles each according to the result. A process that dies is replaced, and its message is
retried after the queue's back-off, like a failed one. At shutdown, messages that were not started
or were cut off are given back at once.
"""

import signal
import threading
import time
from collections.abc import Callable
from typing import Any

from raftnet.client.blocking.stopping import Stop
from raftnet.client.calls import leases
from raftnet.client.calls.steps import Operation
from raftnet.client.consumer import Consumer
from raftnet.client.core.clocks import clock
from raftnet.client.core.logs import warn
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.workers.child import SIGNALS, Result
from raftnet.client.workers.process import (
    WorkerDiedError,
    WorkerKilledError,
    WorkerProcess,
)
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError
from raftnet.wire.queueresults import Outcome

Ending = Callable[[LeasedMessage], Operation[list[Outcome]]]
READY = "ready"
_PAUSE_S_MIN = 0.5          # back-off after a transient error; it doubles
_PAUSE_S_MAX = 30.0
_STARTS_MAX = 5             # attempts, if the first process is killed each time
_FINAL = (ErrorCode.UNAUTHENTICATED, ErrorCode.FORBIDDEN)       # these end the pool


class WorkerThread:
    """The thread that feeds one process. `start_process` creates a WorkerProcess, and `consumer` a
    Consumer from an Ending. `tell` is called with READY once the process runs, and when the thread
    ends, with the error that ended it or None."""

    def __init__(self, start_process: Callable[[], WorkerProcess],
                 consumer: Callable[[Ending], Consumer],
                 stop: Stop, tell: Callable[[BaseException | str | None], None]) -> None:
        self.thread = threading.Thread(target=self._run, name="raftnet minder", daemon=True)
        self.done = 0                       # messages processed successfully
        self.process: WorkerProcess | None = None
        self.cut_off = ""                   # the reason, if the pool kills the process
        self._start_process = start_process
        self._consumer = consumer(self._ending)
        self._stop = stop
        self._tell = tell
        self._result = Result(None)         # of the current message
        self._pause_s = _PAUSE_S_MIN

    def _run(self) -> None:
        if hasattr(signal, "pthread_sigmask"):
            # Processes inherit the mask, so Ctrl-C cannot reach them before they call setsid().
            signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
        error: BaseException | None = None
        try:
            self.process = self._first_process()
            self._tell(READY)
            self._work()
        except BaseException as found:  # noqa: BLE001  # the pool raises it
            error = found
        finally:
            if self.process is not None:
                self.process.end()
            self._tell(error)

    def _first_process(self) -> WorkerProcess:
        """Start the first process, retrying if it is killed. Any other failure ends the pool."""
        for _ in range(_STARTS_MAX - 1):
            try:
                return self._start_process()
            except WorkerKilledError as error:
                if self._stop.asked:
                    raise
                warn(f"{error} during startup; retrying")
        return self._start_process()

    def _work(self) -> None:
        while not self._stop.asked:
            try:
                for message in self._consumer:
                    if self._stop.asked or not self._ensure_process():
                        break                   # the message is given back
                    self._call(message)
            except RaftnetError as error:       # too many leases, a full disk
                if isinstance(error, RefusedError) and error.code in _FINAL:
                    raise
                warn(f"{error}; retrying")
                self._pause()

    def _ensure_process(self) -> bool:
        """Replace the process if it has died. Returns False if the pool is stopped first."""
        while self.process is None or not self.process.is_running:
            try:
                self.process = self._start_process()
            except (WorkerDiedError, MalformedError) as error:
                warn(f"cannot restart a worker process: {error}; retrying")
                self._pause()
            if self._stop.asked:
                return False
        return True

    def _call(self, message: LeasedMessage) -> None:
        assert self.process is not None, "there is one"
        try:
            self._result = self.process.call(message)
            self._pause_s = _PAUSE_S_MIN
        except WorkerDiedError as error:
            self.process, self._result = None, Result(self.cut_off or str(error))
        if self._result.settled:
            message.note_end()
        if self._result.reason is None:
            self.done += 1
            return
        trace = f"\n{self._result.trace.rstrip()}" if self._result.trace else ""
        warn(f"message {message.id} failed (delivery {message.deliveries}): "
             f"{self._result.reason}{trace}")

    def _ending(self, message: LeasedMessage) -> Any:
        """Return the operation that settles the current message."""
        reason = self._result.reason
        if reason is None:
            return leases.ack(message)
        return leases.nack(message, 0.0 if self.cut_off else None, reason)

    def _pause(self) -> None:
        end = clock() + self._pause_s
        self._pause_s = min(2 * self._pause_s, _PAUSE_S_MAX)
        while not self._stop.asked and clock() < end:
            time.sleep(_PAUSE_S_MIN / 10)
