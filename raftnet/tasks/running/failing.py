"""Ends a run that has raised an exception: its job is retried, released or made a dead letter.

The job's Control (workers/job/control.py) decides between these. This module first tells it
which attempts count. Usually the pool then settles the message.
"""

import contextlib

from raftnet.client import Outcome, RaftnetError
from raftnet.client.values.endings import Ending
from raftnet.client.values.receipts import settle
from raftnet.tasks.running import forgiving, retrying
from raftnet.tasks.workflows import children, settling
from raftnet.tasks.workflows.checkpoints import Checkpoints
from raftnet.tasks.workflows.events import Inbox
from raftnet.workers import failures
from raftnet.workers.attempts import Cause


def record_failure(
    store: Checkpoints, inbox: Inbox, error: BaseException, is_unstarted: bool
) -> Ending:
    """Count the failed attempt, prepare the job's keys for the next one, and return how the message
    must be settled. `is_unstarted` means that this worker could not start the task."""
    control = store.control
    if not control.forced_cause:  # no cancel or time limit has stopped the job
        if is_unstarted:
            # This worker may lack the task, or have a version with other parameters, as during a
            # deployment. Another worker may be able to run the job, so release it without using an
            # attempt. The call counts these releases in a key, up to the queue's delivery limit.
            control.ending_without_start = retrying.ending_without_start(store.message, error)
        elif control.exception_cause is Cause.SHUTDOWN:
            forgiving.forgive_this_attempt(store)
        else:  # find out how many earlier attempts do not count towards `retries`
            forgiving.count_failure(store, error)
    inbox.reopen(error)  # if a bad event has caused the error, let it be sent again
    # Try to store the job's unsaved state, and to record that it no longer waits for any event.
    settling.prepare_retry(store, inbox)

    ending = control.ending(store.message, error)
    if ending.verb == "reject":
        forgiving.delete_counts(store)
    return ending


def settle_in_worker_if_needed(
    store: Checkpoints, ending: Ending, is_child: bool, has_on_failure: bool
) -> None:
    """Nack or reject the message here in the worker, in the two cases that need it.

    The child of a gather must wake its parent if it becomes a dead letter. A task with `on_failure`
    must then enqueue its notice, also in `app.testing()`, which has no pool. If a request fails
    here, the pool settles the message after all, and a parent wakes up after its own delay."""
    if store.control.forced_cause:
        # After a cancel or a time limit, the pool settles the message, once the job's threads and
        # processes have ended.
        return
    if ending.verb == "release" or not (is_child or has_on_failure):
        return
    message = store.message
    with contextlib.suppress(RaftnetError):
        if has_on_failure:
            outcome = failures.settle_now(message, ending)
        else:
            outcome = settle(message, ending)
        if outcome == Outcome.DEAD_LETTERED and is_child:
            request, _ = message.client.execute(children.take_wake_request(message))
            children.wake_parent(message, request)
