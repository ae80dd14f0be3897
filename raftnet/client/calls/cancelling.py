"""Cancelling jobs that may be running (docs/internals/details.md, Stopping a job).

A leased message cannot be removed, so it gets the key `QUEUE/stop/ID`, which pools read. Whoever
then finds the message gone cancels its children, and replaces that key with `QUEUE/stopped/ID`, for
a run that has lost its lease. Every function here can safely be repeated.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from raftnet.client.calls import keys, leases, messages, stepreader, workflows
from raftnet.client.calls.execute import execute
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Steps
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

_STOPPED_S = 3600


def cancel_running(caller: CallerState, queue: str, ids: Iterable[int] | int) -> Steps[IdOutcomes]:
    """Cancel messages and their children. A job that may be running has the outcome "stopping"."""
    if len(queue_name(queue)) > JOB_QUEUE_BYTES_MAX:
        raise MalformedError(
            "running jobs can be cancelled only in a queue whose name has at most "
            f"{JOB_QUEUE_BYTES_MAX} bytes: use a shorter name"
        )
    outcomes, gone = yield from _cancel_or_request(caller, queue, ids)
    yield from _conclude(caller, gone)
    unknown = {job.result: job.id for job in gone if outcomes[job.id] == "unknown"}
    for key in sorted((yield from workflows.existing(caller, list(unknown)))):
        item = yield keys.get(key, None)
        if item and JobOutcome.of(item.value) == ("failed", b"purged"):  # by purge --leased
            outcomes[unknown[key]] = "stopping"
    return outcomes


def _cancel_or_request(
    caller: CallerState, queue: str, ids: Iterable[int] | int
) -> Steps[tuple[IdOutcomes, list[JobKeys]]]:
    """Return the outcomes, and the jobs that are no longer in the queue."""
    outcomes = yield from messages.cancel(caller, queue_name(queue), ids)
    gone = _gone(queue, outcomes)
    if leased := [id for id, word in outcomes.items() if word == "leased"]:
        yield from workflows.execute_all(
            caller, [{"put": JobKeys(queue, id).stop, "value": "", "ttl": KEPT_S} for id in leased]
        )
        # A pool that has given a message back by now may not read the requests again.
        gone += _gone(queue, (yield from messages.cancel(caller, queue_name(queue), leased)))
    outcomes |= dict.fromkeys(leased, "stopping")
    return outcomes, gone


def _gone(queue: str, outcomes: IdOutcomes) -> list[JobKeys]:
    return [JobKeys(queue, id) for id, word in outcomes.items() if word != "leased"]


def _conclude(caller: CallerState, gone: list[JobKeys]) -> Steps[None]:
    """Cancel the descendants of removed jobs, and close their requests. A parent is always removed
    before its children, or it would see them fail."""
    families, seen = [gone], set(gone)
    while families:
        for queue, ids in (yield from _child_ids(caller, families.pop(), seen)).items():
            families.append((yield from _cancel_or_request(caller, queue, ids))[1])
    yield from workflows.execute_all(
        caller,
        [
            operation
            for job in gone
            for operation in (
                {"put": job.stopped, "value": "", "ttl": _STOPPED_S},
                {"delete": job.stop},
            )
        ],
    )


def _child_ids(
    caller: CallerState, jobs: list[JobKeys], seen: set[JobKeys]
) -> Steps[dict[str, list[int]]]:
    """Return the ids of the children that are not in `seen`, by queue, and add them to it."""
    ids_by_queue = defaultdict(list)
    existing_keys = yield from workflows.existing(caller, [job.steps for job in jobs])
    for job in jobs:
        if job.steps not in existing_keys:
            continue
        head_item = yield keys.get(job.steps, None)
        for child in (yield from stepreader.read_unread_children(job, head_item)):
            if child not in seen:
                seen.add(child)
                ids_by_queue[child.queue].append(child.id)
    return ids_by_queue


# --- in a pool


def requested(queue: str) -> Steps[set[int]]:
    """Return the ids of the messages that have an open request."""
    prefix = queue_name(queue) + reservedkeys.STOP.folder_bytes
    names = [
        key[len(prefix) :] for key, _, value in (yield from list_keys(prefix)) if not value
    ]  # a key with a value belongs to the user's program
    return {
        int(name) for name in names if name.isdigit() and name[:1] != b"0" and int(name) <= U64_MAX
    }


def carry_out(caller: CallerState, queue: str, ids: Sequence[int]) -> Steps[None]:
    """Complete the requests for those of the messages that are not leased."""
    outcomes = yield from messages.cancel(caller, queue_name(queue), ids)
    yield from _conclude(caller, _gone(queue, outcomes))


def remove_leased(caller: CallerState, leased: list[LeasedMessage]) -> Steps[list[Outcome]]:
    """End the leases of one queue's stopped jobs. Call `carry_out` next."""
    try:
        return (
            yield from execute(
                caller,
                [
                    {"release": leased, "delay": CANCELLED.delay_s},
                    {"cancel": leased[0].queue, "ids": [message.id for message in leased]},
                ],
                None,
            )
        )[0]
    except RefusedError as error:
        if error.status != Status.ABORTED:  # else a lease has been lost
            raise
    return (yield leases.release_command([*leased], CANCELLED.delay_s or 0))
