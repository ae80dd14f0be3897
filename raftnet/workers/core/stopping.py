"""Stopping: the one way to stop a job, whether for a time limit, a cancel or the shutdown.

The pool tells the worker to stop the job, and kills the worker if the job still runs after its
*grace time*. The pool also tells a job about its soft limit and about a lost lease, but kills no
worker for these.

A job may exceed its time limit only because another job blocks the worker's event loop. So before
the pool kills a worker with several jobs for a time limit, it sends a *probe*, which asks for the
blocking job.
"""

import math

from raftnet.workers.attempts import Cause
from raftnet.workers.core.actions import Action, Order
from raftnet.workers.core.jobs import RUNNING, SENT, STOPPING, Job, Jobs, Worker

CANCEL_S = 1.0  # the grace time of an async job after its time limit
_PROBE_S = 2.0  # how long a worker gets to answer a probe
_SCAN_S = 0.01  # the shortest time between two scans of all running jobs


class Stopping:
    """Keeps the deadlines of the workers' jobs, and acts when they pass."""

    def __init__(self, jobs: Jobs, workers: list[Worker], outbox: list[Action]) -> None:
        self.wake_at = math.inf  # when `scan` is due
        self._jobs = jobs
        self._workers = workers
        self._outbox = outbox

    def set_limit(self, job: Job, limit_s: float | None, now: float) -> None:
        """Start a job's soft limit and time limit, or start them again.

        The time limit already runs while a job is only SENT, in case its worker never starts it.
        Such a job gets CANCEL_S more, and its limits start again when it starts.
        """
        if job.policy.soft_limit_s is not None:
            job.soft_at = now + job.policy.soft_limit_s
            self.wake_at = min(self.wake_at, job.soft_at)
        if limit_s is None:
            job.limit_at = math.inf
            return
        job.limit_at = now + limit_s
        if job.state is SENT:
            job.limit_at += CANCEL_S
        self.wake_at = min(self.wake_at, job.limit_at)

    def stop(self, worker: Worker, job: Job, cause: Cause, kill_at: float) -> None:
        """Tell a job to stop, and kill its worker if the job still runs at `kill_at`.

        If a job is stopped for several causes, the cause with the earliest deadline counts.
        """
        if kill_at <= job.kill_at:
            job.stopped_for = cause
            job.kill_at = kill_at
            self.wake_at = min(self.wake_at, kill_at)
        if job.state is RUNNING:
            self._jobs.move(job, STOPPING)
        self.tell(worker, job, cause)

    def tell(self, worker: Worker, job: Job, cause: Cause) -> None:
        """Tell a job why it should stop. `PoolCore.started` does that later for a SENT job."""
        if job.state is not SENT:
            self._outbox.append(Order("stop", worker, job, cause))

    def scan(self, now: float) -> None:
        """Act on the deadlines that have passed, and schedule the next scan."""
        deadlines = [math.inf]
        for worker in self._workers:
            for job in worker.jobs.values():
                if job.soft_at <= now:
                    job.soft_at = math.inf
                    self.tell(worker, job, Cause.SOFT_LIMIT)
                if job.limit_at <= now:
                    self._on_time_limit(worker, job, now)
                if job.stopped_for is not None and job.kill_at <= now:
                    self._on_end_of_grace(worker, job, job.stopped_for, now)
                deadlines += (job.soft_at, job.limit_at, job.kill_at)
            if worker.probed_until <= now:  # the worker has not answered its probe
                self.kill(worker, Cause.TIME_LIMIT)
            deadlines.append(worker.probed_until)
        next_deadline = min(deadline for deadline in deadlines if deadline > now)
        self.wake_at = max(next_deadline, now + _SCAN_S)

    def _on_time_limit(self, worker: Worker, job: Job, now: float) -> None:
        """Stop a job whose time limit has expired.

        Only an async job gets a grace time, because its worker can cancel it. A job that runs in
        the worker's main thread can be stopped only by killing the worker, which happens at once.
        """
        if job.state is SENT:
            # The worker is stuck, and has not started the job in all that time, so there is nothing
            # to tell it. `limit_at` stays set: a later scan repeats this, but probes or kills once.
            self._probe_or_kill(worker, now)
            return
        job.limit_at = math.inf  # so that later scans do not tell the job again
        kill_at = now
        if job.is_async:
            kill_at += CANCEL_S
        self.stop(worker, job, Cause.TIME_LIMIT, kill_at)

    def _on_end_of_grace(self, worker: Worker, job: Job, cause: Cause, now: float) -> None:
        """Kill the worker of a job that was stopped for `cause`, and is still running."""
        if cause is Cause.TIME_LIMIT and job.is_cancelled:
            cause = Cause.CANCELLED  # a probe would delay the cancel
        if cause is Cause.CANCELLED:
            # This cause is for the worker's other jobs. A cancelled job always ends as CANCELLED.
            self.kill(worker, Cause.BESIDE_CANCELLED)
        elif cause is Cause.TIME_LIMIT:
            self._probe_or_kill(worker, now)
        else:
            self.kill(worker, cause)

    def _probe_or_kill(self, worker: Worker, now: float) -> None:
        """Kill a worker for a time limit. If it has several jobs, first send it one probe."""
        if len(worker.jobs) == 1:
            self.kill(worker, Cause.TIME_LIMIT)
        elif worker.probed_until == math.inf and not worker.is_killed:
            worker.jobs_left = 0
            worker.probed_until = now + _PROBE_S
            self._outbox.append(Order("probe", worker))

    def probed(self, worker: Worker, blocker: Job | None) -> None:
        """Kill a worker that has answered a probe.

        The job that blocks the event loop is blamed. If there is none, the jobs that have exceeded
        their time limit are blamed.
        """
        if blocker is not None:
            blamed = {blocker}
        else:
            blamed = {job for job in worker.jobs.values() if job.stopped_for is Cause.TIME_LIMIT}
        self.kill(worker, Cause.TIME_LIMIT, blamed)

    def kill(self, worker: Worker, cause: Cause, blamed: set[Job] | None = None) -> None:
        """Kill a worker. Its jobs end when it has exited (see `PoolCore.exited`).

        The `blamed` jobs end with `cause`, and the other jobs as bystanders. By default, all jobs
        are blamed.
        """
        if worker.is_killed:
            return
        worker.jobs_left = 0
        worker.is_killed = True
        for job in worker.jobs.values():
            if blamed is None or job in blamed:
                job.stopped_for = cause
            else:
                job.stopped_for = Cause.BYSTANDER
            job.kill_at = -math.inf  # so that no later `stop` replaces the cause
        self._outbox.append(Order("kill", worker))
