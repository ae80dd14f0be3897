"""Reporter: stores the progress that jobs report, in the keys `QUEUE/progress/ID`.

Each queue with reports has a thread that writes the newest value of each job once a second. A value
may be written after its attempt has ended. So it is stored with the attempt's delivery number, and
never replaces the value of a later attempt.
"""

import contextlib
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.blocking.threads import NoThreadError, start_thread
from raftnet.client.calls.retrying import may_heal
from raftnet.client.core.process import halt_if_forked, this_process
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.storedsteps import KEPT_S
from raftnet.errors import RaftnetError
from raftnet.wire.reservedkeys import JobKeys

BYTES_MAX = 1024  # of the JSON of one value
THREAD = "raftnet progress"  # the name of the writing threads
_INTERVAL_S = 1.0
_BATCH_SIZE = 500  # reports in one transaction


class Report(NamedTuple):
    """The progress of one job."""

    message: LeasedMessage
    data: bytes  # the value, as JSON
    is_final: bool = False  # the job has ended, so keep the value only as long as its result


def write(reports: list[Report]) -> None:
    """Store reports that all belong to one queue. Raises RaftnetError.

    A final report expires with the job's result. If no result is kept, its key is deleted instead.
    """
    client = reports[0].message.client
    keys = [JobKeys(report.message.queue, report.message.id).progress for report in reports]
    stored_items = client.execute([{"get": key} for key in keys])

    operations: list[dict[str, Any]] = []
    for report, key, stored in zip(reports, keys, stored_items, strict=True):
        message = report.message
        # A stored value that is not a valid report is overwritten.
        with contextlib.suppress(RaftnetError, LookupError, TypeError):
            if stored and stored.json()["delivery"] > message.delivery:
                continue  # a later attempt has already reported
        if report.is_final:
            ttl_s = (message._keep_ms or 0) / 1000
        else:
            ttl_s = KEPT_S
        if ttl_s:
            value = b'{"delivery": %d, "value": %b}' % (message.delivery, report.data)
            operations.append({"put": key, "value": value, "ttl": ttl_s})
        else:
            operations.append({"delete": key})
    if operations:
        client.execute(operations)


class Reporter:
    """Collects the reports of a process, and writes them in the background."""

    def __init__(self, warn_once: Callable[[str], None]) -> None:
        self._warn_once = warn_once
        self._reset()

    def _reset(self) -> None:
        """Start without any reports or threads, at creation and again in a forked child."""
        self._lock = threading.Lock()
        # The newest unwritten reports, by queue and message id. A queue has an entry for as long
        # as its thread runs.
        self._unwritten: dict[str, dict[int, Report]] = {}
        self._process = this_process()  # set last: other threads read it without the lock

    def add(self, report: Report) -> None:
        """Schedule a report, or drop it if no thread can be started. Any thread may call this."""
        if self._process != this_process():  # a forked child has none of the threads
            self._reset()
        queue = report.message.queue
        with self._lock, contextlib.suppress(NoThreadError):
            if queue not in self._unwritten:
                start_thread(
                    threading.Thread(
                        target=self._write_periodically, args=(queue,), name=THREAD, daemon=False
                    )
                )
            self._unwritten.setdefault(queue, {})[report.message.id] = report

    def _write_periodically(self, queue: str) -> None:
        """Write a queue's reports at intervals, until an interval brings no new report."""
        process = this_process()
        while True:
            halt_if_forked(process)
            with self._lock:
                reports = list(self._unwritten.pop(queue, {}).values())
                if not reports:
                    return
                self._unwritten[queue] = {}  # tells `add` that this thread still runs
            try:
                for start in range(0, len(reports), _BATCH_SIZE):
                    write(reports[start : start + _BATCH_SIZE])
            except RaftnetError as error:
                self._warn_once(
                    f"{queue}: cannot store a job's progress ({type(error).__name__}): "
                    "check the cluster with `raftnet status`"
                )
                if may_heal(error):
                    self._retry_later(queue, reports)
            time.sleep(_INTERVAL_S)

    def _retry_later(self, queue: str, reports: list[Report]) -> None:
        """Put back the reports of unfinished jobs, unless they have newer reports by now.

        Nothing is put back once the main thread has ended, so that the process can exit.
        """
        with self._lock:
            for report in reports:
                if not report.is_final and threading.main_thread().is_alive():
                    self._unwritten[queue].setdefault(report.message.id, report)
