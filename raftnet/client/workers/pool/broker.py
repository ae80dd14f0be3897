"""Broker: sends the core's requests to the cluster, passes the answers back, and logs each job.

If a request with several results is refused, each is sent alone. A result that cannot be stored
fails its job, which is not repeated; only the child of a gather is retried. This file awaits only
the cluster, so the seeded test runs it without an event loop.
"""

import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from raftnet.client.calls import cancelling, leases, workflows
from raftnet.client.calls.dequeues import WAIT_PIECE_S
from raftnet.client.calls.heldleases import lost_text
from raftnet.client.calls.queues import describe
from raftnet.client.calls.retrying import may_heal
from raftnet.client.calls.steps import OPERATION_AT, Command
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.values.checks import milliseconds, queue_name, to_bytes
from raftnet.client.values.endings import ACK, CANCELLED, Ending
from raftnet.client.values.receipts import LeasedMessage, default_consumer, read_leased
from raftnet.client.values.results import JobResult
from raftnet.client.values.statuses import check_status, is_too_old
from raftnet.client.workers import failures
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.core.actions import (
    Cancel,
    Describe,
    Extend,
    Lease,
    Poll,
    Request,
    Requeue,
    Settle,
)
from raftnet.client.workers.core.core import PoolCore
from raftnet.client.workers.core.jobs import Job, by_route
from raftnet.client.workers.pool import polls
from raftnet.client.workers.pool.cluster import Call, Cluster
from raftnet.client.workers.pool.combined import Combined
from raftnet.client.workers.pool.log import PoolLog
from raftnet.client.workers.pool.publishing import Publisher
from raftnet.client.workers.pool.sweeping import Sweeping
from raftnet.config import MachineConfig
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import encode_kv_get
from raftnet.wire.queuecommands import Setting, encode_lease, newest_form
from raftnet.wire.queueresults import Outcome
from raftnet.wire.reservedkeys import JobKeys

_HELD_BACK_S = 0.5          # how long a burst waits before it checks that messages are still ready
_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_DOUBLINGS_MAX = 63
_FULL = JobResult.failure("the result was not stored, because the nodes have no room left")


class Broker:
    """The requests of one pool. `clock` returns the core's time."""

    def __init__(self, core: PoolCore, cluster: Cluster, log: PoolLog,
                 clock: Callable[[], float]) -> None:
        self.sweeping, self.publisher = Sweeping(cluster), Publisher(core, cluster, clock)
        self._core, self._cluster, self._log, self._clock = core, cluster, log, clock
        self._names = {queue: queue_name(queue) for queue in core.settings.queues}
        self._lease_s = core.settings.lease_s
        self._lease_ms = milliseconds(self._lease_s, "lease_s")
        self._consumer = default_consumer().encode()

    def perform(self, request: Request) -> Coroutine[Any, Any, None]:
        """Send a request until it is answered. An exception must end the pool."""
        if isinstance(request, Settle):
            return self._settle(request)
        if isinstance(request, Lease):
            return self._lease(request)
        if isinstance(request, Poll):
            return self._poll(request)
        if isinstance(request, Cancel):
            return self._cancel(request)
        if isinstance(request, Describe):
            return self._read_limits(request.queue)
        return self._extend(request) if isinstance(request, Extend) else self._requeue(request)

    def _describe(self, queue: str) -> Call:
        return lambda caller: describe(caller, self._names[queue], None)

    async def _read_limits(self, queue: str) -> None:
        is_unlimited = False
        with contextlib.suppress(RaftnetError):
            found = await self._cluster.try_once(self._describe(queue))
            is_unlimited = not (found.bound or found.settings.get(Setting.RATE_PER_DAY)
                                or found.settings.get(Setting.LEASED_MAX))
        self._core.prefetching.described(queue, is_unlimited)

    async def _lease(self, lease: Lease) -> None:
        is_burst = self._core.settings.burst
        wait_s = (_HELD_BACK_S if is_burst else WAIT_PIECE_S) if lease.waits else 0
        messages = await self._cluster.perform(lambda caller: leases.lease(
            caller, self._names[lease.queue], self._lease_s, lease.count, wait_s, None))
        if messages or not is_burst:
            self._core.leasing.leased(lease, messages)
        else:
            found = await self._cluster.perform(self._describe(lease.queue))
            self._core.leasing.leased(lease, [], found.ready > 0 and not found.bound,
                                      bool(found.bound) and not found.settings.get("paused"))

    async def _extend(self, extend: Extend) -> None:
        stale = []
        for at in range(0, len(extend.jobs), _RECEIPTS_MAX):
            jobs = extend.jobs[at:at + _RECEIPTS_MAX]
            command = leases.extend([job.message.receipt for job in jobs], self._lease_s)
            try:
                outcomes = await self._cluster.try_once(lambda _: command)  # noqa: B023  # used now
                stale += [job for job, outcome in zip(jobs, outcomes) if outcome == Outcome.STALE]
            except RaftnetError as error:       # the next round tries again
                if is_shut_out(error):
                    self._log.warn(f"leases are no longer extended: {error}")
                    for job in jobs:
                        job.message.note_end()
        for job in self._core.extended(extend, stale):
            self._log.warn(lost_text(job.message, self._lease_s))

    async def _requeue(self, requeue: Requeue) -> None:
        try:
            await self._refund([job.message for job in requeue.jobs])
        except RefusedError as error:
            if not is_too_old(error):       # else they stay, because a nack would use an attempt
                raise
        self._core.requeued(requeue)

    async def _refund(self, messages: list[LeasedMessage]) -> None:
        """An older cluster cannot refund, so it gets only the messages of queues without a rate."""
        try:
            await self._cluster.perform(lambda _: leases.refund(messages))
        except RefusedError as error:
            if error.limit != "delay_ms_max":
                raise
            for queue in dict.fromkeys(message.queue for message in messages):
                found = await self._cluster.perform(self._describe(queue))
                if found.settings.get(Setting.RATE_PER_DAY):
                    messages = [message for message in messages if message.queue != queue]
            if messages:
                await self._cluster.perform(lambda _: leases.release_command(messages))

    # --- cancelling

    async def _poll(self, poll: Poll) -> None:
        try:
            ids, removed = await self._cluster.try_once(
                lambda caller: polls.read(caller, poll, self._core.settings.concurrency > 1))
        except RaftnetError as error:
            ids, removed = None if may_heal(error) else set(), []
        self._core.polled(poll, ids, removed, self._clock())

    async def _cancel(self, cancel: Cancel) -> None:
        self._core.polling.cancelled(cancel, await self._carry_out(*cancel))

    async def _carry_out(self, queue: str, ids: list[int]) -> bool:
        """Complete requests to cancel. Returns False if the next poll should try again."""
        try:
            await self._cluster.try_once(lambda caller: cancelling.carry_out(caller, queue, ids))
        except RaftnetError as error:
            return not may_heal(error)
        return True

    async def _remove(self, jobs: list[Job]) -> None:
        leased = [job.message for job in jobs]
        outcomes = await self._cluster.perform(partial(cancelling.remove_leased, leased=leased))
        for job, outcome in zip(jobs, outcomes, strict=True):
            job.outcome = outcome
        await self._carry_out(leased[0].queue, [message.id for message in leased])

    # --- settling

    async def _settle(self, settle: Settle) -> None:
        jobs, backoffs = settle.jobs, {}
        try:
            if settle.ending == ACK:
                await self._acknowledge(jobs, settle)
                if children := [job for job in jobs if job.is_child]:
                    await self._wake_parents(children)
            elif settle.ending == CANCELLED:
                await self._remove(jobs)
            elif settle.ending is not None:
                await self._give_back(settle.ending, jobs)
        except RefusedError as error:
            if error.code == ErrorCode.MOVED and settle.leases is not None:
                return self._core.settled(settle, self._clock(), has_moved=True)
            self._conclude(settle, {})
            raise
        for queue in dict.fromkeys(job.message.queue for job in jobs if _has_backoff(job)):
            with contextlib.suppress(RaftnetError):     # only the log needs it
                backoffs[queue] = (await self._cluster.try_once(self._describe(queue))).settings
        self._conclude(settle, backoffs)

    def _conclude(self, settle: Settle, backoffs: dict[str, dict[Setting, int]]) -> None:
        self._core.settled(settle, self._clock())
        self.publisher.add(settle.jobs)
        for job in settle.jobs:
            if job.task and job.is_acknowledged:
                self.sweeping.add(job.message)
            if job.started is not None:
                self._log.job(job, _delay_s(job, backoffs.get(job.message.queue)))

    async def _acknowledge(self, jobs: list[Job], settle: Settle | None = None) -> None:
        messages = [job.message for job in jobs]
        results = [job.result for job in jobs if job.result is not None]
        try:
            outcomes = await self._send_with_leases(
                leases.ack_results(messages, results) if results else leases.ack(messages), settle,
                waits_for_memory=results in ([], [_FULL]))
        except RefusedError as error:
            if error.code == ErrorCode.MOVED or not results:
                raise
            if is_too_old(error):       # so the cluster has no jobs
                for job in jobs:
                    job.result = None
                await self._acknowledge(jobs)
            elif len(jobs) > 1:         # a receipt is stale, or the results are too large together
                for job in jobs:
                    await self._acknowledge([job])
            elif error.code == ErrorCode.FULL and (job := jobs[0]).is_child:
                job.result, job.is_requested = None, False
                job.cause = Cause.UNABLE
                job.ending = job.ending_for(job.cause, error.with_traceback(None))
                await self._give_back(job.ending, jobs)
            elif error.code == ErrorCode.FULL:
                jobs[0].result = _FULL
                await self._acknowledge(jobs)
            else:
                raise
            return
        for job, outcome in zip(jobs, outcomes, strict=True):
            job.outcome = outcome

    async def _send_with_leases(self, ack: Command[list[Outcome]], settle: Settle | None,
                                waits_for_memory: bool) -> list[Outcome]:
        """Send an acknowledgement, with the leases that replace its jobs if they fit. The same
        request finds the children for which no parent is waiting."""
        if settle is None or settle.leases is None:
            return await self._cluster.perform(lambda _: ack, waits_for_memory)
        children = [job for job in settle.jobs if job.is_child]
        combined = Combined([ack.command, *map(self._encode, settle.leases),
                             *[encode_kv_get(_awaited(job)) for job in children]])
        (status, payload), *leased = await self._cluster.perform(
            combined if combined.fits else Combined([ack.command]), waits_for_memory)
        for lease, (answer, data) in zip(settle.leases, leased, strict=False):
            messages = read_leased(answer, data, None, self._lease_s, lease.queue)
            self._core.leasing.replaced(
                settle, lease, messages if messages or answer == Status.EMPTY else None)
        check_status(status, payload, ack.command[OPERATION_AT])
        for job, (answer, _) in zip(children, leased[len(settle.leases):], strict=False):
            job.is_child = answer != Status.EMPTY
        return ack.read(status, payload)

    async def _wake_parents(self, children: list[Job]) -> None:
        """If this fails, a parent wakes by its timer."""
        ended = [job for job in children
                 if job.is_acknowledged or job.outcome == Outcome.DEAD_LETTERED]
        for jobs in by_route(ended, self._cluster).values():
            with contextlib.suppress(RaftnetError):
                await self._cluster.try_once(
                    partial(workflows.wake_parents, requests=list(map(_awaited, jobs))))

    def _encode(self, lease: Lease) -> bytes:
        plain = encode_lease(self._names[lease.queue], self._lease_ms, lease.count, 0,
                             self._consumer)
        return newest_form(plain) if self._cluster.client_state.takes_newest else plain

    async def _give_back(self, ending: Ending, jobs: list[Job]) -> None:
        alone = {job: None for job in jobs
                 if job.policy.has_on_failure and ending.verb != "release"}
        if together := [job for job in jobs if job not in alone]:
            await self._send(ending, together)
        for job in alone:
            job.outcome, warning = await self._cluster.perform(
                partial(failures.settle, message=job.message, ending=ending))
            if warning:
                self._log.warn(warning)

    async def _send(self, ending: Ending, jobs: list[Job]) -> None:
        try:
            outcomes = await self._cluster.perform(
                partial(leases.settle, receipts=[job.message for job in jobs], ending=ending))
        except RefusedError as error:
            if ending.verb != "reject" or not is_too_old(error):
                raise
            self._log.warn(f"{error}; retrying the job instead")
            await self._send(Ending("nack", None, ending.reason), jobs)
            return
        for job, outcome in zip(jobs, outcomes, strict=True):
            # The message knows the request that was executed: a nack, if a release was refused.
            job.ending, job.outcome = job.message._ending or ending, outcome


def _awaited(child: Job) -> bytes:
    return to_bytes(JobKeys(child.message.queue, child.message.id).awaited)


def _has_backoff(job: Job) -> bool:
    """Return whether a settled job is retried after its queue's backoff."""
    assert job.ending is not None
    verb, delay_s, _ = job.ending
    return (verb == "reject" or delay_s is None) and job.outcome == Outcome.DONE


def _delay_s(job: Job, settings: dict[Setting, int] | None) -> float | None:
    """Return the time until a job's retry, if that is known."""
    if not _has_backoff(job):
        return job.ending and job.ending.delay_s
    doublings = min(job.message.deliveries - 1, _DOUBLINGS_MAX)
    return None if settings is None else min(settings[Setting.BACKOFF_MS] << doublings,
                                             settings[Setting.BACKOFF_MAX_MS]) / 1000
