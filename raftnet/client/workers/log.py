"""PoolLog: the log of a worker pool, which goes to the logger "raftnet".

Rules: a separate thread calls the handlers, so that an unread pipe cannot delay lease extensions.
Lines that find no room are dropped and counted. The record of a job has the attribute `job`, a dict
of its fields. A traceback follows the first line of the message.
"""

import contextlib
import logging
import queue
import threading
from typing import Any

from raftnet.client.blocking.stopping import END_S
from raftnet.client.core.logs import NAME
from raftnet.client.workers.process import Job
from raftnet.wire.queueresults import Outcome

_WAITING_MAX = 10_000


class PoolLog:
    """The log of one run of a pool. One thread at a time writes to it."""

    def __init__(self) -> None:
        self._logger = logging.getLogger(NAME)
        self._records: queue.SimpleQueue[logging.LogRecord | None] = queue.SimpleQueue()
        self._dropped = 0
        self._thread = threading.Thread(target=self._handle, name="raftnet log", daemon=True)
        self._thread.start()

    def tell(self, text: str) -> None:
        """Log normal progress."""
        self._add(logging.INFO, text)

    def warn(self, text: str) -> None:
        """Log a problem that does not end the pool."""
        self._add(logging.WARNING, text)

    def job(self, job: Job, delay_s: float | None) -> None:
        """Log the end of a job. `delay_s` is the time until its retry, if that is known."""
        assert job.ending is not None, "the job has ended"
        message, (verb, _, reason) = job.message, job.ending
        outcome = text = _outcome(job)
        if outcome == "done" and not (job.result or job.trace
                                      or self._logger.isEnabledFor(logging.INFO)):
            return
        if job.result is not None and job.result.failed and outcome == "done":
            outcome = text = "failed"
            reason = job.result.data.decode("utf-8", "replace")
        fields: dict[str, Any] = {
            "queue": message.queue, "id": message.id, "attempt": message.deliveries,
            "duration_s": round(job.duration_s, 3), "outcome": outcome}
        if outcome == "retry":
            fields["retry_in_s"] = delay_s
            text = "retry later" if delay_s is None else f"retry in {delay_s:.10g} s"
            text += " (attempt not counted)" if verb == "release" else ""
        if reason:
            fields["reason"] = reason
            text += ": " + " ".join(reason.split())
        is_expected = outcome == "done" or outcome == "retry" and job.is_requested
        self._add(logging.INFO if is_expected and not job.trace else logging.WARNING,
                  f"{message.queue}: message {message.id}, attempt {message.deliveries}, "
                  f"{job.duration_s:.3f} s: {text}", job.trace.rstrip(), fields)

    def close(self) -> None:
        """Wait for the remaining lines to be written, but not for long."""
        self._note_dropped()
        self._records.put(None)
        self._thread.join(END_S)

    def _add(self, level: int, text: str, trace: str = "",
             job: dict[str, Any] | None = None) -> None:
        if not self._logger.isEnabledFor(level):
            return
        if self._records.qsize() >= _WAITING_MAX:
            self._dropped += 1
            return
        self._note_dropped()
        self._records.put(self._logger.makeRecord(
            NAME, level, __file__, 0, "%s\n%s" if trace else "%s%s", (text, trace), None,
            extra={"job": job, "traceback": trace} if job else None))

    def _note_dropped(self) -> None:
        if self._dropped:
            text = f"dropped {self._dropped} log lines: the output is not being read"
            self._records.put(self._logger.makeRecord(NAME, logging.WARNING, __file__, 0, text, (),
                                                      None))
            self._dropped = 0

    def _handle(self) -> None:
        while (record := self._records.get()) is not None:
            with contextlib.suppress(Exception):        # a broken handler must not end the log
                self._logger.handle(record)


def _outcome(job: Job) -> str:
    assert job.ending is not None
    if job.outcome is None:
        return "unconfirmed"
    if job.outcome == Outcome.STALE:
        return "lease expired"
    if job.outcome == Outcome.DEAD_LETTERED:
        return "dead-lettered"
    return "done" if job.ending.verb == "ack" else "retry"
