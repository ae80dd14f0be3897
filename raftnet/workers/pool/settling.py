"""Settler: settles the messages of finished jobs, and then counts and logs the jobs.

To settle a message is to acknowledge, nack, release or reject it, or to remove it after a cancel.

If a request with several results is refused, each unstored result is sent alone. One that cannot be
stored fails its job, which is not repeated; only the child of a gather is retried. Like broker.py,
this file awaits only the cluster.
"""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from raftnet.client.calls import cancelling, leases, workflows
from raftnet.client.calls.operation import OPERATION_AT, Command
from raftnet.client.calls.queues import describe
from raftnet.client.values.checks import milliseconds, queue_name, to_bytes
from raftnet.client.values.endings import ACK, CANCELLED, Ending
from raftnet.client.values.receipts import default_consumer, read_leased
from raftnet.client.values.results import JobResult
from raftnet.client.values.statuses import check_status
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import encode_kv_get
from raftnet.wire.queuecommands import Setting, encode_lease, newest_form
from raftnet.wire.queueresults import Outcome
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers import failures
from raftnet.workers.attempts import Cause
from raftnet.workers.core.actions import Lease, Settle
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import Job, by_route
from raftnet.workers.pool import polls
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.combined import Combined
from raftnet.workers.pool.history import History
from raftnet.workers.pool.log import PoolLog
from raftnet.workers.pool.publishing import Publisher
from raftnet.workers.pool.sweeping import Sweeping

_DOUBLINGS_MAX = 63
_SEPARATE_RESULTS_MAX = 16  # in one request
_NO_ROOM = JobResult.failure("the result was not stored, because the nodes have no room left")

_QueueSettings = dict[Setting, int]


class Settler:
    """Carries out the core's Settle requests. `clock` returns the core's time."""

    def __init__(
        self,
        core: PoolCore,
        cluster: Cluster,
        log: PoolLog,
        clock: Callable[[], float],
        publisher: Publisher,
        sweeping: Sweeping,
        history: History | None,
    ) -> None:
        self._core = core
        self._cluster = cluster
        self._log = log
        self._clock = clock
        self._publisher = publisher
        self._sweeping = sweeping
        self._history = history
        # The arguments of a lease are encoded once, because most acknowledgements carry a lease.
        self._encoded_names = {queue: queue_name(queue) for queue in core.settings.queues}
        self._lease_s = core.settings.lease_s
        self._lease_ms = milliseconds(self._lease_s, "lease_s")
        self._consumer = default_consumer().encode()

    async def settle(self, settle: Settle) -> None:
        """Send the request, set the `outcome` of each job, and answer the core."""
        jobs = settle.jobs
        try:
            if settle.ending == ACK:
                await self._acknowledge(jobs, settle)
                children = [job for job in jobs if job.is_child]
                if children:
                    await self._wake_parents(children)
            elif settle.ending == CANCELLED:
                await self._remove_cancelled(jobs)
            elif settle.ending is not None:  # with None, the jobs have settled their messages
                await self._give_back(settle.ending, jobs)
        except RefusedError as error:
            # A request with leases does not follow a move. The core sends its jobs again.
            if error.code == ErrorCode.MOVED and settle.leases is not None:
                self._core.settled(settle, self._clock(), has_moved=True)
                return
            self._conclude(settle, settings_by_queue={})
            raise

        # The log says when a job is retried, which may depend on the backoff of its queue.
        settings_by_queue = {}
        for queue in dict.fromkeys(job.message.queue for job in jobs if _has_backoff(job)):
            with contextlib.suppress(RaftnetError):
                settings_by_queue[queue] = await self._read_settings(queue)
        self._conclude(settle, settings_by_queue)

    async def _read_settings(self, queue: str) -> _QueueSettings:
        question = describe(self._encoded_names[queue], local=None)
        description = await self._cluster.try_once(lambda _: question)
        return description.settings

    def _conclude(self, settle: Settle, settings_by_queue: dict[str, _QueueSettings]) -> None:
        """Answer the core, and pass the jobs to the figures, history, sweeps and log."""
        self._core.settled(settle, self._clock())
        self._publisher.add(settle.jobs)
        if self._history is not None:
            self._history.add(settle.jobs)
        for job in settle.jobs:
            if job.task and job.is_acknowledged:
                self._sweeping.add(job.message)
            if job.started is not None:
                self._log.job(job, _retry_delay_s(job, settings_by_queue.get(job.message.queue)))

    # --- acknowledging

    async def _acknowledge(self, jobs: list[Job], settle: Settle | None = None) -> None:
        """Acknowledge the jobs with their results, and set their outcomes. Either all jobs have a
        result, or none has. With `settle`, also send its leases."""
        results = _results_of(jobs)
        # If the nodes' memory is full, a result is replaced with the short _NO_ROOM. Only a request
        # that cannot get any smaller waits until there is room.
        waits_for_memory = not results or results == [_NO_ROOM]
        try:
            if settle is None or settle.leases is None:
                ack = _ack_of(jobs)
                _set_outcomes(jobs, await self._cluster.perform(lambda _: ack, waits_for_memory))
            else:
                await self._send_with_leases(settle, settle.leases, waits_for_memory)
        except RefusedError as error:
            if error.code == ErrorCode.MOVED or not results:
                raise
            if len(jobs) > 1:  # a receipt is stale, or the results are too large together
                for job in jobs:
                    if job.outcome is None:
                        await self._acknowledge([job])
            elif error.code == ErrorCode.FULL:
                await self._settle_without_room(jobs[0], error)
            else:
                raise

    async def _settle_without_room(self, job: Job, error: RefusedError) -> None:
        """Settle a job whose result the nodes have no room for. The child of a gather is given
        back, and any other job gets a failure as its result."""
        if job.is_child:
            job.result = None
            job.chose_ending = False
            job.cause = Cause.UNABLE
            job.ending = job.ending_for(job.cause, error.with_traceback(None))
            await self._give_back(job.ending, [job])
        else:
            job.result = _NO_ROOM
            await self._acknowledge([job])

    async def _send_with_leases(
        self, settle: Settle, replacing: Sequence[Lease], waits_for_memory: bool
    ) -> None:
        """Acknowledge the jobs, and set their outcomes. After a refusal, some may have one.

        If they fit, the same request has the leases that replace the jobs, and asks for each child
        of a gather whether its parent is waiting."""
        children = [job for job in settle.jobs if job.is_child]
        groups = _groups_to_acknowledge(settle.jobs)
        acks = [_ack_of(group) for group in groups]
        commands = [ack.command for ack in acks]
        commands += map(self._encode_lease, replacing)
        commands += [encode_kv_get(_awaited_key(child)) for child in children]
        request = Combined(commands)
        if not request.fits:
            groups = [settle.jobs]
            acks = [_ack_of(settle.jobs)]
            request = Combined([acks[0].command])
        results = await self._cluster.perform(request, waits_for_memory)

        # These two are empty if the acknowledgement was sent alone.
        lease_results = results[len(acks) :]
        awaited_results = lease_results[len(replacing) :]
        for lease, (status, payload) in zip(replacing, lease_results, strict=False):
            messages = read_leased(status, payload, lease_s=self._lease_s, queue=lease.queue)
            if messages or status == Status.EMPTY:
                self._core.leasing.replaced(settle, lease, messages)
            else:
                self._core.leasing.replaced(settle, lease, None)  # the lease was refused
        for group, ack, (status, payload) in zip(groups, acks, results, strict=False):
            if status == Status.OK:
                _set_outcomes(group, ack.read(status, payload))
        for ack, (status, payload) in zip(acks, results, strict=False):
            check_status(status, payload, ack.command[OPERATION_AT])
        for child, (status, _) in zip(children, awaited_results, strict=False):
            child.is_child = status != Status.EMPTY  # without the key, no parent needs waking

    def _encode_lease(self, lease: Lease) -> bytes:
        command = encode_lease(
            self._encoded_names[lease.queue],
            self._lease_ms,
            lease.count,
            wait_ms=0,
            consumer=self._consumer,
        )
        return newest_form(command)

    async def _wake_parents(self, children: list[Job]) -> None:
        """Wake the parents of the children that have ended for good. If this fails, a parent wakes
        by its timer."""
        ended = [
            job for job in children if job.is_acknowledged or job.outcome == Outcome.DEAD_LETTERED
        ]
        for jobs in by_route(ended, self._cluster).values():
            with contextlib.suppress(RaftnetError):
                keys = [_awaited_key(job) for job in jobs]
                await self._cluster.try_once(partial(workflows.wake_parents, requests=keys))

    # --- the other endings

    async def _remove_cancelled(self, jobs: list[Job]) -> None:
        """Remove the messages of cancelled jobs, which are all of one queue."""
        messages = [job.message for job in jobs]
        outcomes = await self._cluster.perform(partial(cancelling.remove_leased, leased=messages))
        _set_outcomes(jobs, outcomes)
        ids = [message.id for message in messages]
        await polls.complete_cancels(self._cluster, messages[0].queue, ids)

    async def _give_back(self, ending: Ending, jobs: list[Job]) -> None:
        """Nack, release or reject the jobs' messages. A failed job whose task has `on_failure`
        needs a request of its own (failures.py)."""
        alone = []
        together = []
        for job in jobs:
            if job.policy.has_on_failure and ending.verb != "release":
                alone.append(job)
            else:
                together.append(job)
        if together:
            await self._give_back_together(ending, together)
        for job in alone:
            job.outcome, warning = await self._cluster.perform(
                partial(failures.settle, message=job.message, ending=ending)
            )
            if warning:
                self._log.warn(warning)

    async def _give_back_together(self, ending: Ending, jobs: list[Job]) -> None:
        """Give messages back in one request."""
        messages = [job.message for job in jobs]
        outcomes = await self._cluster.perform(
            partial(leases.settle, receipts=messages, ending=ending)
        )
        for job, outcome in zip(jobs, outcomes, strict=True):
            job.ending = ending
            job.outcome = outcome


def _results_of(jobs: list[Job]) -> list[JobResult]:
    return [job.result for job in jobs if job.result is not None]


def _ack_of(jobs: list[Job]) -> Command[list[Outcome]]:
    """Return one command that acknowledges the jobs, with their results if they have any."""
    messages = [job.message for job in jobs]
    results = _results_of(jobs)
    if results:
        return leases.ack_results(messages, results)
    return leases.ack(messages)


def _groups_to_acknowledge(jobs: list[Job]) -> list[list[Job]]:
    """Divide the jobs of a request among its commands.

    For a few results, separate commands cost the nodes less than a transaction. But the jobs of
    several queues stay together, so that a move of one queue refuses all of them."""
    queues = {job.message.queue for job in jobs}
    has_few_results = jobs[0].result is not None and len(jobs) <= _SEPARATE_RESULTS_MAX
    if has_few_results and len(queues) == 1:
        return [[job] for job in jobs]
    return [jobs]


def _set_outcomes(jobs: list[Job], outcomes: list[Outcome]) -> None:
    for job, outcome in zip(jobs, outcomes, strict=True):
        job.outcome = outcome


def _awaited_key(child: Job) -> bytes:
    """Return the key that exists while a parent is waiting for this child."""
    return to_bytes(JobKeys(child.message.queue, child.message.id).awaited)


def _has_backoff(job: Job) -> bool:
    """Return whether a settled job is retried after its queue's backoff. That includes a rejected
    job whose queue has no dead-letter queue."""
    assert job.ending is not None
    leaves_delay_to_queue = job.ending.verb == "reject" or job.ending.delay_s is None
    return leaves_delay_to_queue and job.outcome == Outcome.DONE


def _retry_delay_s(job: Job, settings: _QueueSettings | None) -> float | None:
    """Return the time until a job's retry, or None if that is not known."""
    assert job.ending is not None
    if not _has_backoff(job):
        return job.ending.delay_s
    if settings is None:
        return None
    doublings = min(job.message.deliveries - 1, _DOUBLINGS_MAX)
    backoff_ms = settings[Setting.BACKOFF_MS] << doublings
    return min(backoff_ms, settings[Setting.BACKOFF_MAX_MS]) / 1000
