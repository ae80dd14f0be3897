"""Stopping: the one way to stop a job, whatever the cause.

The worker is told to stop the job, and is killed if the job still runs after its grace time. A job
may miss its time limit only because another one blocks the event loop, so a worker with several
jobs is asked about that first. A soft limit and a lost lease are told in the same way, but kill
nothing.
"""

import math

from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.core.actions import Action, Order
from raftnet.client.workers.core.jobs import RUNNING, SENT, STOPPING, Job, Jobs, Worker

CANCEL_S = 1.0          # the grace time of an async job after its time limit
_PROBE_S = 2.0          # how long a worker gets to say which job blocks its event loop
_SCAN_S = 0.01          # the shortest time between two scans of all running jobs


class Stopping:
    """The deadlines of the workers' jobs. None of them is due before `wake_at`."""

    def __init__(self, jobs: Jobs, workers: list[Worker], actions: list[Action]) -> None:
        self.wake_at = math.inf
        self._jobs, self._workers, self._outbox = jobs, workers, actions

    def set_limit(self, job: Job, limit_s: float | None, now: float) -> None:
        """Start a job's time limits. A job that is only SENT gets extra time to start."""
        job.limit_at = math.inf
        if job.policy.soft_limit_s is not None:
            job.soft_at = now + job.policy.soft_limit_s
            self.wake_at = min(self.wake_at, job.soft_at)
        if limit_s is not None:
            job.limit_at = now + limit_s + (CANCEL_S if job.state is SENT else 0.0)
            self.wake_at = min(self.wake_at, job.limit_at)

    def stop(self, worker: Worker, job: Job, cause: Cause, kill_at: float) -> None:
        """Stop a job. Of several causes, the one with the earliest deadline counts."""
        if kill_at <= job.kill_at:
            job.stopped_for, job.kill_at = cause, kill_at
            self.wake_at = min(self.wake_at, kill_at)
        if job.state is RUNNING:
            self._jobs.move(job, STOPPING)
        self.tell(worker, job, cause)

    def tell(self, worker: Worker, job: Job, cause: Cause) -> None:
        """Tell a job why it should stop. One that is only SENT is told when it starts."""
        if job.state is not SENT:
            self._outbox.append(Order("stop", worker, job, cause))

    def scan(self, now: float) -> None:
        """Act on the deadlines that have passed."""
        deadlines = [math.inf]
        for worker in self._workers:
            for job in worker.jobs.values():
                if job.soft_at <= now:
                    job.soft_at = math.inf
                    self.tell(worker, job, Cause.SOFT_LIMIT)
                if job.limit_at <= now and job.state is SENT:
                    self._on_overdue(worker, Cause.TIME_LIMIT, now)
                elif job.limit_at <= now:
                    job.limit_at = math.inf
                    self.stop(worker, job, Cause.TIME_LIMIT, now + CANCEL_S * job.is_async)
                if job.stopped_for is not None and job.kill_at <= now:
                    skips_probe = job.is_cancelled and job.stopped_for is Cause.TIME_LIMIT
                    self._on_overdue(worker, Cause.CANCELLED if skips_probe else job.stopped_for,
                                     now)
                deadlines += job.soft_at, job.limit_at, job.kill_at
            if worker.probed_until <= now:
                self.kill(worker, Cause.TIME_LIMIT)
            deadlines.append(worker.probed_until)
        self.wake_at = max(min(each for each in deadlines if each > now), now + _SCAN_S)

    def _on_overdue(self, worker: Worker, cause: Cause, now: float) -> None:
        if cause is Cause.CANCELLED:
            self.kill(worker, Cause.BESIDE_CANCELLED)       # a cancelled job ignores its cause
        elif cause is not Cause.TIME_LIMIT or len(worker.jobs) == 1:
            self.kill(worker, cause)
        elif worker.probed_until == math.inf and not worker.is_killed:
            worker.jobs_left, worker.probed_until = 0, now + _PROBE_S
            self._outbox.append(Order("probe", worker))

    def probed(self, worker: Worker, blocker: Job | None) -> None:
        """Kill a worker. Only the blocker, or else the jobs past their limit, use an attempt."""
        self.kill(worker, Cause.TIME_LIMIT, {blocker} if blocker else {
            job for job in worker.jobs.values() if job.stopped_for is Cause.TIME_LIMIT})

    def kill(self, worker: Worker, cause: Cause, blamed: set[Job] | None = None) -> None:
        """Kill a worker because of some of its jobs, or all. They end when it has exited."""
        if not worker.is_killed:
            worker.jobs_left, worker.is_killed = 0, True
            for job in worker.jobs.values():
                job.stopped_for = cause if blamed is None or job in blamed else Cause.BYSTANDER
                job.kill_at = -math.inf
            self._outbox.append(Order("kill", worker))
