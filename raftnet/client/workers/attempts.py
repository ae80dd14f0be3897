"""The rule for how an attempt ends. Pools, workers, Django and `app.testing()` all use it."""

import enum
from typing import NamedTuple

from raftnet.client.values.endings import ACK, Ending, ending_after, is_request


class Cause(enum.Enum):
    """Why an attempt has ended. Pools send the values to workers, so they must not change."""

    RETURNED = 1
    RAISED = 2
    UNABLE = 3          # an exception that is not the task's fault, such as an unknown task
    CRASHED = 4
    TIME_LIMIT = 5
    SHUTDOWN = 6
    INTERRUPTED = 7
    BYSTANDER = 8
    NOT_STARTED = 9


class Policy(NamedTuple):
    """A task's options for retries. By default, only the queue's delivery limit applies."""

    retries: int | None = None


DEFAULT_POLICY = Policy()
_FIXED = {
    Cause.RETURNED: ACK,
    Cause.TIME_LIMIT: Ending("nack", None, "time limit"),
    Cause.SHUTDOWN: Ending("nack", 0.0, "the pool stopped before the job finished"),
    Cause.INTERRUPTED: Ending("nack", 0.0, "the job called sys.exit() while the pool was stopping"),
    Cause.BYSTANDER: Ending("release", 0.0,
                            "its process was killed because of another job's time limit"),
    Cause.NOT_STARTED: Ending("release")}


def ending_of(cause: Cause, error: BaseException | None = None, policy: Policy = DEFAULT_POLICY,
              attempt: int = 1) -> Ending:
    """Return how to settle a message. `error` is the job's exception, or describes the crash."""
    if cause in _FIXED:
        return _FIXED[cause]
    if cause is Cause.CRASHED:
        return Ending("nack", None, str(error))
    ending = ending_after(error, with_place=True)
    if (cause is Cause.RAISED and ending.verb == "nack" and not is_request(error)
            and policy.retries is not None and attempt > policy.retries):
        return Ending("reject", 0.0, ending.reason)
    return ending


def is_clean_exit(error: BaseException | None) -> bool:
    """Return whether the exception is that of sys.exit(0), which counts as a return."""
    return isinstance(error, SystemExit) and error.code in (0, None)
