"""Reporter: stores the progress that jobs report, in the keys `QUEUE/progress/ID`.

Each queue with reports has a thread that writes the newest value of each job once a second. A value
may be written after its attempt has ended. So it is stored with the attempt's delivery number, and
never replaces the value of a later attempt.

A job's last attempt may not report at all, and then deletes nothing. So a value expires after the
job's keep time, and the thread writes it again for as long as its run lasts. Only the value of a
waiting workflow is kept longer, and the workflow's acknowledgement replaces or deletes it.
"""

import contextlib
import enum
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.blocking.threads import NoThreadError, start_thread
from raftnet.client.calls.retrying import may_heal
from raftnet.client.core.process import halt_if_forked, this_process
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.storedsteps import KEPT_S, WAITING_REPORT_END
from raftnet.errors import RaftnetError, StateRefusedError
from raftnet.wire.commands import Status
from raftnet.wire.reservedkeys import JobKeys

BYTES_MAX = 1024  # of the JSON of one value
THREAD = "raftnet progress"  # the name of the writing threads
_INTERVAL_S = 1.0
_BATCH_SIZE = 500  # reports in one transaction
_RUNNING_TTL_MIN_S = 10.0  # for a job with a shorter keep time, or none
_RENEWALS = 3  # of a running job's value within its time to live


class Phase(enum.Enum):
    """The state of the run that has reported."""

    RUNNING = enum.auto()
    WAITING = enum.auto()  # the run has stored its steps, and suspended the job
    ENDED = enum.auto()


class Report(NamedTuple):
    """The progress of one job."""

    message: LeasedMessage
    data: bytes  # the value, as JSON
    phase: Phase = Phase.RUNNING
    is_child: bool = False  # of a gather: its parent deletes its result, so it has no keep time

    @property
    def keys(self) -> JobKeys:
        return JobKeys(self.message.queue, self.message.id)

    @property
    def ttl_s(self) -> float:
        """How long the value is kept, or 0 if it must be deleted."""
        if self.phase is Phase.WAITING:
            return KEPT_S
        keep_s = 0.0
        if not self.is_child:
            keep_s = (self.message._keep_ms or 0) / 1000
        if self.phase is Phase.RUNNING:
            return max(keep_s, _RUNNING_TTL_MIN_S)
        return keep_s

    def operation(self) -> dict[str, Any]:
        """Return the operation of a transaction that stores this report."""
        if not self.ttl_s:
            return {"delete": self.keys.progress}
        end = WAITING_REPORT_END if self.phase is Phase.WAITING else b"}"
        value = b'{"delivery": %d, "value": %b%b' % (self.message.delivery, self.data, end)
        return {"put": self.keys.progress, "value": value, "ttl": self.ttl_s}


def write(reports: list[Report]) -> None:
    """Store reports that all belong to one queue. Raises RaftnetError."""
    client = reports[0].message.client
    stored_items = client.execute([{"get": report.keys.progress} for report in reports])

    operations = []
    for report, stored in zip(reports, stored_items, strict=True):
        # A stored value that is not a valid report is overwritten.
        with contextlib.suppress(RaftnetError, LookupError, TypeError):
            if stored and stored.json()["delivery"] > report.message.delivery:
                continue  # a later attempt has already reported
        if report.phase is Phase.WAITING:
            _write_unless_finished(report)
        else:
            operations.append(report.operation())
    if operations:
        client.execute(operations)


def _write_unless_finished(report: Report) -> None:
    """Store a waiting workflow's report, unless it has succeeded since, and so has no steps."""
    has_steps = {"kv": report.keys.steps, "present": True}
    try:
        report.message.client.execute([report.operation()], when=[has_steps])
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise


class _Scheduled(NamedTuple):
    """A report, and the time on the monotonic clock from which it is written."""

    report: Report
    due_at: float


class Reporter:
    """Collects the reports of a process, and writes them in the background."""

    def __init__(self, warn_once: Callable[[str], None]) -> None:
        self._warn_once = warn_once
        self._reset()

    def _reset(self) -> None:
        """Start without any reports or threads, at creation and again in a forked child."""
        self._lock = threading.Lock()
        # The newest reports that must be written or renewed, by queue and message id. A queue has
        # an entry for as long as its thread runs.
        self._scheduled: dict[str, dict[int, _Scheduled]] = {}
        self._process = this_process()  # set last: other threads read it without the lock

    def add(self, report: Report) -> None:
        """Schedule a report, or drop it if no thread can be started. Any thread may call this.

        A RUNNING report is renewed until one with another phase follows it."""
        if self._process != this_process():  # a forked child has none of the threads
            self._reset()
        queue = report.message.queue
        with self._lock, contextlib.suppress(NoThreadError):
            if queue not in self._scheduled:
                start_thread(
                    threading.Thread(
                        target=self._write_periodically, args=(queue,), name=THREAD, daemon=False
                    )
                )
            self._scheduled.setdefault(queue, {})[report.message.id] = _Scheduled(report, due_at=0)

    def _write_periodically(self, queue: str) -> None:
        """Write a queue's reports at intervals, until none is left to write or to renew."""
        process = this_process()
        while True:
            halt_if_forked(process)
            with self._lock:
                if not self._scheduled.get(queue):
                    self._scheduled.pop(queue, None)
                    return
                reports = self._take_due(queue)
            for start in range(0, len(reports), _BATCH_SIZE):
                self._write_batch(queue, reports[start : start + _BATCH_SIZE])
            time.sleep(_INTERVAL_S)

    def _take_due(self, queue: str) -> list[Report]:
        """Remove and return the reports that are due. Call it with the lock."""
        now = time.monotonic()
        scheduled = self._scheduled[queue]
        due_reports = [report for report, due_at in scheduled.values() if due_at <= now]
        for report in due_reports:
            del scheduled[report.message.id]
        if not threading.main_thread().is_alive():  # renew nothing, so that the process can exit
            scheduled.clear()
        return due_reports

    def _write_batch(self, queue: str, reports: list[Report]) -> None:
        """Write reports, and schedule their renewal, or a retry for those of unfinished jobs."""
        try:
            write(reports)
        except RaftnetError as error:
            self._warn_once(
                f"{queue}: cannot store a job's progress ({type(error).__name__}): "
                "check the cluster with `raftnet status`"
            )
            if may_heal(error):
                for report in reports:
                    if report.phase is not Phase.ENDED:
                        self._write_again(report, delay_s=0)
            return
        for report in reports:
            if report.phase is Phase.RUNNING:
                self._write_again(report, delay_s=report.ttl_s / _RENEWALS)

    def _write_again(self, report: Report, delay_s: float) -> None:
        """Schedule a report again, unless its job has a newer one, or the process is exiting."""
        message = report.message
        if threading.main_thread().is_alive() and not message.lost:
            again = _Scheduled(report, time.monotonic() + delay_s)
            with self._lock:
                self._scheduled[message.queue].setdefault(message.id, again)
