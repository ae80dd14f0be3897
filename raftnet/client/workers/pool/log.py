"""PoolLog: the log of a worker pool, which goes to the logger "raftnet".

Rules: a separate thread calls the handlers, so that an unread pipe cannot delay lease extensions.
Lines that find no room are dropped and counted. The record of a job has the attribute `job`, a dict
of its fields. A traceback follows the first line of the message, indented so that its text cannot
pass for another line.

The records of worker processes go to the handlers of their own loggers. They have the attributes
`in_job`, a dict that is empty between jobs, `plain_text` and `traceback`. They may fill only half
of the room, and their senders are slowed down before any is dropped.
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
from raftnet.client.workers import forwarding
from raftnet.client.workers.channel import Logged
from raftnet.client.workers.core.jobs import Job
from raftnet.wire.queueresults import Outcome

_WAITING_MAX = 10_000       # units: a line is one, and one more for each _UNIT characters
_UNIT = 2_048
_SLOW_FROM = 1_000          # waiting units, from which on each costs its sender _SLOW_S
_SLOW_S = 0.0005
_BUSY_S, _COLLECT_S = 0.01, 0.05    # if jobs end this often, their lines are collected for so long
_HEADINGS = ("Traceback (most recent call last):",
             "The above exception was the direct cause of the following exception:",
             "During handling of the above exception, another exception occurred:")

_Waiting = tuple[logging.LogRecord, list[str] | None, int]      # Logged.files, and its units


class PoolLog:
    """The log of one run of a pool. One thread at a time writes to it."""

    def __init__(self) -> None:
        self._logger = logging.getLogger(NAME)
        self._records: queue.SimpleQueue[_Waiting | None] = queue.SimpleQueue()
        self._added = self._handled = 0     # units; each is changed by one thread
        self._slow_until = 0.0
        self._dropped = 0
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
        message, (verb, _, reason) = job.message, job.ending
        outcome = text = _outcome(job)
        if outcome == "done" and not (job.result or job.trace
                                      or self._logger.isEnabledFor(logging.INFO)):
            return
        if job.result is not None and job.result.failed and outcome == "done":
            outcome = text = "failed"
            reason = job.result.data.decode("utf-8", "replace")
        name, fields = _identify(job)
        fields |= {"duration_s": round(job.duration_s, 3), "outcome": outcome}
        if outcome == "retry":
            fields["retry_in_s"] = delay_s
            text = "retry later" if delay_s is None else f"retry in {delay_s:.10g} s"
            text += " (attempt not counted)" if verb == "release" else ""
        if reason and outcome != "cancelled":
            fields["reason"] = reason
            text += ": " + " ".join(reason.split())
        is_expected = (outcome in ("done", "waiting", "cancelled")
                       or outcome == "retry" and job.is_requested)
        self._add(logging.INFO if is_expected and not job.trace else logging.WARNING,
                  f"{name}, attempt {message.deliveries}, {job.duration_s:.3f} s: {text}",
                  job.trace.rstrip(), fields)

    def forward(self, logged: Logged, job: Job | None) -> float:
        """Log the record of a worker process. Returns how long to read nothing more from it."""
        units = 1 + sum(len(each) for each in logged.fields.values() if type(each) is str) // _UNIT
        waiting = self._added - self._handled
        if waiting >= _WAITING_MAX // 2:
            self._dropped += 1
            return 0.0
        record = logging.makeLogRecord(logged.fields)
        text, trace = record.msg, record.exc_text or ""
        name, fields = ("", {}) if job is None else _identify(job)
        record.msg, record.exc_text = _indented(f"{name}: {text}" if name else text, trace), None
        vars(record).update(in_job=fields, plain_text=text, traceback=trace)
        self._note_dropped()
        self._put(record, logged.files, units)
        if waiting < _SLOW_FROM:
            return 0.0
        self._slow_until = max(self._slow_until, clock()) + units * _SLOW_S
        return self._slow_until - clock()

    def close(self) -> None:
        """Wait for the remaining lines to be written, but not for long."""
        self._note_dropped()
        self._records.put(None)
        self._closing.set()
        self._thread.join(END_S)

    def _add(self, level: int, text: str, trace: str = "",
             job: dict[str, Any] | None = None) -> None:
        if not self._logger.isEnabledFor(level):
            return
        if self._added - self._handled >= _WAITING_MAX:
            self._dropped += 1
            return
        self._note_dropped()
        self._put(self._logger.makeRecord(
            NAME, level, __file__, 0, _indented(text, trace), (), None,
            extra={"job": job, "plain_text": text, "traceback": trace} if job else None),
            None, 1 + len(trace) // _UNIT)

    def _put(self, record: logging.LogRecord, files: list[str] | None, units: int) -> None:
        self._added += units
        self._records.put((record, files, units))

    def _note_dropped(self) -> None:
        if self._dropped:
            text = f"dropped {self._dropped} log lines: the output is not being read"
            self._put(self._logger.makeRecord(NAME, logging.WARNING, __file__, 0, text, (), None),
                      None, 1)
            self._dropped = 0

    def _handle(self) -> None:
        previous = 0.0
        while (waiting := self._records.get()) is not None:
            record, files, units = waiting
            with contextlib.suppress(Exception):        # a broken handler must not end the log
                if files is None:
                    self._logger.handle(record)
                else:
                    _handle_forwarded(record, files)
            self._handled += units
            if files is None and record.levelno == logging.INFO:
                # Waking for each line would take the GIL just when the pool starts its next jobs.
                if record.created < previous + _BUSY_S and self._records.empty():
                    self._closing.wait(_COLLECT_S)
                previous = record.created


def _handle_forwarded(record: logging.LogRecord, files: list[str]) -> None:
    """Call the program's handlers, except those of the files that already have the record."""
    handlers = [each for logger in forwarding.chain(record.name) for each in logger.handlers]
    if not handlers and not files and logging.lastResort is not None:
        handlers = [logging.lastResort]
    for handler in handlers:
        if (record.levelno >= max(handler.level, logging.root.manager.disable + 1)
                and getattr(handler, "baseFilename", None) not in files):
            handler.handle(record)


def _indented(text: str, trace: str) -> str:
    """Join the two, and indent the further lines that are not the structure of a traceback."""
    if not trace and text.isprintable():
        return text
    first, *rest = f"{text}\n{trace}".splitlines()
    return "\n".join([first, *(line if _is_structure(line) else f"  {line}" for line in rest)])


def _is_structure(line: str) -> bool:
    path = line.partition(":")[0]
    name = path.rpartition(".")[2]      # of an exception's class, unlike `mail` and `WARNING`
    return line[:1] in " " or line in _HEADINGS or (
        " " not in path and name.isidentifier() and name.lower() != name != name.upper())


def _identify(job: Job) -> tuple[str, dict[str, Any]]:
    """Return the text and the fields that identify a job in the log."""
    message = job.message
    return (f"{message.queue}: {job.task and job.task + ', '}message {message.id}",
            {"queue": message.queue, "id": message.id, "attempt": message.deliveries}
            | ({"task": job.task} if job.task else {}))


def _outcome(job: Job) -> str:
    assert job.ending is not None
    if job.outcome is None:
        return "unconfirmed"
    if job.ending == CANCELLED:
        return "cancelled"
    if job.outcome == Outcome.STALE:
        return "lease expired"
    if job.outcome == Outcome.DEAD_LETTERED:
        return "dead-lettered"
    if job.task and job.is_waiting:
        return "waiting"        # the task has released its message, to continue later
    return "done" if job.ending.verb == "ack" else "retry"
