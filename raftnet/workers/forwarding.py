"""Forwards the log records and warnings of a worker process to the pool.

- The worker's logging configuration stays the user's. A handler of ours on the root logger would
  disable `basicConfig`, and any setup that checks `hasHandlers`. So `Logger.callHandlers` is
  wrapped instead.
- A record is forwarded if the worker has no handler for it, or if it reaches the root logger and
  its handlers only write to files. With any other handler, it could be shown twice.
- Only plain values are sent, because the pool must run none of the user's code.
"""

import logging
import sys
import threading
import warnings
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from typing import Any

from raftnet.workers.channel import Channel, Logged

TEXT_MAX = 65_536  # characters of one field of a record

# The delivery number of the async job that runs in this context, or 0.
delivery: ContextVar[int] = ContextVar("raftnet delivery", default=0)


def levels() -> dict[str, int]:
    """Return the levels that are set in this process, by logger name. The root logger is ""."""
    loggers = {"": logging.root, **logging.root.manager.loggerDict}
    levels_by_name = {}
    for name, logger in loggers.items():
        if not isinstance(logger, logging.Logger):  # a PlaceHolder, as for "a" of "a.b"
            continue
        if logger.level or name == "":
            levels_by_name[name] = logger.level
    return levels_by_name


def chain(name: str) -> Iterator[logging.Logger]:
    """Yield the loggers whose handlers get a record of the logger with this name.

    This creates no logger, because loggers are never freed. If the logger does not exist, the chain
    starts at its nearest ancestor that does.
    """
    existing = logging.root.manager.loggerDict
    while name and not isinstance(existing.get(name), logging.Logger):
        name = name.rpartition(".")[0]
    logger: Any = logging.root
    if name:
        logger = existing[name]
    while logger is not None:
        yield logger
        if not logger.propagate:
            return
        logger = logger.parent


def adopt_levels(pool_levels: Mapping[str, int]) -> None:
    """Give the pool's level to each named logger whose level this process has not set itself.

    Call this after the user's imports, which may choose the class of new loggers, or disable the
    existing loggers.
    """
    for name, level in pool_levels.items():
        if name == "":  # `forward` has set the root logger's level
            continue
        logger = logging.getLogger(name)
        if not logger.level:
            logger.setLevel(level)


def forward(channel: Channel, root_level: int) -> None:
    """From now on, send log records, warnings and uncaught exceptions of threads to the pool.

    This also sets the root logger's level. A job's forked child logs as usual.
    """
    original_call_handlers = logging.Logger.callHandlers
    original_basic_config = logging.basicConfig

    def call_handlers_and_forward(self: logging.Logger, record: logging.LogRecord) -> None:
        """Pass the record to the worker's own handlers, to the pool, or to both."""
        if self.parent:
            loggers = list(chain(self.name))
        else:  # the root logger, or a logger that was created outside the hierarchy
            loggers = [self]
        handlers: list[logging.Handler] = []
        for logger in loggers:
            handlers += logger.handlers

        if handlers or channel.is_forked:
            original_call_handlers(self, record)
        files = [getattr(handler, "baseFilename", "") for handler in handlers]
        if handlers and not _should_also_forward(loggers, handlers):
            return
        try:
            channel.send(Logged(delivery.get(), _plain_attributes(record), files))
        except OSError:  # the socket is closed, as it is when atexit functions run
            if not handlers:
                original_call_handlers(self, record)

    def basic_config_unless_implicit(**options: Any) -> None:
        """Call `basicConfig`, unless the logging module itself is the caller.

        `logging.info` and its relatives call it if the root logger has no handler. That would add a
        handler for stderr, and so end the forwarding.
        """
        is_called_by_logging = sys._getframe(1).f_globals is vars(logging)
        if not is_called_by_logging or channel.is_forked:
            original_basic_config(**options)

    logging.root.setLevel(root_level)
    logging.Logger.callHandlers = call_handlers_and_forward  # type: ignore[method-assign]
    logging.basicConfig = basic_config_unless_implicit
    warnings.showwarning = _log_warning
    threading.excepthook = _log_thread_error


def _should_also_forward(loggers: list[logging.Logger], handlers: list[logging.Handler]) -> bool:
    """Return whether a record reaches the root logger, and its handlers write only to files."""
    if loggers[-1] is not logging.root:
        return False
    return all(
        isinstance(handler, logging.FileHandler | logging.NullHandler) for handler in handlers
    )


def _plain_attributes(record: logging.LogRecord) -> dict[str, Any]:
    """Return the record's attributes as plain values, with its message and traceback as text."""
    try:
        text = record.getMessage()
    except Exception as error:  # noqa: BLE001  # as with any handler, the job continues
        text = f"cannot format the log message {_plain(record.msg)!r}: {_plain(error)}"
    trace = ""
    if record.exc_info:
        trace = logging.Formatter().formatException(record.exc_info)
    trace_and_stack = "\n".join(filter(None, (trace, record.stack_info)))
    fields = vars(record) | {
        "msg": text,
        "args": None,
        "exc_info": None,
        "stack_info": None,
        "exc_text": trace_and_stack,
    }
    return {name: _plain(value) for name, value in fields.items() if type(name) is str}


def _plain(value: object) -> object:
    """Return None, a number or a bool as it is, and any other value as text of limited length."""
    if value is None or type(value) in (int, float, bool):
        return value
    try:
        text = str.__str__(str(value))  # `str(value)` alone may return a subclass of str
    except Exception:  # noqa: BLE001  # a broken __str__
        return "(unprintable)"
    if len(text) > TEXT_MAX:
        return f"{text[:TEXT_MAX]}... (cut)"
    return text


def _log_warning(
    message: Warning | str,
    category: type[Warning],
    filename: str,
    lineno: int,
    file: object = None,
    line: str | None = None,
) -> None:
    """Log a warning instead of printing it. This replaces `warnings.showwarning`."""
    logger = logging.getLogger("py.warnings")
    logger.warning("%s: %s (%s:%s)", category.__name__, message, filename, lineno)


def _log_thread_error(failure: threading.ExceptHookArgs) -> None:
    """Log the uncaught exception of a thread. This replaces `threading.excepthook`."""
    if failure.exc_type is SystemExit:  # the default hook ignores it too
        return
    logger = logging.getLogger("threading")
    thread_name = getattr(failure.thread, "name", "unknown")
    logger.error("exception in thread %s", thread_name, exc_info=failure.exc_value)
