"""Broker: sends the core's requests to the cluster, and passes the answers back to the core.

settling.py has the requests that settle messages, and polls.py those about cancelled jobs. These
files await only the cluster, so that the seeded test can run them without an event loop.
"""

import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from raftnet.client.calls import leases
from raftnet.client.calls.dequeues import WAIT_PIECE_S
from raftnet.client.calls.heldleases import lost_text
from raftnet.client.calls.operation import Steps
from raftnet.client.calls.queues import describe
from raftnet.client.calls.retrying import may_heal
from raftnet.client.calls.state import CallerState
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.values.checks import queue_name
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import RaftnetError
from raftnet.limits import MachineConfig
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome
from raftnet.workers.core.actions import (
    Cancel,
    Describe,
    EndWaits,
    Extend,
    Lease,
    Poll,
    Request,
    Requeue,
    Settle,
)
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import Job
from raftnet.workers.pool import polls
from raftnet.workers.pool.cluster import Call, Cluster
from raftnet.workers.pool.history import History
from raftnet.workers.pool.log import PoolLog
from raftnet.workers.pool.publishing import Publisher
from raftnet.workers.pool.settling import Settler
from raftnet.workers.pool.sweeping import Sweeping

_HELD_BACK_S = 0.5  # how long a burst waits before it checks that messages are still ready
_RECEIPTS_MAX = MachineConfig().receipts_per_command_max


class Broker:
    """The requests of one pool. `clock` returns the core's time."""

    def __init__(
        self,
        core: PoolCore,
        cluster: Cluster,
        log: PoolLog,
        clock: Callable[[], float],
        history: History | None = None,
    ) -> None:
        self.sweeping = Sweeping(cluster)
        self.publisher = Publisher(core, cluster, clock)
        self._core = core
        self._cluster = cluster
        self._log = log
        self._clock = clock
        self._encoded_names = {queue: queue_name(queue) for queue in core.settings.queues}
        self._lease_s = core.settings.lease_s
        self._settler = Settler(core, cluster, log, clock, self.publisher, self.sweeping, history)

    def perform(self, request: Request) -> Coroutine[Any, Any, None]:
        """Return the coroutine that sends a request and answers the core. If it raises an
        exception, the caller must end the pool."""
        if isinstance(request, Settle):
            return self._settler.settle(request)
        if isinstance(request, Lease):
            return self._lease(request)
        if isinstance(request, Poll):
            return self._poll(request)
        if isinstance(request, Cancel):
            return self._cancel(request)
        if isinstance(request, Describe):
            return self._read_limits(request.queue)
        if isinstance(request, Extend):
            return self._extend(request)
        if isinstance(request, EndWaits):
            return self._end_waits(request)
        return self._requeue(request)

    async def _lease(self, lease: Lease) -> None:
        """Lease messages, and pass them to the core. A burst is a pool with `--burst`."""
        is_burst = self._core.settings.burst
        if lease.partner is not None:
            # An acknowledgement directly follows this lease, so send the two requests together.
            self._cluster.batch_writes(lease.queue)
        messages = await self._cluster.perform(partial(self._lease_call, lease))
        if messages or not is_burst:
            self._core.leasing.leased(lease, messages)
            return

        # A burst ends when its queues are empty, so it must know why it has got no message.
        description = await self._cluster.perform(self._describe_call(lease.queue))
        is_limited = bool(description.bound)  # a limit or a pause holds the ready messages back
        has_more = description.ready > 0 and not is_limited
        # A limit lets messages through later, so the burst waits. A pause may last indefinitely.
        is_held_back = is_limited and not description.settings.get("paused")
        self._core.leasing.leased(lease, [], has_more, is_held_back)

    def _lease_call(self, lease: Lease, caller: CallerState) -> Steps[list[LeasedMessage]]:
        name = self._encoded_names[lease.queue]
        if lease.waits and not self._core.settings.burst:
            # Unlike `lease`, this call does not wait again after an EndWaits.
            return leases.lease_once(
                caller, name, self._lease_s, lease.count, WAIT_PIECE_S, consumer=None
            )
        wait_s = _HELD_BACK_S if lease.waits else 0
        return leases.lease(caller, name, self._lease_s, lease.count, wait_s, consumer=None)

    async def _end_waits(self, request: EndWaits) -> None:
        self._cluster.end_waits(request.queues)

    async def _poll(self, poll: Poll) -> None:
        # A crash can affect other jobs only if a worker runs several at once.
        counts_crashes = self._core.settings.concurrency > 1
        try:
            requested_ids, removed = await self._cluster.try_once(
                lambda caller: polls.read(caller, poll, counts_crashes)
            )
        except RaftnetError as error:
            removed = []
            if may_heal(error):
                requested_ids = None  # the core polls again
            else:
                requested_ids = set()  # a retry cannot help, so assume that there are none
        self._core.polled(poll, requested_ids, removed, self._clock())

    async def _cancel(self, cancel: Cancel) -> None:
        is_done = await polls.complete_cancels(self._cluster, cancel.queue, cancel.ids)
        self._core.polling.cancelled(cancel, is_done)

    async def _read_limits(self, queue: str) -> None:
        """Tell the core whether a queue has no limit on its deliveries. If the request fails, the
        queue counts as limited."""
        is_unlimited = False
        with contextlib.suppress(RaftnetError):
            description = await self._cluster.try_once(self._describe_call(queue))
            is_unlimited = not (
                description.bound
                or description.settings.get(Setting.RATE_PER_DAY)
                or description.settings.get(Setting.LEASED_MAX)
            )
        self._core.prefetching.described(queue, is_unlimited)

    async def _extend(self, extend: Extend) -> None:
        stale = []
        try:
            for start in range(0, len(extend.jobs), _RECEIPTS_MAX):
                stale += await self._extend_batch(extend.jobs[start : start + _RECEIPTS_MAX])
        except RaftnetError as error:
            if is_shut_out(error):
                self._log.warn(f"leases are no longer extended: {error}")
                for job in extend.jobs:
                    job.message.note_end()  # it counts as settled, so no Extend includes it
            else:
                self._core.extension_failed(extend, self._clock())
        for job in self._core.extended(extend, stale):
            self._log.warn(lost_text(job.message, self._lease_s))

    async def _extend_batch(self, jobs: list[Job]) -> list[Job]:
        """Extend leases with one command, and return the jobs whose receipts are stale."""
        command = leases.extend([job.message.receipt for job in jobs], self._lease_s)
        outcomes = await self._cluster.try_extension(command, self._lease_s)
        return [job for job, outcome in zip(jobs, outcomes) if outcome == Outcome.STALE]

    async def _requeue(self, requeue: Requeue) -> None:
        messages = [job.message for job in requeue.jobs]
        await self._cluster.perform(lambda _: leases.refund(messages))
        self._core.requeued(requeue)

    def _describe_call(self, queue: str) -> Call:
        """Return the call that reads a queue's counts and settings."""
        return lambda _: describe(self._encoded_names[queue], None)
