"""Driver: passes the workers' reports and the time to the core, and carries out its actions."""

import asyncio
import itertools
import math
from collections.abc import Callable
from typing import Any

from raftnet.client.values.results import JobResult
from raftnet.client.workers import channel
from raftnet.client.workers.attempts import Cause, Policy
from raftnet.client.workers.core.actions import (
    Lease,
    Order,
    Request,
    Requeue,
    Settle,
)
from raftnet.client.workers.core.core import PoolCore
from raftnet.client.workers.core.jobs import FINISHED, Settings, Worker
from raftnet.client.workers.pool.advice import Advisor
from raftnet.client.workers.pool.broker import Broker
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.log import PoolLog
from raftnet.client.workers.pool.process import WorkerDiedError, WorkerProcess
from raftnet.client.workers.pool.tracebacks import Tracebacks


class Driver:
    """`on_end` is called at the end of a burst, or with an error that ends the pool."""

    def __init__(self, settings: Settings, cluster: Cluster, log: PoolLog, stores_tracebacks: bool,
                 on_end: Callable[[BaseException | None], None]) -> None:
        self.core = PoolCore(settings, cluster)
        self.advisor = Advisor(self.core, cluster)
        self._log, self._on_end, self._stores_tracebacks = log, on_end, stores_tracebacks
        self._loop = asyncio.get_running_loop()
        self._broker = Broker(self.core, cluster, log, self._loop.time)
        self.publisher = self._broker.publisher
        self._tracebacks = Tracebacks(cluster, log)
        self._processes: dict[Worker, WorkerProcess] = {}
        self._requests: dict[asyncio.Task[None] | None, Request] = {}       # in flight
        self._aborted: list[channel.Aborted] = []
        self._timer: asyncio.TimerHandle | None = None
        self._is_turn_due = self._is_closed = False

    async def serve(self, process: WorkerProcess) -> WorkerDiedError:
        """Give jobs to a process until it ends, and return how it has ended."""
        self._processes[process.worker] = process
        while self._aborted:
            process.send(self._aborted.pop())
        self.core.add_worker(process.worker)
        self.turn()
        died = await process.wait()
        jobs = list(process.worker.jobs.values())
        self.core.exited(process.worker, died, self._loop.time())
        self._aborted += [
            channel.Aborted(job.task, job.message.id, job.message.queue, job.message.deliveries,
                            job.ending.reason) for job in jobs
            if job.task and job.outcome is None and job.ending and job.ending.verb != "release"]
        self.turn()
        del self._processes[process.worker]
        return died

    def on_report(self, process: WorkerProcess, report: Any) -> None:
        core, worker, now = self.core, process.worker, self._loop.time()
        if type(report) is not tuple:
            if not self._note(process, report, now):
                return
        elif (job := worker.jobs.get(report[1])) is None:
            return
        elif report[0] in (channel.SUCCEEDED, channel.EXITED):
            job.is_child, *result = report[2:] or (False,)
            core.finished(worker, job, now, result=JobResult(*result) if result else None,
                          has_exited=report[0] == channel.EXITED)
        else:
            job.task, limit_s, *policy = report[2:] or ("", core.settings.time_limit_s)
            if policy:
                job.policy = Policy(*policy)
            core.started(worker, job, report[0] == channel.STARTED_ASYNC, limit_s, now)
            if job.stopped_for is None and not job.message.lost:
                return self._set_timer(core.stopping.wake_at) if limit_s or policy else None
        if not self._is_turn_due:       # later, so that jobs that finish together share a request
            self._is_turn_due = True
            self._loop.call_soon(self.turn)

    def _note(self, process: WorkerProcess, report: Any, now: float) -> bool:
        """Handle a report with a class, and return whether the core may have to act."""
        core, worker = self.core, process.worker
        job = worker.jobs.get(report.delivery)
        if isinstance(report, channel.Failed | channel.Finished) and job is not None:
            if isinstance(report, channel.Failed):
                core.finished(worker, job, now, report.ending, report.trace, cause=report.cause)
                job.is_requested |= report.is_retry
            else:       # the checkout was downgraded under this pool
                core.finished(worker, job, now, report.ending, report.trace, report.result,
                              cause=Cause.RAISED)
                job.is_requested |= type(report) is channel.Retried
            if job.trace and self._stores_tracebacks:
                self._tracebacks.add(job)
        elif isinstance(report, channel.Settled) and job is not None:
            core.settled_itself(job, report.ending, report.outcome)
        elif isinstance(report, channel.Logged):
            if core.settings.concurrency == 1:      # also from the threads of a job
                job = next((each for each in worker.jobs.values() if each.started), None)
            process.pause(self._log.forward(report, job))
        elif isinstance(report, channel.Blocker):
            core.stopping.probed(worker, job)
        return isinstance(report, (channel.Failed, channel.Finished, channel.Blocker))

    def turn(self, due: float = -math.inf) -> None:
        """Carry out the core's actions. A timer passes its time, because it may run early."""
        self._is_turn_due = False
        if self._is_closed:
            return
        core = self.core
        for action in core.act(max(due, self._loop.time())):
            if isinstance(action, Order):
                self._processes[action.worker].obey(action)
            else:
                self._requests[self._loop.create_task(self._perform(action))] = action
        self._set_timer(core.wake_at)
        if core.settings.burst and core.leasing.is_exhausted:
            self._on_end(None)

    def _set_timer(self, due: float) -> None:
        if self._timer is None or due < self._timer.when():
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_at(due, self._on_timer, due)

    def _on_timer(self, due: float) -> None:
        self._timer = None
        self.turn(due)

    async def _perform(self, request: Request) -> None:
        try:
            await self._broker.perform(request)
        except Exception as error:  # noqa: BLE001  # the pool raises it
            self._on_end(error)
        del self._requests[asyncio.current_task()]
        self.turn()

    def _tasks(self, wanted: Callable[[Request], bool]) -> list[asyncio.Task[None]]:
        return [task for task, request in self._requests.items()
                if task and not task.done() and wanted(request)]

    def shut_down(self, grace_s: float) -> None:
        """Stop all jobs. The connection returns any messages that cancelled leases receive."""
        for task in self._tasks(lambda request: isinstance(request, Lease)):
            task.cancel()
        self.core.shut_down(self._loop.time() + grace_s)
        self.turn()

    async def finish(self) -> None:
        """Wait until the messages are settled. Call it when all processes have ended."""
        while tasks := self._tasks(lambda request: isinstance(request, Lease | Settle | Requeue)):
            await asyncio.wait(tasks)
        await self._tracebacks.finish()
        await asyncio.gather(self._broker.sweeping.finish(), self.publisher.finish())

    def close(self) -> None:
        """Give up the remaining requests, and log their jobs."""
        self._is_closed = True
        self._tracebacks.abandon()
        self._broker.sweeping.abandon()
        self.publisher.abandon()
        for task in self._tasks(lambda _: True):
            task.cancel()
        for job in itertools.chain(*self.core.jobs.by_state[FINISHED:]):
            if job.started is not None:
                self._log.job(job, None)
