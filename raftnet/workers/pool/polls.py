"""The requests of a Poll: which jobs are cancelled, and which have been in a crash.

calls/cancelling.py explains the keys `QUEUE/stop/ID` and `QUEUE/stopped/ID` that are read here.
"""

from raftnet.client.calls import cancelling, messages, workflows
from raftnet.client.calls.operation import Steps
from raftnet.client.calls.retrying import may_heal
from raftnet.client.calls.state import CallerState
from raftnet.client.values.checks import queue_name
from raftnet.errors import RaftnetError
from raftnet.wire.listings import Listed, Query, State
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.attempts import CRASH
from raftnet.workers.core.actions import Poll
from raftnet.workers.core.jobs import READY, Job
from raftnet.workers.pool.cluster import Cluster

_FEW = 8  # up to this many histories are read one by one
_NO_LIMIT = 0xFFFF_FFFF
# An older crash is ignored. A workflow's wait leaves no event in its history, so the last event may
# be a crash of long ago.
_SUSPECTED_MS = 86_400_000


def read(
    caller: CallerState, poll: Poll, counts_crashes: bool
) -> Steps[tuple[set[int], list[Job]]]:
    """Return the ids that have a request to cancel, and the jobs that were cancelled after they
    lost their lease. With `counts_crashes`, also set `crashes` of newly redelivered jobs."""
    requested_ids = yield from cancelling.requested(poll.queue)
    removed = yield from _removed_jobs(caller, poll)
    if counts_crashes:
        redelivered = {}
        for job in poll.jobs:
            if job.message.deliveries > 1 and job.state <= READY and not job.is_polled:
                redelivered[job.message.id] = job
        yield from _count_crashes(poll.queue, redelivered)
    return requested_ids, removed


def _removed_jobs(caller: CallerState, poll: Poll) -> Steps[list[Job]]:
    """Return the jobs whose messages a cancel has removed after their lease was lost. A job is
    checked only from its second poll on."""
    candidates = [job for job in poll.jobs if job.is_polled and not job.is_cancelled]
    keys = [JobKeys(poll.queue, job.message.id).stopped for job in candidates]
    existing_keys = yield from workflows.existing(caller, keys)
    removed = []
    for job, key in zip(candidates, keys, strict=True):
        if key not in existing_keys:
            continue
        # If the message is leased, it has been redriven since the cancel, and its job may continue.
        query = Query(queue_name(poll.queue), State.LEASED, job.message.id, body_bytes_max=0)
        leased = yield messages.read_page(query)
        if not leased.messages:
            removed.append(job)
    return removed


def _count_crashes(queue: str, jobs: dict[int, Job]) -> Steps[None]:
    """Set `crashes` of each job from its message's history. `jobs` is keyed by message id."""
    ids: list[int | None] = list(jobs)
    if len(jobs) > _FEW:
        ids = [None]  # one search of all leased messages
    for message_id in ids:
        now_ms, listed = yield from messages.listing(
            queue_name(queue),
            _NO_LIMIT,
            local=None,
            state="leased",
            id=message_id,
            find=CRASH,
            after=None,
            preview=None,
            requests_max=None,
        )
        for message in listed:
            if message.id in jobs:
                jobs[message.id].crashes = _crashes_in_a_row(message, now_ms)


def _crashes_in_a_row(message: Listed, now_ms: int) -> int:
    """Return how many of the message's latest attempts have ended in a crash."""
    crashes = 0
    for event in reversed(message.history):
        if not event.text.startswith(CRASH.encode()) or event.ended_ms <= now_ms - _SUSPECTED_MS:
            break
        crashes += 1
    return crashes


async def complete_cancels(cluster: Cluster, queue: str, ids: list[int]) -> bool:
    """Complete the requests to cancel these ids. Returns False if the next poll should retry."""
    try:
        await cluster.try_once(lambda caller: cancelling.carry_out(caller, queue, ids))
    except RaftnetError as error:
        return not may_heal(error)
    return True
