"""Suspects: spreads the jobs that may have caused a crash over the workers.

When a worker crashes, the pool cannot tell which of its jobs was at fault. A *suspect* is a job
whose last attempt ended in a crash.

After one crash, suspects may fill a sixteenth of a worker's slots, because running thousands of
them one by one would take hours. Each further crash divides that share by 16 again, down to one
job. From its second crash on, a job whose share is one slot gets a worker to itself. The pool first
*drains* that worker: it gives the worker no other job, and waits up to DRAIN_S for its jobs to end.
"""

import math

from raftnet.workers.core.jobs import Job, Settings, Worker

DRAIN_S = 10.0  # the longest wait for a worker's jobs to end, before a suspect runs there
_SHARE_DIVISOR = 16  # each crash divides a job's share of a worker's slots by this


class Suspects:
    """Chooses the worker for the first waiting suspect."""

    def __init__(self, settings: Settings, workers: list[Worker]) -> None:
        self.draining: Worker | None = None  # this worker must get no other job
        self.wake_at = math.inf  # when the suspect stops waiting for the drain
        self._settings = settings
        self._workers = workers

    def worker_for(self, job: Job, now: float) -> Worker | None:
        """Assign a suspect to a worker and return the worker, or return None if the job waits.

        A job that should run alone waits for a drain. After DRAIN_S, it starts beside the worker's
        remaining jobs.
        """
        drain_until = min(self.wake_at, now + DRAIN_S)  # a running drain keeps its deadline
        self.stop_draining()
        candidates = [worker for worker in self._workers if self._has_room(worker, job)]
        if not candidates:
            return None
        worker = min(candidates, key=lambda candidate: len(candidate.jobs))

        runs_alone = job.crashes > 1 and self._suspects_max(job) == 1
        if runs_alone:
            if worker.jobs and now < drain_until:
                self.draining = worker
                self.wake_at = drain_until
                return None
            worker.closed_by.add(job)
        worker.suspects.add(job)
        return worker

    def stop_draining(self) -> None:
        self.draining = None
        self.wake_at = math.inf

    def _has_room(self, worker: Worker, job: Job) -> bool:
        """Return whether a worker can take this suspect without exceeding any suspect's share."""
        if worker.jobs_left <= 0 or worker.closed_by:
            return False
        if len(worker.jobs) >= self._settings.concurrency:
            return False
        return all(
            len(worker.suspects) < self._suspects_max(suspect)
            for suspect in (job, *worker.suspects)
        )

    def _suspects_max(self, job: Job) -> int:
        """Return how many suspects may run in this suspect's worker, including itself."""
        return max(1, self._settings.concurrency // _SHARE_DIVISOR**job.crashes)
