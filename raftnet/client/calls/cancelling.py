"""Cancelling jobs that may be running (stored-formats.md, Stopping a job).

A leased message cannot be removed, so it gets a *stop request*: the key `QUEUE/stop/ID`. The worker
pool that runs the job reads that key, stops the job, and removes the message.

Once the message is gone, a client or pool *concludes* the cancellation. It cancels the job's
*children*, the jobs that it has started as a workflow. It also replaces the stop request with the
key `QUEUE/stopped/ID`, in case a worker that has lost its lease is still running the job.

Every function here can safely be repeated. A JobKeys object is a job's queue and id, and its
attributes are the names of the job's keys.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from raftnet.client.calls import keys, leases, messages, stepreader, workflows
from raftnet.client.calls.execute import execute
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.calls.operation import Steps
from raftnet.client.calls.state import CallerState
from raftnet.client.values.checks import U64_MAX, queue_name
from raftnet.client.values.endings import CANCELLED
from raftnet.client.values.messages import IdOutcomes
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.results import JobOutcome
from raftnet.client.values.storedsteps import KEPT_S
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire import reservedkeys
from raftnet.wire.commands import Status
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.queueresults import Outcome
from raftnet.wire.reservedkeys import JobKeys

_STOPPED_S = 3600  # the time to live of the key `QUEUE/stopped/ID`


def cancel_running(caller: CallerState, queue: str, ids: Iterable[int] | int) -> Steps[IdOutcomes]:
    """Cancel messages and their children. A job that may be running has the outcome "stopping"."""
    if len(queue_name(queue)) > JOB_QUEUE_BYTES_MAX:
        raise MalformedError(
            "running jobs can be cancelled only in a queue whose name has at most "
            f"{JOB_QUEUE_BYTES_MAX} bytes: use a shorter name"
        )
    outcomes, gone = yield from _cancel_or_request(caller, queue, ids)
    yield from _conclude(caller, gone)
    # A job that `purge --leased` has removed is unknown to its queue, but may still be running. It
    # is recognized by the failure "purged" in its result key.
    unknown_id_by_key = {job.result: job.id for job in gone if outcomes[job.id] == "unknown"}
    result_keys = yield from workflows.existing(caller, list(unknown_id_by_key))
    for key in sorted(result_keys):
        item = yield keys.get(key, local=None)
        if item and JobOutcome.of(item.value) == ("failed", b"purged"):
            outcomes[unknown_id_by_key[key]] = "stopping"
    return outcomes


def _cancel_or_request(
    caller: CallerState, queue: str, ids: Iterable[int] | int
) -> Steps[tuple[IdOutcomes, list[JobKeys]]]:
    """Cancel the messages that are not leased, and store a stop request for each leased one.
    Return the outcome for each id, and the jobs that are no longer in the queue."""
    outcomes = yield from messages.cancel(caller, queue_name(queue), ids)
    gone = _gone(queue, outcomes)
    leased = [id for id, outcome in outcomes.items() if outcome == "leased"]
    if leased:
        # The time to live, 90 days, removes a stop request that no pool ever carries out.
        requests = [{"put": JobKeys(queue, id).stop, "value": "", "ttl": KEPT_S} for id in leased]
        yield from workflows.execute_all(caller, requests)
        # A pool may have given a message back before its stop request was stored, and would then
        # never see the request. Such a message is no longer leased, so a second cancel removes it.
        second_outcomes = yield from messages.cancel(caller, queue_name(queue), leased)
        gone += _gone(queue, second_outcomes)
    # Every message that was leased counts as "stopping", even if the second cancel removed it.
    outcomes |= dict.fromkeys(leased, "stopping")
    return outcomes, gone


def _gone(queue: str, outcomes: IdOutcomes) -> list[JobKeys]:
    """Return the jobs that are no longer in the queue after a cancel with these outcomes."""
    return [JobKeys(queue, id) for id, outcome in outcomes.items() if outcome != "leased"]


def _conclude(caller: CallerState, gone: list[JobKeys]) -> Steps[None]:
    """Conclude the cancellation of the jobs in `gone`, whose messages are removed.

    First cancel their descendants, from the top down, so that no parent sees its children fail.
    Then replace the stop request of each job in `gone` with the key `stopped`.
    """
    parent_lists = [gone]  # removed jobs whose children are not cancelled yet
    seen = set(gone)
    while parent_lists:
        children = yield from _child_ids(caller, parent_lists.pop(), seen)
        for queue, ids in children.items():
            _, gone_children = yield from _cancel_or_request(caller, queue, ids)
            parent_lists.append(gone_children)
    operations: list[dict] = []
    for job in gone:
        operations.append({"put": job.stopped, "value": "", "ttl": _STOPPED_S})
        operations.append({"delete": job.stop})
    yield from workflows.execute_all(caller, operations)


def _child_ids(
    caller: CallerState, jobs: list[JobKeys], seen: set[JobKeys]
) -> Steps[dict[str, list[int]]]:
    """Return the ids of the children whose results these jobs have not read yet, by queue. Children
    that are in `seen` are left out, and the others are added to it."""
    ids_by_queue = defaultdict(list)
    # A workflow records its children in its key `steps`. Other jobs have no such key.
    existing_keys = yield from workflows.existing(caller, [job.steps for job in jobs])
    for job in jobs:
        if job.steps not in existing_keys:
            continue
        steps_item = yield keys.get(job.steps, local=None)
        children = yield from stepreader.read_unread_children(job, steps_item)
        for child in children:
            if child not in seen:
                seen.add(child)
                ids_by_queue[child.queue].append(child.id)
    return ids_by_queue


# --- in a pool


def requested(queue: str) -> Steps[set[int]]:
    """Return the ids of the queue's messages that have a stop request."""
    prefix = queue_name(queue) + reservedkeys.STOP.folder_bytes  # QUEUE/stop/
    rows = yield from list_keys(prefix)
    ids = set()
    for key, _, value in rows:
        if value:  # a stop request is empty, so this key belongs to the user's program
            continue
        digits = key[len(prefix) :]
        if digits.isdigit() and not digits.startswith(b"0") and int(digits) <= U64_MAX:
            ids.add(int(digits))
    return ids


def carry_out(caller: CallerState, queue: str, ids: Sequence[int]) -> Steps[None]:
    """Remove these messages, which have stop requests, and conclude their cancellation. Messages
    that are still leased stay, and keep their stop requests."""
    outcomes = yield from messages.cancel(caller, queue_name(queue), ids)
    yield from _conclude(caller, _gone(queue, outcomes))


def remove_leased(caller: CallerState, leased: list[LeasedMessage]) -> Steps[list[Outcome]]:
    """Remove the messages of stopped jobs of one queue, and return each release's outcome.

    A leased message cannot be cancelled, so one transaction releases and then cancels them. If one
    of the leases is lost, the transaction fails, and the messages are only released, with a delay.
    In both cases, call `carry_out` next: it removes the remaining messages, and concludes the
    cancellation.
    """
    # The delay keeps other workers from leasing a released message before it is cancelled.
    delay_s = CANCELLED.delay_s or 0
    operations: list[dict] = [
        {"release": leased, "delay": delay_s},
        {"cancel": leased[0].queue, "ids": [message.id for message in leased]},
    ]
    try:
        release_outcomes, _ = yield execute(caller, operations, when=None)  # no conditions
        return release_outcomes
    except RefusedError as error:
        if error.status != Status.ABORTED:  # ABORTED means that a lease has been lost
            raise
    return (yield leases.release([*leased], delay_s))
