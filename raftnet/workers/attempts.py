"""The rule for how an attempt ends. Pools, workers, Django and `app.testing()` all use it.

An *attempt* is one delivery of a message that counts towards its limits. `ending_of` turns the
attempt's `Cause` and the task's `Policy` into an `Ending`, whose verb settles the message:

    ack       The job is done.
    nack      The job is retried, and has used an attempt.
    release   The job is retried without using an attempt.
    reject    The message becomes a dead letter, or is retried if its queue keeps no dead letters.

Workers call `ending_of` through `Control.ending`, which skips it for a job that they cannot start.
The queue's own delivery limit is not checked here. The nodes enforce it: a nack at that limit
makes the message a dead letter (`_come_back` in machine/operations/deliveries.py).
"""

import enum
from typing import NamedTuple

from raftnet.client.values.endings import (
    ACK,
    CANCELLED,
    Ending,
    ending_after,
    is_request,
)

CRASH = "the worker process "  # the start of a crash's reason, in all releases
_DOUBLINGS_MAX = 63
_GOLDEN_RATIO_HASH = 0x9E3779B9  # its multiples modulo 2**32 are spread evenly
_JITTER_MAX = 0.25  # as a fraction of the delay


class Cause(enum.Enum):
    """Why an attempt has ended, or why a running job is told to stop.

    A pool and its workers exchange the values, so they must not change.
    """

    # The function returned, or called sys.exit(0).
    RETURNED = 1
    # The function raised an exception, which may be a Retry or a Reject.
    RAISED = 2
    # The job failed with an exception that is not the task's fault, such as a wrong argument.
    UNABLE = 3
    # The worker process died while the job was running.
    CRASHED = 4
    # The job exceeded its time limit, or blocked the event loop so that another job did.
    TIME_LIMIT = 5
    # The pool is shutting down, and the job did not finish before that.
    SHUTDOWN = 6
    # The function called sys.exit(0) during a shutdown, so its work may be incomplete.
    INTERRUPTED = 7
    # The job's worker was killed because of another job's time limit.
    BYSTANDER = 8
    # The message is given back before its function was called, for example at a shutdown.
    NOT_STARTED = 9
    # Somebody cancelled the job with `cancel(running=True)`.
    CANCELLED = 10
    # The job exceeded its soft limit, which raises SoftTimeLimit inside the function.
    SOFT_LIMIT = 11
    # The job lost its lease, so the message may already have been delivered again.
    LOST = 12
    # The job's worker was killed because another job was cancelled and did not stop.
    BESIDE_CANCELLED = 13
    # The worker's app has no task with the name in the message.
    UNKNOWN_TASK = 14
    # The job released its own message to continue later, as a waiting workflow does.
    RELEASED_ITSELF = 15


class Policy(NamedTuple):
    """A task's options for retries and time limits.

    If an option is None, the task leaves that decision to its queue or its pool. Workers send the
    first FOR_POOL fields to their pool by position, so their order must not change.
    """

    retries: int | None = None  # the limit on retries after the task's own exceptions
    attempts: int | None = None  # the limit on starts, whatever has ended them
    backoff_s: float | None = None  # the delay before the first retry
    backoff_max_s: float = 86_400.0
    soft_limit_s: float | None = None
    has_on_failure: bool = False  # whether the task has an `on_failure` function
    time_limit_s: float | None = None
    call_limit_s: float | None = None  # set by one call; it can only shorten the time limit
    retry_on: tuple[type[BaseException], ...] | None = None  # other exceptions are not retried


DEFAULT_POLICY = Policy()
FOR_POOL = 6  # the number of Policy fields that a worker sends to its pool

# These causes are no failures, so no policy changes their endings.
_FINAL_ENDINGS = {
    Cause.RETURNED: ACK,
    Cause.CANCELLED: CANCELLED,
    Cause.NOT_STARTED: Ending("release"),
    Cause.RELEASED_ITSELF: Ending("release"),
}

# The endings of the failures that no exception describes, before the policy is applied. A delay of
# None stands for the backoff.
_DEFAULT_ENDINGS = {
    Cause.TIME_LIMIT: Ending("nack", None, "time limit"),
    Cause.SHUTDOWN: Ending("nack", 0.0, "the pool stopped before the job finished"),
    Cause.INTERRUPTED: Ending("nack", 0.0, "the job called sys.exit() while the pool was stopping"),
    Cause.LOST: Ending("nack", 0.0, "no attempts are left; the last one may have lost its lease"),
    Cause.BYSTANDER: Ending(
        "release", 0.0, "its process was killed because of another job's time limit"
    ),
    Cause.BESIDE_CANCELLED: Ending(
        "release", 0.0, "its process was killed because another job was cancelled"
    ),
}


def ending_of(
    cause: Cause,
    error: BaseException | None = None,
    policy: Policy = DEFAULT_POLICY,
    attempt: int = 1,
    seed: int = 0,
    forgiven: int = 0,
) -> Ending:
    """Return how to settle a message: whether its job is retried, and after which delay.

    `error` is the job's exception, or describes the crash. `attempt` is the number of the attempt
    that has ended, starting at 1. `seed` chooses the jitter of the backoff. `forgiven` is the
    number of earlier attempts that count for neither `retries` nor the backoff, such as the
    attempts before a workflow's last stored step.
    """
    if cause in _FINAL_ENDINGS:
        return _FINAL_ENDINGS[cause]

    ending = _default_ending(cause, error)
    if ending.verb == "reject":
        return ending

    # A release uses no attempt. But `policy.attempts` limits every start of a job, so with that
    # option a release continues below and becomes a nack.
    if ending.verb == "release" and policy.attempts is None:
        return ending
    if policy.attempts is not None and attempt >= policy.attempts:
        return Ending("reject", 0.0, ending.reason)

    counted_attempts = attempt - forgiven
    if _uses_a_retry(cause, error, ending):
        if policy.retries is not None and counted_attempts > policy.retries:
            return Ending("reject", 0.0, ending.reason)
        if policy.retry_on is not None and not _matches(error, policy.retry_on):
            return Ending("reject", 0.0, ending.reason)

    delay_s = ending.delay_s
    if delay_s is None:
        delay_s = _backoff_s(policy, counted_attempts, seed)
    return Ending("nack", delay_s, ending.reason)


def _default_ending(cause: Cause, error: BaseException | None) -> Ending:
    """Return the ending of a failed attempt for a task without any options."""
    if cause in _DEFAULT_ENDINGS:
        return _DEFAULT_ENDINGS[cause]
    if cause is Cause.CRASHED:
        return Ending("nack", None, str(error))
    return ending_after(error, with_place=True)


def _uses_a_retry(cause: Cause, error: BaseException | None, ending: Ending) -> bool:
    """Return whether the policy's `retries` and `retry_on` apply to this failure.

    They apply to the task's own exceptions, with two exclusions: a Retry, and an error that says
    that the nodes' memory is full, whose `ending` is a release.
    """
    if cause not in (Cause.RAISED, Cause.SOFT_LIMIT):
        return False
    return ending.verb == "nack" and not is_request(error)


def _matches(error: BaseException | None, types: tuple[type[BaseException], ...]) -> bool:
    """Return whether the exception, or any member of an exception group, has one of the types."""
    if isinstance(error, types):
        return True
    if isinstance(error, BaseExceptionGroup):
        return any(_matches(member, types) for member in error.exceptions)
    return False


def _backoff_s(policy: Policy, attempt: int, seed: int) -> float | None:
    """Return the delay after an attempt, or None if the queue's backoff applies.

    The delay doubles with each attempt, and a jitter adds up to 25%. `seed` determines the jitter,
    and consecutive seeds get very different jitters.
    """
    if policy.backoff_s is None:
        return None
    doublings = min(attempt - 1, _DOUBLINGS_MAX)
    delay_s: float = policy.backoff_s * 2**doublings
    fraction = (seed * _GOLDEN_RATIO_HASH % 2**32) / 2**32
    delay_s *= 1 + fraction * _JITTER_MAX
    return min(round(delay_s, 3), policy.backoff_max_s)


def is_clean_exit(error: BaseException | None) -> bool:
    """Return whether the exception is that of sys.exit(0), which counts as a return."""
    return isinstance(error, SystemExit) and error.code in (0, None)
