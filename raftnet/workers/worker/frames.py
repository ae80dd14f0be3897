"""Formats a job's exception twice: in full for the pool's log, and as frames for the cluster.

All jobs that fail in one place share a stored traceback, and it outlives their messages. So it must
contain none of a job's data.
"""

import functools
from traceback import TracebackException

from raftnet.workers.activity.tracebacks import bare_traceback


def format_twice(error: BaseException) -> tuple[str, str]:
    """Return the full traceback, and the same with only the type of each exception. That leaves out
    the texts, the notes, and the input that a SyntaxError quotes."""
    try:
        return _format_twice(error)
    except OSError:  # the job has left no file descriptor free
        bare = bare_traceback(error)
        return bare, bare


def _format_twice(error: BaseException) -> tuple[str, str]:
    summary = TracebackException.from_exception(error, compact=True)
    trace = "".join(summary.format())

    pending = [summary]  # a summary has no cycles
    while pending:
        current = pending.pop()
        # A subclass would not do, because the summaries of causes always have the base class.
        type_only = functools.partial(_type_line, current.exc_type_str)
        current.format_exception_only = type_only  # type: ignore[method-assign, assignment]
        related = [current.__cause__, current.__context__, *(current.exceptions or ())]
        pending += [other for other in related if other is not None]
    return trace, "".join(summary.format())


def _type_line(name: str, **_options: object) -> list[str]:
    return [f"{name}\n"]
