"""The exceptions that end a job, and how a message is settled after an exception."""

import contextlib
import os
from collections.abc import Iterator
from typing import Literal, NamedTuple

from raftnet.client.values.checks import (
    REASON_BYTES_MAX,
    bounded_milliseconds,
    milliseconds,
    reason_text,
)
from raftnet.client.values.options import Delay
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError

FULL_DELAY_S = 2.0  # before a job is retried that failed because the nodes' memory is full
_PATH_BYTES_MAX = 80  # two paths must leave room for the exception in a reason
# The modules whose frames lie between a worker and a task's function.
TASK_CALLERS = (
    "raftnet.",
    "asyncio.threads.",
    "concurrent.futures.thread.",
    "contextlib.",
    "asyncio.base_events.",
    "concurrent.futures._base.",
)

Verb = Literal["ack", "nack", "release", "reject"]


class Reject(Exception):
    """A job's request to make its message a dead letter at once, with this reason. Raise it in a
    worker's function or inside `with message:`. If the queue has no dead-letter queue, the message
    is retried after the backoff instead."""

    reason = ""
    __reduce__ = RaftnetError.__reduce__  # a subclass may take other arguments

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


class Retry(Exception):
    """A job's request to retry its message after `delay_s`, which may be a datetime, or after the
    queue's backoff if that is None. Raise it in a worker's function or inside `with message:`. The
    attempt counts towards the delivery limit. An invalid delay raises MalformedError."""

    delay_s: float | None = None
    reason = ""
    __reduce__ = RaftnetError.__reduce__

    def __init__(self, delay_s: Delay | None = None, reason: str = "") -> None:
        super().__init__(reason or "retry requested")
        self.reason = reason
        if delay_s is not None:
            self.delay_s = bounded_milliseconds(delay_s, "delay_s", "delay_ms_max") / 1000


class Cancelled(BaseException):
    """Raised inside a job that is stopped by `cancel(running=True)`. Like KeyboardInterrupt, it
    runs `finally` blocks, and `except Exception` does not catch it."""


class SoftTimeLimit(Exception):
    """Raised inside a task that has run for longer than its `soft_limit`."""


class Ending(NamedTuple):
    """The way to settle a message. A delay of None is the queue's backoff. The reason of a release
    is stored only by an older cluster, which gets a nack instead."""

    verb: Verb
    delay_s: float | None = 0.0
    reason: str = ""


ACK = Ending("ack")
CANCELLED = Ending("release", 60.0, "cancelled")  # the pool also removes the message


def checked_ending(verb: Verb, delay_s: Delay | None, reason: str) -> Ending:
    """Return the Ending for a call's arguments, with plain values. Raises MalformedError."""
    return Ending(
        verb,
        None if delay_s is None else milliseconds(delay_s, "delay_s") / 1000,
        reason_text(reason).decode("utf-8", "surrogateescape"),
    )


def ending_after(error: BaseException | None, with_place: bool = False) -> Ending:
    """Return how to settle a message whose job raised `error`, or returned if that is None.
    `with_place` is for worker pools: any other exception is then a failure, also SystemExit, and
    its reason names the file and line."""
    if error is None:
        return ACK
    leaf = _only_leaf(error)
    if isinstance(leaf, Reject):
        return Ending("reject", 0.0, _text_of(leaf.reason))
    if isinstance(leaf, Retry):
        delay_s = None
        with contextlib.suppress(MalformedError):  # a subclass may have set any value
            delay_s = Retry(leaf.delay_s).delay_s
        return Ending("nack", delay_s, _with_cause(leaf, with_place) or "retry requested")
    if not isinstance(error, Exception) and not with_place:
        return Ending("nack", 0.0, reason_of(error))  # Ctrl-C or a cancellation is no failure
    for cause in _causes(error):
        if isinstance(cause, RefusedError) and cause.code == ErrorCode.FULL:
            return Ending("release", FULL_DELAY_S, reason_of(cause))
    if not with_place:
        return Ending("nack", None, reason_of(error))
    return Ending("nack", None, _reason_with_place(leaf if leaf.__traceback__ else error))


def is_request(error: BaseException | None) -> bool:
    """Return whether the exception is a Reject or a Retry, and so not a failure."""
    return error is not None and isinstance(_only_leaf(error), (Reject, Retry))


def has_failed(error: BaseException) -> bool:
    """Return whether the exception is a failure, or a Retry that was raised from one."""
    leaf = _only_leaf(error)
    return leaf.__cause__ is not None if isinstance(leaf, Retry) else not isinstance(leaf, Reject)


def _with_cause(request: Retry, with_place: bool) -> str:
    """Return a request's own reason, followed by the exception that it was raised from."""
    own, cause = _text_of(request.reason), request.__cause__
    if cause is None:
        return own
    start = "" if own in ("", _text_of(cause)) else f"{own}: "
    return _reason_with_place(cause, start) if with_place else start + reason_of(cause)


def reason_of(error: BaseException) -> str:
    """Describe an exception in one line, for the history of a message."""
    text = " ".join(_text_of(error).split())
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def _text_of(value: object) -> str:
    """Return text that can be sent as UTF-8, for any value: `Reject(error)` is common."""
    try:
        text = value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)
    except Exception:  # noqa: BLE001  # a broken __str__ is no reason to lose the message
        text = "(message unavailable)"
    return text.encode("utf-8", "replace").decode()


def _only_leaf(error: BaseException) -> BaseException:
    """Unwrap groups of a single exception, as a TaskGroup raises them."""
    leaf = error
    while isinstance(leaf, BaseExceptionGroup):
        if len(leaf.exceptions) > 1:
            return error
        leaf = leaf.exceptions[0]
    return leaf


def _causes(error: BaseException) -> Iterator[BaseException]:
    """Yield the exception and all that it is chained to or contains, once each."""
    pending: list[BaseException | None] = [error]
    seen = set()
    while pending:
        found = pending.pop()
        if found is not None and id(found) not in seen:
            seen.add(id(found))
            yield found
            pending += [found.__context__, found.__cause__]
            if isinstance(found, BaseExceptionGroup):
                pending += found.exceptions


def _reason_with_place(error: BaseException, start: str = "") -> str:
    """Name the line that raised. If it is in another file than the job, also name the job's. The
    frames of raftnet are left out if raftnet.tasks has called the job."""
    import traceback  # slow to load; only workers get here, and runner.py has loaded it

    found = [
        (f"{frame.f_globals.get('__name__')}.", frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
    ]
    is_task = any(module.startswith("raftnet.tasks.") for module, _, _ in found[:1])
    frames = [
        (path, line)
        for module, path, line in found
        if not (is_task and module.startswith(TASK_CALLERS))
    ]
    text = start + reason_of(error)
    if not frames:
        return text
    own = next(frame for frame in reversed(frames) if frame[0] == frames[0][0])
    places = [f"{_short_path(path)}:{line}" for path, line in dict.fromkeys([frames[-1], own])]
    suffix = f" ({', from '.join(places)})"
    return reason_text(text, REASON_BYTES_MAX - len(suffix.encode())).decode() + suffix


def _short_path(name: str) -> str:
    """Return the path relative to the current directory, or else its last two components."""
    from pathlib import PurePath  # like traceback

    path = PurePath(name)
    short = PurePath(*path.relative_to(path.anchor).parts[-2:])
    with contextlib.suppress(OSError, ValueError):  # no current directory, or outside it
        if (current := os.getcwd()) != path.anchor:  # services run in /, which contains all
            short = path.relative_to(current)
    return str(short).encode("utf-8", "replace")[-_PATH_BYTES_MAX:].decode("utf-8", "ignore")
