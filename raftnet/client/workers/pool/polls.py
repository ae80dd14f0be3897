"""The requests of a Poll: which jobs are cancelled, and which have been in a crash."""

import itertools

from raftnet.client.calls import cancelling, messages, workflows
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Steps
from raftnet.client.values.checks import queue_name
from raftnet.client.workers.attempts import CRASH
from raftnet.client.workers.core.actions import Poll
from raftnet.client.workers.core.jobs import READY, Job
from raftnet.wire.listings import Listed, Query, State
from raftnet.wire.reservedkeys import JobKeys

_FEW, _ALL = 8, 0xFFFF_FFFF
_SUSPECTED_MS = 86_400_000      # a wait leaves no event, so a workflow's last one may be very old


def read(caller: CallerState, poll: Poll,
         counts_crashes: bool) -> Steps[tuple[set[int], list[Job]]]:
    """Return the requested ids, and the jobs that were cancelled after they lost their lease."""
    ids = yield from cancelling.requested(poll.queue)
    older = [(JobKeys(poll.queue, job.message.id).stopped, job) for job in poll.jobs
             if job.is_polled and not job.is_cancelled]
    found = yield from workflows.existing(caller, [key for key, _ in older])
    removed = []
    for key, job in older:
        if key in found and not (yield from messages.read_page(Query(
                queue_name(poll.queue), State.LEASED, job.message.id, body_bytes_max=0))).messages:
            removed.append(job)     # else its message has been redriven since the cancel
    if counts_crashes:
        yield from _count_crashes(poll.queue, {
            job.message.id: job for job in poll.jobs
            if job.message.deliveries > 1 and job.state <= READY and not job.is_polled})
    return ids, removed


def _count_crashes(queue: str, jobs: dict[int, Job]) -> Steps[None]:
    """Read the jobs' histories: by id if they are few, and else with one search."""
    for id in jobs if len(jobs) <= _FEW else (None,):
        now_ms, found = yield from messages.listing(queue_name(queue), _ALL, None, "leased", id,
                                                    CRASH, None, None, None)
        for message in found:
            if message.id in jobs:
                jobs[message.id].crashes = _crashes(message, now_ms)


def _crashes(message: Listed, now_ms: int) -> int:
    """Return how many of the message's latest attempts have ended in a crash."""
    return len(list(itertools.takewhile(
        lambda event: event.text.startswith(CRASH.encode())
        and event.ended_ms > now_ms - _SUSPECTED_MS, reversed(message.history))))
