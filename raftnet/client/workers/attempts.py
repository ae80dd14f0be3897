"""The rule for how an attempt ends. Pools, workers, Django and `app.testing()` all use it."""

import enum
from typing import NamedTuple

from raftnet.client.values.endings import (
    ACK,
    CANCELLED,
    Ending,
    ending_after,
    is_request,
)

CRASH = "the worker process "       # the start of a crash's reason, in all releases
_DOUBLINGS_MAX = 63


class Cause(enum.Enum):
    """Why an attempt has ended. A pool and its workers exchange the values, so they must not
    change."""

    RETURNED = 1
    RAISED = 2
    UNABLE = 3          # an exception that is not the task's fault, such as a wrong argument
    CRASHED = 4
    TIME_LIMIT = 5
    SHUTDOWN = 6
    INTERRUPTED = 7
    BYSTANDER = 8
    NOT_STARTED = 9
    CANCELLED = 10
    SOFT_LIMIT = 11
    LOST = 12           # its lease
    BESIDE_CANCELLED = 13
    UNKNOWN_TASK = 14
    RELEASED_ITSELF = 15        # to continue later, as a waiting workflow does


class Policy(NamedTuple):
    """A task's options for retries and time limits. None leaves one to the queue or the pool."""

    retries: int | None = None
    attempts: int | None = None
    backoff_s: float | None = None
    backoff_max_s: float = 86_400.0
    soft_limit_s: float | None = None
    has_on_failure: bool = False
    time_limit_s: float | None = None
    call_limit_s: float | None = None       # of one call; it can only shorten the time limit
    retry_on: tuple[type[BaseException], ...] | None = None


DEFAULT_POLICY = Policy()
FOR_POOL = 6        # the number of fields that a worker sends to its pool
_FINAL = {Cause.RETURNED: ACK, Cause.CANCELLED: CANCELLED, Cause.NOT_STARTED: Ending("release"),
          Cause.RELEASED_ITSELF: Ending("release")}
_FIXED = {
    Cause.TIME_LIMIT: Ending("nack", None, "time limit"),
    Cause.SHUTDOWN: Ending("nack", 0.0, "the pool stopped before the job finished"),
    Cause.INTERRUPTED: Ending("nack", 0.0, "the job called sys.exit() while the pool was stopping"),
    Cause.LOST: Ending("nack", 0.0, "no attempts are left; the last one may have lost its lease"),
    Cause.BYSTANDER: Ending("release", 0.0,
                            "its process was killed because of another job's time limit"),
    Cause.BESIDE_CANCELLED: Ending("release", 0.0,
                                   "its process was killed because another job was cancelled")}


def ending_of(cause: Cause, error: BaseException | None = None, policy: Policy = DEFAULT_POLICY,
              attempt: int = 1, seed: int = 0, forgiven: int = 0) -> Ending:
    """Return how to settle a message. `error` is the job's exception, or describes the crash.
    `seed` chooses the jitter, and `forgiven` attempts count for neither retries nor backoff."""
    if cause in _FINAL:
        return _FINAL[cause]
    verb, delay_s, reason = ending = _FIXED.get(cause) or (
        Ending("nack", None, str(error)) if cause is Cause.CRASHED
        else ending_after(error, with_place=True))
    if verb == "reject" or verb == "release" and policy.attempts is None:
        return ending
    is_last = policy.attempts is not None and attempt >= policy.attempts
    if cause in (Cause.RAISED, Cause.SOFT_LIMIT) and verb == "nack" and not is_request(error):
        is_last |= policy.retries is not None and attempt - forgiven > policy.retries
        is_last |= policy.retry_on is not None and not _matches(error, policy.retry_on)
    if is_last:
        return Ending("reject", 0.0, reason)
    if delay_s is None and policy.backoff_s is not None:
        jitter = seed * 0x9E3779B9 % 2**32 / 2**32 / 4      # spreads consecutive numbers evenly
        doubled_s = policy.backoff_s * 2 ** min(attempt - forgiven - 1, _DOUBLINGS_MAX)
        delay_s = min(round(doubled_s * (1 + jitter), 3), policy.backoff_max_s)
    return Ending("nack", delay_s, reason)


def _matches(error: BaseException | None, kinds: tuple[type[BaseException], ...]) -> bool:
    return isinstance(error, kinds) or isinstance(error, BaseExceptionGroup) and any(
        _matches(each, kinds) for each in error.exceptions)


def is_clean_exit(error: BaseException | None) -> bool:
    """Return whether the exception is that of sys.exit(0), which counts as a return."""
    return isinstance(error, SystemExit) and error.code in (0, None)
