"""Retries failed requests, or turns them into errors with advice."""

import contextlib
import logging
import time
from collections.abc import Callable, Iterator

import celery
from kombu.exceptions import OperationalError

from raftnet.celery import softlimit, workerprocess
from raftnet.client import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.client.calls.retrying import may_heal

RETRY_PAUSE_S = 0.5
_WARNING_INTERVAL_S = 10.0
_ADVICE = {
    ErrorCode.FORBIDDEN: "if the token has a prefix, set the transport option global_keyprefix",
    ErrorCode.TOO_LARGE: "pass an id instead of large data",
}
if celery.version_info >= (5, 7):  # older versions ignore this setting
    _ADVICE[ErrorCode.TOO_LARGE] += ", or set result_compression if this is a result"

log = logging.getLogger("raftnet")
_warned_at: dict[str, float] = {}  # by the activity that failed


class UnavailableError(OperationalError):
    """The cluster has not answered in time. kombu treats this as a lost connection, and retries."""


@contextlib.contextmanager
def explained(activity: str) -> Iterator[None]:
    """Turn raftnet's errors into kombu's OperationalError, which Celery applications catch. Its
    text starts with "raftnet cannot ACTIVITY"."""
    try:
        yield
    except RaftnetError as error:
        text = f"raftnet cannot {activity}: {error}"
        if isinstance(error, NoAnswerError):
            raise UnavailableError(text) from error
        if isinstance(error, RefusedError) and error.code in _ADVICE:
            text += f"; {_ADVICE[ErrorCode(error.code)]}"
        raise OperationalError(text) from error


def send[Result](
    activity: str, request: Callable[[], Result], wait_for_room: bool = False
) -> Result:
    """Send an idempotent request. A worker repeats it while the cluster is unavailable.

    With `wait_for_room`, a worker also repeats it while the cluster is full. That is for the
    outcome of a task, which Celery would acknowledge even after an error."""
    with softlimit.postponed(), explained(activity):
        while True:
            try:
                return request()
            except RaftnetError as error:
                is_outage = isinstance(error, NoAnswerError)
                is_worth_repeating = is_outage or (wait_for_room and may_heal(error))
                if not is_worth_repeating or not workerprocess.must_outlast_outages():
                    raise
                pause_after(activity, error)


def pause_after(activity: str, error: RaftnetError) -> None:
    """Warn of a failure that will be retried, and wait a moment."""
    warn(activity, f"{error}; retrying")
    time.sleep(RETRY_PAUSE_S)


def warn(activity: str, reason: object) -> None:
    """Log a failure, unless the same activity has failed recently."""
    now = time.monotonic()
    if activity in _warned_at and now - _warned_at[activity] < _WARNING_INTERVAL_S:
        return
    _warned_at[activity] = now
    log.warning("raftnet cannot %s: %s", activity, reason)
