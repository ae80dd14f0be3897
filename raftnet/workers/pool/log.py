"""PoolLog: the log of a worker pool, which goes to the logger "raftnet".

A separate thread calls the handlers, so that an unread pipe cannot delay lease extensions. The
records that wait for this thread are measured in units: one for each record, and more for a long
text. If too many units are waiting, further records are dropped and counted.

The record of a job has the attribute `job`, a dict of its fields. A traceback follows the first
line of the message, indented so that its text cannot be mistaken for another log line.

A forwarded record comes from a worker process, and goes to the handlers of its own logger. It has
the attributes `plain_text`, `traceback` and `in_job`, a dict that is empty between jobs. Forwarded
records may fill only half of the room, and their senders are slowed down before any is dropped.
"""

import contextlib
import logging
import queue
import threading
from typing import Any

from raftnet.client.blocking.stopping import END_S
from raftnet.client.core.clocks import clock
from raftnet.client.core.logs import NAME
from raftnet.client.values.endings import CANCELLED
from raftnet.wire.queueresults import Outcome
from raftnet.workers import forwarding
from raftnet.workers.channel import Logged
from raftnet.workers.core.jobs import Job

_WAITING_MAX = 10_000  # the units that may wait
_UNIT_CHARACTERS = 2_048  # each full block of this many characters costs a further unit
_SLOW_FROM = 1_000  # with this many waiting units, worker processes are slowed down
_SLOW_S = 0.0005  # by this time for each unit that they send
_BUSY_S = 0.01  # if lines follow each other within this time, they are collected
_COLLECT_S = 0.05  # for this long, and then handled together
_HEADINGS = (
    "Traceback (most recent call last):",
    "The above exception was the direct cause of the following exception:",
    "During handling of the above exception, another exception occurred:",
)

# A record, its Logged.files (None unless it is forwarded), and its units. It is a plain tuple for
# speed, because every job may log a line.
_Waiting = tuple[logging.LogRecord, list[str] | None, int]


class PoolLog:
    """The log of one run of a pool. One thread at a time writes to it."""

    def __init__(self) -> None:
        self._logger = logging.getLogger(NAME)
        self._records: queue.SimpleQueue[_Waiting | None] = queue.SimpleQueue()  # None ends it
        # Each of these two totals is changed by only one thread, so they need no lock.
        self._added_units = 0
        self._handled_units = 0
        self._slow_until = 0.0  # the end of the latest pause of a worker process
        self._dropped = 0  # the dropped records that are not reported yet
        self._closing = threading.Event()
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
        outcome = _outcome(job)
        is_plain_success = outcome == "done" and not job.result and not job.trace
        if is_plain_success and not self._logger.isEnabledFor(logging.INFO):
            return  # an optimisation: `_add` would discard the line

        reason = job.ending.reason
        if outcome == "done" and job.result is not None and job.result.failed:
            # The function has returned, but its result could not be stored.
            outcome = "failed"
            reason = job.result.data.decode("utf-8", "replace")
        name, fields = _identify(job)
        fields["duration_s"] = round(job.duration_s, 3)
        fields["outcome"] = outcome
        text = outcome
        is_expected = outcome in ("done", "waiting", "cancelled")
        if outcome == "retry":
            fields["retry_in_s"] = delay_s
            text = _retry_text(delay_s, is_counted=job.ending.verb != "release")
            is_expected = job.chose_ending
        if reason and outcome != "cancelled":
            fields["reason"] = reason
            text += ": " + " ".join(reason.split())

        level = logging.WARNING
        if is_expected and not job.trace:
            level = logging.INFO
        line = f"{name}, attempt {job.message.deliveries}, {job.duration_s:.3f} s: {text}"
        self._add(level, line, job.trace.rstrip(), fields)

    def forward(self, logged: Logged, job: Job | None) -> float:
        """Log the record of a worker process, which belongs to `job` unless that is None. Returns
        the seconds for which the pool should read nothing more from that process."""
        characters = sum(len(value) for value in logged.fields.values() if type(value) is str)
        units = 1 + characters // _UNIT_CHARACTERS
        waiting_units = self._added_units - self._handled_units
        if waiting_units >= _WAITING_MAX // 2:
            self._dropped += 1
            return 0.0
        record = _forwarded_record(logged, job)
        self._report_dropped()
        self._put(record, logged.files, units)
        if waiting_units < _SLOW_FROM:
            return 0.0
        self._slow_until = max(self._slow_until, clock()) + units * _SLOW_S
        return self._slow_until - clock()

    def close(self) -> None:
        """Wait for the remaining lines to be written, but not for long."""
        self._report_dropped()
        self._records.put(None)
        self._closing.set()
        self._thread.join(END_S)

    def _add(
        self, level: int, text: str, trace: str = "", job_fields: dict[str, Any] | None = None
    ) -> None:
        """Queue one of the pool's own lines, or drop it if there is no room."""
        if not self._logger.isEnabledFor(level):
            return
        if self._added_units - self._handled_units >= _WAITING_MAX:
            self._dropped += 1
            return
        self._report_dropped()
        record = self._logger.makeRecord(NAME, level, __file__, 0, _indented(text, trace), (), None)
        if job_fields:
            vars(record).update(job=job_fields, plain_text=text, traceback=trace)
        self._put(record, files=None, units=1 + len(trace) // _UNIT_CHARACTERS)

    def _put(self, record: logging.LogRecord, files: list[str] | None, units: int) -> None:
        self._added_units += units
        self._records.put((record, files, units))

    def _report_dropped(self) -> None:
        if self._dropped:
            text = f"dropped {self._dropped} log lines: the output is not being read"
            record = self._logger.makeRecord(NAME, logging.WARNING, __file__, 0, text, (), None)
            self._put(record, files=None, units=1)
            self._dropped = 0

    def _handle(self) -> None:
        """Pass the waiting records to the handlers until `close`. This is the log's thread."""
        previous_created = 0.0
        while (waiting := self._records.get()) is not None:
            record, files, units = waiting
            with contextlib.suppress(Exception):  # a broken handler must not end the log
                if files is None:
                    self._logger.handle(record)
                else:
                    _handle_forwarded(record, files)
            self._handled_units += units
            if files is None and record.levelno == logging.INFO:
                # While lines follow each other quickly, sleep and let them collect. Waking for each
                # line would take the GIL just when the pool starts its next jobs.
                if record.created < previous_created + _BUSY_S and self._records.empty():
                    self._closing.wait(_COLLECT_S)
                previous_created = record.created


def _forwarded_record(logged: Logged, job: Job | None) -> logging.LogRecord:
    """Rebuild the record of a worker process, with the name of its job before its text."""
    record = logging.makeLogRecord(logged.fields)
    plain_text = record.msg
    trace = record.exc_text or ""
    text = plain_text
    job_fields: dict[str, Any] = {}
    if job is not None:
        name, job_fields = _identify(job)
        text = f"{name}: {plain_text}"
    record.msg = _indented(text, trace)
    record.exc_text = None
    vars(record).update(in_job=job_fields, plain_text=plain_text, traceback=trace)
    return record


def _handle_forwarded(record: logging.LogRecord, files: list[str]) -> None:
    """Call the program's handlers for a forwarded record. `files` are the files to which the worker
    has already written the record; their handlers are skipped."""
    handlers = []
    for logger in forwarding.chain(record.name):
        handlers += logger.handlers
    if not handlers and not files and logging.lastResort is not None:
        handlers = [logging.lastResort]
    for handler in handlers:
        is_disabled = record.levelno <= logging.root.manager.disable  # by logging.disable()
        if is_disabled or record.levelno < handler.level:
            continue
        if getattr(handler, "baseFilename", None) not in files:
            handler.handle(record)


def _indented(text: str, trace: str) -> str:
    """Join a text and its traceback. Each line after the first is indented, unless it belongs to
    the structure of a traceback."""
    if not trace and text.isprintable():
        return text
    first, *rest = f"{text}\n{trace}".splitlines()
    lines = [first]
    for line in rest:
        if _is_traceback_structure(line):
            lines.append(line)
        else:
            lines.append(f"  {line}")
    return "\n".join(lines)


def _is_traceback_structure(line: str) -> bool:
    """Return whether a line is empty, indented or a heading, or starts with an exception class."""
    if not line or line.startswith(" ") or line in _HEADINGS:
        return True
    dotted_name = line.partition(":")[0]
    class_name = dotted_name.rpartition(".")[2]
    # A class has mixed case, unlike the words that start a log line, such as `mail` and `WARNING`.
    has_mixed_case = class_name not in (class_name.lower(), class_name.upper())
    return " " not in dotted_name and class_name.isidentifier() and has_mixed_case


def _identify(job: Job) -> tuple[str, dict[str, Any]]:
    """Return the text and the fields that identify a job in the log."""
    message = job.message
    fields = {"queue": message.queue, "id": message.id, "attempt": message.deliveries}
    if not job.task:
        return f"{message.queue}: message {message.id}", fields
    fields["task"] = job.task
    return f"{message.queue}: {job.task}, message {message.id}", fields


def _outcome(job: Job) -> str:
    """Return the log's word for what has happened to a job's message."""
    assert job.ending is not None
    if job.outcome is None:
        return "unconfirmed"  # the request was refused, or the pool ended before the answer
    if job.ending == CANCELLED:
        return "cancelled"
    if job.outcome == Outcome.STALE:
        return "lease expired"
    if job.outcome == Outcome.DEAD_LETTERED:
        return "dead-lettered"
    if job.task and job.is_waiting:
        return "waiting"  # the task has released its message, to continue later
    if job.ending.verb == "ack":
        return "done"
    return "retry"


def _retry_text(delay_s: float | None, is_counted: bool) -> str:
    if delay_s is None:
        text = "retry later"
    else:
        text = f"retry in {delay_s:.10g} s"
    if not is_counted:
        text += " (attempt not counted)"
    return text
