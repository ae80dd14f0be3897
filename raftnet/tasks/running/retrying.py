"""Cases in which attempts are not counted in the usual way.

The nodes count every failed delivery, and client/workers/attempts.py decides from that count
whether a job is retried. But a job that a worker cannot start must use no attempt, and a Retry must
use none of the task's `retries`. A workflow's count also starts again with each stored step, and
omits the attempts that a shutdown has ended. In these cases, the worker applies the queue's retry
settings itself.
"""

import contextlib
import time

from raftnet.client import LeasedMessage, RaftnetError
from raftnet.client.calls.retrying import may_heal
from raftnet.client.values.endings import FULL_DELAY_S, Ending, ending_after, is_request
from raftnet.client.values.settings import Settings
from raftnet.client.values.unstarted import Unstarted
from raftnet.client.workers.attempts import Policy
from raftnet.tasks.workflows.checkpoints import (
    DAY_S,
    FORGIVEN,
    RETRY_REQUESTS,
    Checkpoints,
    Leaving,
)
from raftnet.wire.reservedkeys import JobKeys

_DOUBLINGS_MAX = 63
_UNCOUNTED_DELAY_S = FULL_DELAY_S       # as short as the delay when the nodes' memory is full
_UNKNOWN_TASK_MARK = "raftnet_unknown_task"


# --- a job that this worker cannot start


def unknown_task_error(quoted_name: str) -> LookupError:
    """Return the error for a message whose task this worker does not have.

    It is a plain LookupError, because users see the class's name in a job's history and in Django's
    records. An attribute marks it for `is_unknown_task`."""
    error = LookupError(f"this worker has no task {quoted_name}")
    setattr(error, _UNKNOWN_TASK_MARK, True)
    return error


def is_unknown_task(error: BaseException) -> bool:
    """Return whether the error comes from `unknown_task_error`."""
    return type(error) is LookupError and hasattr(error, _UNKNOWN_TASK_MARK)


def ending_without_start(message: LeasedMessage, error: BaseException) -> Ending | None:
    """Return how to settle a job that this worker cannot start, but another one may.

    The job is released with the queue's backoff, which uses no attempt. These releases are counted
    in a key, and at the queue's delivery limit the job is rejected. None means that the usual rules
    apply instead."""
    usual_ending = ending_after(error, with_place=True)     # its reason names the file and line
    if usual_ending.verb != "nack":     # only a nack would use an attempt
        return None
    try:
        return _count_unstarted(message, usual_ending.reason)
    except RaftnetError as request_error:
        if may_heal(request_error):     # an outage, for example: release it without counting
            return Ending("release", _UNCOUNTED_DELAY_S, usual_ending.reason)
        # The key can never be written, for example because its name is too long. Use an attempt,
        # or the job would be released for ever.
        return None


def _count_unstarted(message: LeasedMessage, reason: str) -> Ending:
    """Count this delivery in the job's key `unstarted`, because the nodes count no release. Returns
    a release with the queue's backoff, or a reject at the queue's delivery limit."""
    client = message.client
    key = JobKeys(message.queue, message.id).unstarted
    deliveries = Unstarted.of(client.kv_get(key)).deliveries + 1
    settings = client.queue(message.queue).describe().settings
    if 0 < settings["delivery_limit"] <= deliveries:
        client.execute([{"delete": key}])
        return Ending("reject", 0.0, reason)
    delay_s = _backoff_s(settings, deliveries)
    record = Unstarted(deliveries, reason, time.time() + delay_s)
    client.execute([{"put": key, "json": record._asdict(), "ttl": delay_s + DAY_S}])
    return Ending("release", delay_s, reason)


# --- attempts that use no retry


def forgive_this_attempt(store: Checkpoints) -> None:
    """Let the current attempt count neither towards the task's retries nor towards its backoff."""
    store.note({FORGIVEN: store.entries.get(FORGIVEN, 0) + 1})


def count_failure(store: Checkpoints, error: BaseException) -> None:
    """Tell the job's Control how many earlier attempts do not count for this exception. If it is a
    Retry, later exceptions will not count this attempt.

    If a step was stored in attempt 4, for example, a failure of that attempt counts as the first.
    """
    control = store.control
    with contextlib.suppress(Leaving):      # if the read fails, nothing is forgiven
        if is_request(error) and ending_after(error).verb == "nack":
            control.forgiven = _count_retry_request(store)
        else:
            control.forgiven = _forgiven_attempts(store)
    if control.forgiven and control.policy.backoff_s is None:
        failures = store.message.deliveries - control.forgiven
        control.queue_backoff_s = _queue_backoff_s(store.message, failures)


def delete_counts(store: Checkpoints) -> None:
    """Delete the key of a job that becomes a dead letter, unless a redrive needs its steps."""
    if store.is_used and not store.is_workflow:
        with contextlib.suppress(Leaving):      # the key expires by itself
            store.execute(store.deletes())


def _count_retry_request(store: Checkpoints) -> int:
    """Note a Retry, and return the number of earlier attempts that do not lengthen its backoff.
    Other Retry exceptions do lengthen it, so that a job that polls slows down."""
    counts_failures = _counts_failures(store.control.policy)
    if not (counts_failures or store.is_read):
        return 0
    forgiven: int = store.entries.get(FORGIVEN, 0)
    requests: int = store.entries.get(RETRY_REQUESTS, 0)
    if counts_failures:
        store.note({FORGIVEN: forgiven + 1, RETRY_REQUESTS: requests + 1})
    return max(forgiven - requests, 0)


def _forgiven_attempts(store: Checkpoints) -> int:
    """Return the number of earlier attempts that count for neither `retries` nor the backoff."""
    if not store.is_read:
        # Most jobs have no entries, so spend a request only if they could change the outcome.
        could_matter = store.message.deliveries > 1 and _counts_failures(store.control.policy)
        if not (could_matter and store.exists()):
            return 0
    forgiven: int = store.entries.get(FORGIVEN, 0)
    return forgiven


def _counts_failures(policy: Policy) -> bool:
    """Return whether a task has an option that depends on the number of its failures."""
    return bool(policy.retries) or policy.backoff_s is not None


def _queue_backoff_s(message: LeasedMessage, failures: int) -> float | None:
    """Return the queue's delay after this many failures, or None if it cannot be read."""
    try:
        settings = message.client.queue(message.queue).describe().settings
    except RaftnetError:
        return None
    return _backoff_s(settings, failures)


def _backoff_s(settings: Settings, failures: int) -> float:
    """Return the delay after this many failures, which doubles from the queue's `backoff`."""
    doubled_s = settings["backoff"] * 2 ** min(failures - 1, _DOUBLINGS_MAX)
    return min(doubled_s, settings["backoff_max"])
