"""Settling: sends the endings of finished jobs to the cluster, and logs each job.

Jobs that end in the same way at the same time share one request.
"""

import asyncio
import contextlib
from collections.abc import Callable

from raftnet.client.calls import leases, queues
from raftnet.client.values.checks import queue_name
from raftnet.client.values.endings import Ending
from raftnet.client.values.statuses import is_too_old
from raftnet.client.workers.cluster import Cluster
from raftnet.client.workers.intake import Spawn
from raftnet.client.workers.log import PoolLog
from raftnet.client.workers.process import Job
from raftnet.config import MachineConfig
from raftnet.errors import RaftnetError, RefusedError
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome

_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_REQUESTS_MAX = 32          # in flight; each needs a session
_DOUBLINGS_MAX = 63


class Settling:
    """The jobs whose messages are not settled yet. `finished` is called for each, afterwards."""

    def __init__(self, cluster: Cluster, log: PoolLog, spawn: Spawn,
                 finished: Callable[[], None]) -> None:
        self.completed = 0          # jobs whose messages were acknowledged
        self._cluster = cluster
        self._log = log
        self._spawn = spawn
        self._finished = finished
        self._pending: dict[Ending, list[Job]] = {}
        self._unlogged: set[Job] = set()
        self._turns = asyncio.Semaphore(_REQUESTS_MAX)

    def add(self, job: Job) -> None:
        """Settle a job's message in the background, unless the job has done that itself."""
        assert job.ending is not None, "the job has ended"
        self._unlogged.add(job)
        if job.outcome is not None:
            self._spawn(self._conclude([job]))
            return
        batch = self._pending.get(job.ending)
        if batch is None or len(batch) == _RECEIPTS_MAX:
            batch = self._pending[job.ending] = []
            self._spawn(self._settle(job.ending, batch))
        batch.append(job)

    def abandon(self) -> None:
        """Log the jobs that are left when the pool ends."""
        for job in self._unlogged:
            self._log_job(job, None)

    async def _settle(self, ending: Ending, jobs: list[Job]) -> None:
        async with self._turns:
            if self._pending.get(ending) is jobs:
                del self._pending[ending]
            messages = [job.message for job in jobs]
            try:
                outcomes = await self._cluster.perform(
                    lambda caller: leases.settle(caller, messages, ending))
            except RefusedError as error:
                if not is_too_old(error):
                    raise
                self._log.warn(f"{error}; retrying the job instead")
                ending = Ending("nack", None, ending.reason)
                outcomes = await self._cluster.perform(
                    lambda caller: leases.settle(caller, messages, ending))
        for job, outcome in zip(jobs, outcomes, strict=True):
            # The message knows the request that was executed: a nack, if a release was refused.
            job.ending, job.outcome = job.message._ending or ending, outcome
        await self._conclude(jobs)

    async def _conclude(self, jobs: list[Job]) -> None:
        backoffs: dict[str, tuple[int, int] | None] = {}
        for job in jobs:
            assert job.ending is not None
            verb, delay_s, _ = job.ending
            message = job.message
            if job.outcome == Outcome.DONE and (verb == "reject" or delay_s is None):
                if message.queue not in backoffs:
                    backoffs[message.queue] = await self._backoff(message.queue)
                backoff = backoffs[message.queue]
                delay_s = backoff and min(
                    backoff[0] << min(message.deliveries - 1, _DOUBLINGS_MAX), backoff[1]) / 1000
            self.completed += verb == "ack" and job.outcome == Outcome.DONE
            self._unlogged.remove(job)
            self._log_job(job, delay_s)
            self._finished()

    async def _backoff(self, queue: str) -> tuple[int, int] | None:
        """Return a queue's first and longest backoff in ms, which only the log needs."""
        with contextlib.suppress(RaftnetError):
            async with self._turns:
                found = await self._cluster.try_once(
                    lambda caller: queues.describe(caller, queue_name(queue), None))
            return found.settings[Setting.BACKOFF_MS], found.settings[Setting.BACKOFF_MAX_MS]
        return None

    def _log_job(self, job: Job, delay_s: float | None) -> None:
        if job.started is not None:
            self._log.job(job, delay_s)
