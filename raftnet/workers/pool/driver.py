"""Driver: passes the workers' reports and the time to the core, and carries out its actions.

The *core* (core/core.py) holds the pool's jobs and makes its decisions, but does no I/O.

An action is an Order for a worker process, or a Request for the cluster. In a turn, the driver asks
the core for the actions that are due, and starts them. channel.py describes the reports.
"""

import asyncio
import itertools
import math
from collections.abc import Callable
from typing import Any

from raftnet.client.values.results import JobResult
from raftnet.workers import channel
from raftnet.workers.attempts import Policy
from raftnet.workers.core.actions import Lease, Order, Request, Requeue, Settle
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import FINISHED, Job, Settings, Worker
from raftnet.workers.pool.advice import Advisor
from raftnet.workers.pool.broker import Broker
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.history import History, Retention
from raftnet.workers.pool.log import PoolLog
from raftnet.workers.pool.process import WorkerDiedError, WorkerProcess
from raftnet.workers.pool.tracebacks import Tracebacks


class Driver:
    """Runs the core of one pool on the current event loop.

    `on_end` is called with an error that ends the pool, or with None when a pool with `--burst` has
    nothing left to do. Without a `retention`, the pool keeps no history."""

    def __init__(
        self,
        settings: Settings,
        cluster: Cluster,
        log: PoolLog,
        stores_tracebacks: bool,
        on_end: Callable[[BaseException | None], None],
        retention: Retention | None = None,
    ) -> None:
        self.core = PoolCore(settings, cluster)
        self.advisor = Advisor(self.core, cluster)  # suggests an option if a backlog lasts
        self._log = log
        self._on_end = on_end
        self._stores_tracebacks = stores_tracebacks
        self._loop = asyncio.get_running_loop()
        self._history: History | None = None
        if retention is not None:
            self._history = History(retention, cluster, log, self._loop.time)
        # The broker sends the core's requests to the cluster, and passes the answers back.
        self._broker = Broker(self.core, cluster, log, self._loop.time, self._history)
        self.publisher = self._broker.publisher  # writes the pool's statistics to the cluster
        self._tracebacks = Tracebacks(cluster, log)  # stores the tracebacks of failed jobs
        self._processes: dict[Worker, WorkerProcess] = {}  # by the core's record of each worker
        # The requests in flight, by the asyncio task that sends each. No key is ever None; the type
        # only has to accept the result of asyncio.current_task().
        self._requests: dict[asyncio.Task[None] | None, Request] = {}
        # Attempts that ended with their process. The next process reports them to the app.
        self._aborted: list[channel.Aborted] = []
        self._timer: asyncio.TimerHandle | None = None  # for the next turn
        self._is_turn_due = False  # a report has already scheduled a turn
        self._is_closed = False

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
        self._note_aborted(jobs)
        self.turn()
        del self._processes[process.worker]
        return died

    def _note_aborted(self, jobs: list[Job]) -> None:
        """Remember which of a dead process's jobs have used an attempt, to tell the app later."""
        for job in jobs:
            if not job.task or job.outcome is not None:
                continue  # it is no task, or it has settled its message itself
            # A job without an ending has not started, and a release uses no attempt.
            if job.ending is not None and job.ending.verb != "release":
                message = job.message
                self._aborted.append(
                    channel.Aborted(
                        job.task, message.id, message.queue, message.deliveries, job.ending.reason
                    )
                )

    def on_report(self, process: WorkerProcess, report: Any) -> None:
        """Pass a worker's report to the core, and schedule a turn if the core may have to act.

        A successful job sends two reports, at its start and at its end. They are plain tuples
        (kind, delivery, *details). For speed, they are handled here without helpers."""
        core = self.core
        worker = process.worker
        now = self._loop.time()
        if type(report) is tuple:
            kind = report[0]
            job = worker.jobs.get(report[1])
            details = report[2:]
            if job is None:
                return
            if kind in (channel.SUCCEEDED, channel.EXITED):
                job.is_child = False
                result = None
                if details:
                    job.is_child, *result_fields = details
                    if result_fields:
                        result = JobResult(*result_fields)
                core.finished(worker, job, now, result=result, has_exited=kind == channel.EXITED)
            else:  # STARTED or STARTED_ASYNC; only a task has details
                job.task, limit_s, *policy_fields = details or ("", core.settings.time_limit_s)
                if policy_fields:
                    job.policy = Policy(*policy_fields)
                core.started(worker, job, kind == channel.STARTED_ASYNC, limit_s, now)
                if job.stopped_for is None and not job.message.lost:
                    # An ordinary start needs no turn, but it may bring the next deadline forward.
                    if limit_s or policy_fields:  # a policy may have a soft limit
                        self._set_timer(core.stopping.wake_at)
                    return
        elif not self._on_other_report(process, report, now):
            return

        # The turn is deferred, so that jobs that finish together share a request.
        if not self._is_turn_due:
            self._is_turn_due = True
            self._loop.call_soon(self.turn)

    def _on_other_report(self, process: WorkerProcess, report: Any, now: float) -> bool:
        """Handle a report that is no plain tuple, and return whether the core may have to act."""
        core = self.core
        worker = process.worker
        job = worker.jobs.get(report.delivery)
        if isinstance(report, channel.Failed):
            if job is not None:
                self._on_failure(worker, job, report, now)
            return True
        if isinstance(report, channel.Blocker):
            core.stopping.probed(worker, job)
            return True
        if isinstance(report, channel.Settled) and job is not None:
            core.settled_itself(job, report.ending, report.outcome)
        elif isinstance(report, channel.Summary):
            if job is not None and self._history is not None:
                self._history.note_summary(job, report)
        elif isinstance(report, channel.Logged):
            if core.settings.concurrency == 1:
                # The record belongs to the only running job, whichever thread has logged it.
                job = _running_job(worker)
            pause_s = self._log.forward(report, job)
            process.pause(pause_s)
        return False

    def _on_failure(self, worker: Worker, job: Job, report: channel.Failed, now: float) -> None:
        """End a job that has failed."""
        self.core.finished(worker, job, now, report.ending, report.trace, cause=report.cause)
        # `raise Retry from error` has a traceback, but is the function's choice.
        if report.is_retry:
            job.chose_ending = True
        if report.frames and self._stores_tracebacks:
            self._tracebacks.add(job, report.frames)

    def turn(self, due: float = -math.inf) -> None:
        """Carry out the core's actions. A timer passes the time for which it was set as `due`,
        because asyncio may call it slightly early."""
        self._is_turn_due = False
        if self._is_closed:
            return
        core = self.core
        for action in core.act(max(due, self._loop.time())):
            if isinstance(action, Order):
                self._processes[action.worker].obey(action)
            else:
                task = self._loop.create_task(self._perform(action))
                self._requests[task] = action
        self._set_timer(core.wake_at)
        if core.settings.burst and core.leasing.is_exhausted:
            self._on_end(None)

    def _set_timer(self, due: float) -> None:
        """Make sure that there is a turn at `due`, or earlier."""
        if self._timer is not None:
            if self._timer.when() <= due:
                return
            self._timer.cancel()
        self._timer = self._loop.call_at(due, self._on_timer, due)

    def _on_timer(self, due: float) -> None:
        self._timer = None
        self.turn(due)

    async def _perform(self, request: Request) -> None:
        """Send a request, and take a turn after its answer. An error ends the pool."""
        try:
            await self._broker.perform(request)
        except Exception as error:  # noqa: BLE001  # the pool raises it
            self._on_end(error)
        del self._requests[asyncio.current_task()]
        self.turn()

    def _tasks_in_flight(self, *kinds: type) -> list[asyncio.Task[None]]:
        """Return the asyncio tasks that are sending a request of one of these kinds."""
        return [
            task
            for task, request in self._requests.items()
            if task is not None and not task.done() and isinstance(request, kinds)
        ]

    def shut_down(self, grace_s: float) -> None:
        """Stop leasing, and stop all jobs within `grace_s`. If a cancelled lease still receives
        messages, the connection gives them back."""
        for task in self._tasks_in_flight(Lease):
            task.cancel()
        self.core.shut_down(self._loop.time() + grace_s)
        self.turn()

    async def finish(self) -> None:
        """Wait until the messages are settled. Call it when all processes have ended."""
        while tasks := self._tasks_in_flight(Lease, Settle, Requeue):
            await asyncio.wait(tasks)
        await self._tracebacks.finish()
        last_writes = [self._broker.sweeping.finish(), self.publisher.finish()]
        if self._history is not None:
            last_writes.append(self._history.finish())
        await asyncio.gather(*last_writes)

    def close(self) -> None:
        """Give up the remaining requests, and log the jobs whose messages are not settled."""
        self._is_closed = True
        self._tracebacks.abandon()
        self._broker.sweeping.abandon()
        self.publisher.abandon()
        if self._history is not None:
            self._history.abandon()
        for task in self._tasks_in_flight(object):
            task.cancel()
        for job in itertools.chain(*self.core.jobs.by_state[FINISHED:]):
            if job.started is not None:
                self._log.job(job, None)


def _running_job(worker: Worker) -> Job | None:
    """Return the first of a worker's jobs that has started, or None."""
    for job in worker.jobs.values():
        if job.started:
            return job
    return None
