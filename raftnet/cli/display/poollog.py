"""Prints the log of `work` in a node's log formats: for a terminal, for a file, or as JSON."""

import contextlib
import io
import json
import logging
import os
from collections.abc import Iterator
from datetime import datetime
from typing import TextIO

from raftnet import CLIENT_NAME
from raftnet.cli.terminal.text import one_line
from raftnet.input.redaction import hide_tokens


@contextlib.contextmanager
def printed_log(stream: TextIO, form: str | None, quiet: bool) -> Iterator[None]:
    """Print all loggers' records inside the block. `form` is "terminal", "file" or "json"."""
    logger = logging.getLogger()
    handler = _Lines(stream, form or ("terminal" if stream.isatty() else "file"))
    level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.WARNING if quiet else logging.INFO)
    handler.setLevel(logging.WARNING if quiet else logging.NOTSET)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)


class _Lines(logging.Handler):
    """A handler that holds no lock while it writes, so an unread pipe cannot prevent the exit."""

    def __init__(self, stream: TextIO, form: str) -> None:
        super().__init__()
        self._stream = stream
        self._form = form

    def createLock(self) -> None:
        self.lock = None

    def handle(self, record: logging.LogRecord) -> bool:
        text = hide_tokens(self.format(record)) + "\n"
        with contextlib.suppress(OSError):  # a full or closed log must not stop the jobs
            try:
                descriptor = self._stream.fileno()
            except io.UnsupportedOperation:
                self._stream.write(text)
                return True
            data = text.encode(self._stream.encoding, "backslashreplace")
            while data:
                data = data[os.write(descriptor, data) :]
        return True

    def format(self, record: logging.LogRecord) -> str:
        job, is_of_worker = getattr(record, "job", {}), hasattr(record, "in_job")
        when = datetime.fromtimestamp(record.created)  # local; a zone is slow
        if self._form == "json":
            trace = getattr(record, "traceback", "")
            return json.dumps(
                {
                    "time": when.astimezone().isoformat(timespec="milliseconds"),
                    "level": record.levelname.lower(),
                    "text": getattr(record, "plain_text", record.getMessage()),
                }
                | (vars(record)["in_job"] | {"logger": record.name} if is_of_worker else job)
                | ({"traceback": trace} if trace else {})
            )
        if not (job or is_of_worker) and record.levelno < logging.WARNING:
            return f"{CLIENT_NAME}: {one_line(record.getMessage())}"  # it has started or stopped
        time = (
            when.isoformat(" ", "milliseconds")
            if self._form == "file"
            else when.time().isoformat("milliseconds")
        )
        mark = "" if record.levelno == logging.INFO else f"{record.levelname}: "
        return "\n".join(map(one_line, f"[{time}] {mark}{record.getMessage()}".split("\n")))
