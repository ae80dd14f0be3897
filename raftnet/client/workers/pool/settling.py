"""Settling: sends the endings of finished jobs to the cluster, and logs each job.

Jobs that end in the same way at about the same time share one request. Only the acknowledgement of
a quick job waits for that, and only briefly (gathering.py, pacing.py). An acknowledgement also
leases the messages that replace its jobs. If a request with several results is refused, each is
sent alone. A result that cannot be stored fails its job, which is not repeated.

Requests of different lanes never share a batch or wait for each other. An acknowledgement's lane is
its shard, and its request does not follow a move, which could lead to a shard that is down. After
MOVED, and for all other endings in a sharded store, the lane is the queue.
"""

import asyncio
import contextlib
from collections import defaultdict

from raftnet.client.calls import leases, queues
from raftnet.client.calls.steps import OPERATION_AT, Command
from raftnet.client.core.nodes import Nodes
from raftnet.client.values.checks import queue_name
from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.results import JobResult
from raftnet.client.values.statuses import check_status, is_too_old
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.combined import Combined
from raftnet.client.workers.pool.gathering import Gathering
from raftnet.client.workers.pool.intake import Intake, Replacement, Spawn
from raftnet.client.workers.pool.log import PoolLog
from raftnet.client.workers.pool.pacing import Pacing
from raftnet.client.workers.pool.process import Job
from raftnet.client.workers.pool.sweeping import Sweeping
from raftnet.config import MachineConfig
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome

_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_RESULTS_MAX = 100          # in one request
_REQUESTS_MAX = 32          # in flight in one lane; each needs a session
_DOUBLINGS_MAX = 63
_FULL = JobResult.failure("the result was not stored, because the nodes have no room left")

_Lane = Nodes | str         # a shard or a queue; "" for all queues of an unsharded cluster
_Key = tuple[Ending, bool, _Lane]       # of a batch; True if its jobs have results


class Settling:
    """The jobs whose messages are not settled yet. They take up room in `intake`."""

    def __init__(self, cluster: Cluster, log: PoolLog, spawn: Spawn, intake: Intake,
                 gathering: Gathering | None = None, pacing: Pacing | None = None) -> None:
        self.completed = 0          # jobs whose messages were acknowledged
        self.sweeping = Sweeping(cluster)
        self._cluster = cluster
        self._log = log
        self._spawn = spawn
        self._intake = intake
        self._gathering = gathering
        self._pacing = pacing
        self._pending: dict[_Key, list[Job]] = {}
        self._unlogged: set[Job] = set()
        self._turns = defaultdict[_Lane, asyncio.Semaphore](
            lambda: asyncio.Semaphore(_REQUESTS_MAX))

    def add(self, job: Job) -> None:
        """Settle a job's message in the background, unless the job has done that itself."""
        assert job.ending is not None, "the job has ended"
        self._unlogged.add(job)
        queue = job.message.queue
        self._intake.stalls.settling[queue] += 1
        if job.outcome is not None:
            self._spawn(self._conclude([job]))
        elif job.ending.verb == "ack":
            self._batch(job, (job.ending, job.result is not None, self._cluster.shard_of(queue)))
        else:
            self._batch(job, (job.ending, False, self._lane_of(queue)))

    def _lane_of(self, queue: str) -> str:
        return queue if self._cluster.is_sharded else ""

    def _batch(self, job: Job, key: _Key) -> None:
        batch = self._pending.get(key)
        if batch is None or len(batch) == (_RECEIPTS_MAX if job.result is None else _RESULTS_MAX):
            batch = self._pending[key] = []
            self._spawn(self._settle(key, batch))
        batch.append(job)
        if self._gathering is not None:
            self._gathering.grown(len(batch), self._intake.held)
        if self._pacing is not None:
            self._pacing.grown(key, job.duration_s, self._missing(batch))

    def _missing(self, batch: list[Job]) -> int:
        """Return how many more jobs a batch may wait for in a prefetching pool."""
        held = self._intake.held
        return min(held - len(self._unlogged), held // 2 - len(batch))

    def abandon(self) -> None:
        """Log the jobs that are left when the pool ends."""
        for job in self._unlogged:
            self._log_job(job, None)

    async def _settle(self, key: _Key, jobs: list[Job]) -> None:
        ending, has_results, lane = key
        if self._gathering is not None and ending.verb == "ack":
            await self._gathering.wait(jobs[0].duration_s, len(jobs), self._intake.held)
        if self._pacing is not None and ending.verb == "ack":
            await self._pacing.wait(key, max(job.duration_s for job in jobs), self._missing(jobs))
        async with self._turns[lane]:
            if self._pending.get(key) is jobs:
                del self._pending[key]
            if isinstance(lane, Nodes):
                is_settled = await self._acknowledge(jobs, has_results)
            else:
                await (self._send_results(jobs) if has_results else self._send(ending, jobs))
                is_settled = True
        if is_settled:
            await self._conclude(jobs)
        else:
            for job in jobs:
                self._batch(job, (ending, has_results, job.message.queue))

    async def _acknowledge(self, jobs: list[Job], has_results: bool) -> bool:
        """Acknowledge and replace the jobs of one shard. Returns False if a queue has moved."""
        messages = [job.message for job in jobs]
        replacement = self._intake.replace(messages)
        try:
            if has_results:
                await self._send_results(jobs, replacement)
            else:
                outcomes = await self._ack(leases.ack(messages), replacement)
                for job, outcome in zip(jobs, outcomes, strict=True):
                    job.outcome = outcome
        except RefusedError as error:
            if error.code != ErrorCode.MOVED:
                raise
            return False
        finally:
            self._intake.admit(replacement)
        return True

    async def _ack(self, command: Command[list[Outcome]], replacement: Replacement | None,
                   waits_for_memory: bool = True) -> list[Outcome]:
        """Send an acknowledgement, with the leases of the replacement if they fit. Only without
        a replacement does it follow a move."""
        if replacement is None:
            return await self._cluster.perform(lambda _: command, waits_for_memory)
        combined = Combined([command.command, *replacement.commands])
        if not combined.fits:
            combined, replacement.queues = Combined([command.command]), []
        (status, payload), *leased = await self._cluster.perform(combined, waits_for_memory)
        self._intake.note_results(replacement, leased)
        check_status(status, payload, command.command[OPERATION_AT])
        return command.read(status, payload)

    async def _send(self, ending: Ending, jobs: list[Job]) -> None:
        messages = [job.message for job in jobs]
        try:
            outcomes = await self._cluster.perform(
                lambda caller: leases.settle(caller, messages, ending))
        except RefusedError as error:
            if ending.verb != "reject" or not is_too_old(error):
                raise
            self._log.warn(f"{error}; retrying the job instead")
            await self._send(Ending("nack", None, ending.reason), jobs)
            return
        for job, outcome in zip(jobs, outcomes, strict=True):
            # The message knows the request that was executed: a nack, if a release was refused.
            job.ending, job.outcome = job.message._ending or ending, outcome

    async def _send_results(self, jobs: list[Job], replacement: Replacement | None = None) -> None:
        messages = [job.message for job in jobs]
        results = [job.result for job in jobs if job.result is not None]
        try:
            outcomes = await self._ack(leases.ack_results(messages, results), replacement,
                                       waits_for_memory=results == [_FULL])
        except RefusedError as error:
            if error.code == ErrorCode.MOVED:
                raise
            if is_too_old(error):       # so the cluster has no jobs
                for job in jobs:
                    job.result = None
                await self._send(ACK, jobs)
            elif len(jobs) > 1:         # a receipt is stale, or the results are too large together
                for job in jobs:
                    await self._send_results([job])
            elif error.code == ErrorCode.FULL:
                jobs[0].result = _FULL
                await self._send_results(jobs)
            else:
                raise
            return
        for job, outcome in zip(jobs, outcomes, strict=True):
            job.outcome = outcome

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
            if verb == "ack" and job.outcome == Outcome.DONE:
                self.completed += 1
                if job.task:
                    self.sweeping.add(message)
            self._unlogged.remove(job)
            self._log_job(job, delay_s)
            self._intake.settled(message.queue)

    async def _backoff(self, queue: str) -> tuple[int, int] | None:
        """Return a queue's first and longest backoff in ms, which only the log needs."""
        with contextlib.suppress(RaftnetError):
            async with self._turns[self._lane_of(queue)]:
                found = await self._cluster.try_once(
                    lambda caller: queues.describe(caller, queue_name(queue), None))
            return found.settings[Setting.BACKOFF_MS], found.settings[Setting.BACKOFF_MAX_MS]
        return None

    def _log_job(self, job: Job, delay_s: float | None) -> None:
        if job.started is not None:
            self._log.job(job, delay_s)
