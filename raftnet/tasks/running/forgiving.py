"""The attempts that use none of a task's `retries`, and do not lengthen its backoff.

The nodes count every failed delivery, and workers/attempts.py decides from that count
whether a job is retried. But a Retry must use no retry. A workflow's count also starts again with
each stored step, and omits the attempts that a shutdown has ended. The worker stores the number of
these *forgiven* attempts beside the job's steps, and then applies the queue's backoff itself.
"""

import contextlib

from raftnet.client import LeasedMessage, RaftnetError
from raftnet.client.values.endings import ending_after, is_request
from raftnet.tasks.running.retrying import backoff_s
from raftnet.tasks.workflows.checkpoints import (
    FORGIVEN,
    RETRY_REQUESTS,
    Checkpoints,
    Leaving,
)
from raftnet.workers.attempts import Policy


def forgive_this_attempt(store: Checkpoints) -> None:
    """Let the current attempt count neither towards the task's retries nor towards its backoff."""
    store.note({FORGIVEN: store.entries.get(FORGIVEN, 0) + 1})


def count_failure(store: Checkpoints, error: BaseException) -> None:
    """Tell the job's Control how many earlier attempts do not count for this exception. If it is a
    Retry, later exceptions will not count this attempt.

    If a step was stored in attempt 4, for example, a failure of that attempt counts as the first.
    """
    control = store.control
    with contextlib.suppress(Leaving):  # if the read fails, nothing is forgiven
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
        with contextlib.suppress(Leaving):  # the key expires by itself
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
    return backoff_s(settings, failures)
