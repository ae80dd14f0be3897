"""Prints the log of a worker pool (`work`): for a terminal, for a file, or as JSON.

A node's log has the same three formats.
"""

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
    """Print the records of all loggers on `stream` while the block runs.

    `form` is "terminal", "file" or "json", or None to choose by the kind of stream. With `quiet`,
    only warnings and errors are printed.
    """
    logger = logging.getLogger()
    if not form:
        form = "terminal" if stream.isatty() else "file"
    handler = _LineHandler(stream, form)
    previous_level = logger.level
    logger.addHandler(handler)
    if quiet:
        logger.setLevel(logging.WARNING)
        handler.setLevel(logging.WARNING)
    else:
        logger.setLevel(logging.INFO)
        handler.setLevel(logging.NOTSET)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(previous_level)


class _LineHandler(logging.Handler):
    """A handler that holds no lock while it writes, so an unread pipe cannot prevent the exit."""

    def __init__(self, stream: TextIO, form: str) -> None:
        super().__init__()
        self._stream = stream
        self._form = form

    def createLock(self) -> None:
        """Create no lock, unlike the base class."""
        self.lock = None

    def handle(self, record: logging.LogRecord) -> bool:
        """Write the record, without any access tokens in it.

        The text goes directly to the file descriptor if there is one, because a stream's buffer has
        a lock too.
        """
        text = hide_tokens(self.format(record)) + "\n"
        with contextlib.suppress(OSError):  # a full or closed log must not stop the jobs
            try:
                descriptor = self._stream.fileno()
            except io.UnsupportedOperation:
                self._stream.write(text)
                return True
            data = text.encode(self._stream.encoding, "backslashreplace")
            while data:
                written = os.write(descriptor, data)
                data = data[written:]
        return True

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as JSON, or as text with its control characters escaped.

        A record's extra attributes show its kind. Each is a dict of JSON fields about a job.
        - `job`: the record is the pool's report about that job.
        - `in_job`: the record was logged in a worker process, while it ran that job (if any).
        - neither: the record is about the pool itself.

        The first two kinds also have `plain_text`: the message without job name and traceback.
        """
        job = getattr(record, "job", {})
        is_from_worker = hasattr(record, "in_job")
        when = datetime.fromtimestamp(record.created)  # `astimezone` is slow, so only JSON calls it
        if self._form == "json":
            traceback = getattr(record, "traceback", "")
            fields = {
                "time": when.astimezone().isoformat(timespec="milliseconds"),
                "level": record.levelname.lower(),
                "text": getattr(record, "plain_text", record.getMessage()),
            }
            if is_from_worker:
                fields = fields | vars(record)["in_job"] | {"logger": record.name}
            else:
                fields = fields | job
            if traceback:
                fields["traceback"] = traceback
            return json.dumps(fields)

        if not (job or is_from_worker) and record.levelno < logging.WARNING:
            # A notice about the pool itself, for example that it has started or stopped.
            return f"{CLIENT_NAME}: {one_line(record.getMessage())}"
        if self._form == "file":
            time = when.isoformat(" ", "milliseconds")
        else:
            time = when.time().isoformat("milliseconds")
        if record.levelno == logging.INFO:
            text = f"[{time}] {record.getMessage()}"
        else:
            text = f"[{time}] {record.levelname}: {record.getMessage()}"
        return "\n".join(map(one_line, text.split("\n")))
