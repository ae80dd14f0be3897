"""Reporter: stores the progress that jobs report, in the keys `QUEUE/progress/ID`.

Each queue with reports has a thread that writes the newest values once a second. A value may be
written after its run has ended, so it names its delivery, and does not replace that of a later run.
"""

import contextlib
import os
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.blocking.threads import NoThreadError, start_thread
from raftnet.client.calls.retrying import may_heal
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.storedsteps import KEPT_S
from raftnet.errors import RaftnetError
from raftnet.wire.reservedkeys import JobKeys

BYTES_MAX = 1024
THREAD = "raftnet progress"
_INTERVAL_S = 1.0
_BATCH = 500


class Report(NamedTuple):
    """A JSON value. With `is_final`, the job has ended, and it is kept as long as the result."""

    message: LeasedMessage
    data: bytes
    is_final: bool = False


def write(reports: list[Report]) -> None:
    """Store reports of one queue. Raises RaftnetError."""
    client = reports[0].message.client
    keys = [JobKeys(each.message.queue, each.message.id).progress for each in reports]
    operations: list[dict[str, Any]] = []
    for (message, data, is_final), key, item in zip(
            reports, keys, client.execute([{"get": key} for key in keys]), strict=True):
        with contextlib.suppress(RaftnetError, LookupError, TypeError):
            if item and item.json()["delivery"] > message.delivery:
                continue
        ttl_s = (message._keep_ms or 0) / 1000 if is_final else KEPT_S
        value = b'{"delivery": %d, "value": %b}' % (message.delivery, data)
        operations.append({"put": key, "value": value, "ttl": ttl_s} if ttl_s else {"delete": key})
    if operations:
        client.execute(operations)


class Reporter:
    """The unwritten reports of a process, by queue and id. Any thread may add one."""

    def __init__(self, warn_once: Callable[[str], None]) -> None:
        self._warn_once = warn_once
        self._reset()

    def _reset(self) -> None:
        self._pid, self._lock = os.getpid(), threading.Lock()
        self._queues: dict[str, dict[int, Report]] = {}

    def add(self, report: Report) -> None:
        if self._pid != os.getpid():        # a forked child has none of the threads
            self._reset()
        with self._lock, contextlib.suppress(NoThreadError):
            if (queue := report.message.queue) not in self._queues:
                start_thread(threading.Thread(target=self._run, args=(queue,), name=THREAD,
                                              daemon=False))
            self._queues.setdefault(queue, {})[report.message.id] = report

    def _run(self, queue: str) -> None:
        while True:
            with self._lock:
                if not (reports := list(self._queues.pop(queue, {}).values())):
                    return
                self._queues[queue] = {}
            try:
                for at in range(0, len(reports), _BATCH):
                    write(reports[at:at + _BATCH])
            except RaftnetError as error:
                self._warn_once(f"{queue}: cannot store a job's progress ({type(error).__name__}): "
                                "check the cluster with `raftnet status`")
                with self._lock:        # retry those of unfinished jobs, until the process exits
                    for each in reports if may_heal(error) else ():
                        if not each.is_final and threading.main_thread().is_alive():
                            self._queues[queue].setdefault(each.message.id, each)
            time.sleep(_INTERVAL_S)
