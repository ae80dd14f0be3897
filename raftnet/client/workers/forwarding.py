"""Forwards the log records and warnings of a worker process to the pool.

Rules: the worker's logging configuration stays the user's. A handler of ours on the root logger
would disable `basicConfig`, and any setup that checks `hasHandlers`, so `callHandlers` is wrapped
instead. A record that the worker's own handlers have only written to files is forwarded too. If any
other handler has it, the pool could show it twice, so it is not. Only plain values are sent,
because the pool must run none of the user's code.
"""

import logging
import sys
import threading
import warnings
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

from raftnet.client.workers.channel import Channel, Logged

TEXT_MAX = 65_536           # characters of one field of a record
delivery: ContextVar[int] = ContextVar("raftnet delivery", default=0)       # of an async job


def levels() -> dict[str, int]:
    """Return the levels that are set in this process, by logger name."""
    loggers = {"": logging.root, **logging.root.manager.loggerDict}
    return {name: logger.level for name, logger in loggers.items()
            if isinstance(logger, logging.Logger) and (logger.level or not name)}


def chain(name: str) -> Iterator[logging.Logger]:
    """Yield the loggers whose handlers get a record. This creates none, as they are never freed."""
    known = logging.root.manager.loggerDict
    while name and not isinstance(known.get(name), logging.Logger):
        name = name.rpartition(".")[0]
    logger: Any = known[name] if name else logging.root
    while logger is not None:
        yield logger
        logger = logger.parent if logger.propagate else None


def adopt(pool_levels: dict[str, int]) -> None:
    """Set the levels that this process has not set itself. Call it after the user's imports, which
    may choose the class of new loggers, or disable the existing ones."""
    for name, level in pool_levels.items():
        if name and not (logger := logging.getLogger(name)).level:
            logger.setLevel(level)


def forward(channel: Channel, root_level: int) -> None:
    """Begin to forward the records of this process. A job's forked child logs as usual."""
    call_handlers, basic_config = logging.Logger.callHandlers, logging.basicConfig

    def forwarding_call(self: logging.Logger, record: logging.LogRecord) -> None:
        loggers = list(chain(self.name)) if self.parent else [self]
        own = [handler for logger in loggers for handler in logger.handlers]
        if own or channel.is_forked:
            call_handlers(self, record)
        files = [getattr(each, "baseFilename", "") for each in own]
        if not own or loggers[-1] is logging.root and all(
                isinstance(each, logging.FileHandler | logging.NullHandler) for each in own):
            try:
                channel.send(Logged(delivery.get(), _attributes(record), files))
            except OSError:         # the socket is closed, as it is when atexit functions run
                if not own:
                    call_handlers(self, record)

    def explicit_config(**options: Any) -> None:
        """Ignore the call that `logging.info` and its relatives make if there is no handler."""
        if sys._getframe(1).f_globals is not vars(logging) or channel.is_forked:
            basic_config(**options)

    logging.root.setLevel(root_level)
    logging.Logger.callHandlers = forwarding_call       # type: ignore[method-assign]
    logging.basicConfig = explicit_config
    warnings.showwarning = _log_warning
    threading.excepthook = _log_thread_error


def _attributes(record: logging.LogRecord) -> dict[str, Any]:
    """Return the record's attributes, with its message and traceback as text."""
    try:
        text = record.getMessage()
    except Exception as error:  # noqa: BLE001  # as with any handler, the job continues
        text = f"cannot format the log message {_plain(record.msg)!r}: {_plain(error)}"
    trace = logging.Formatter().formatException(record.exc_info) if record.exc_info else ""
    fields = vars(record) | {"msg": text, "args": None, "exc_info": None, "stack_info": None,
                             "exc_text": "\n".join(filter(None, (trace, record.stack_info)))}
    return {name: _plain(value) for name, value in fields.items() if type(name) is str}


def _plain(value: object) -> object:
    if value is None or type(value) in (int, float, bool):
        return value
    try:
        text = str.__str__(str(value))      # not a subclass
    except Exception:  # noqa: BLE001  # a broken __str__
        return "(unprintable)"
    return text if len(text) <= TEXT_MAX else f"{text[:TEXT_MAX]}... (cut)"


def _log_warning(message: Warning | str, category: type[Warning], filename: str, lineno: int,
                 file: object = None, line: str | None = None) -> None:
    logging.getLogger("py.warnings").warning("%s: %s (%s:%s)", category.__name__, message, filename,
                                             lineno)


def _log_thread_error(failed: threading.ExceptHookArgs) -> None:
    if failed.exc_type is not SystemExit:
        logging.getLogger("threading").error("exception in thread %s", getattr(
            failed.thread, "name", "unknown"), exc_info=failed.exc_value)
