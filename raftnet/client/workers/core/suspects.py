"""Suspects: keeps the jobs apart whose last attempt ended in a crash, as any may have caused it.

After one crash, they may fill a sixteenth of a worker's slots, because running thousands one by one
would take hours. Each further crash divides that share again, down to one job. A job that then has
crashed twice gets a worker to itself, if the jobs there end within DRAIN_S.
"""

import math

from raftnet.client.workers.core.jobs import Job, Settings, Worker

DRAIN_S = 10.0
_SHARE = 16


class Suspects:
    """Chooses the worker for the first waiting suspect. `draining` must get no other job."""

    def __init__(self, settings: Settings, workers: list[Worker]) -> None:
        self._settings, self._workers = settings, workers
        self.draining: Worker | None = None
        self.wake_at = math.inf

    def worker_for(self, job: Job, now: float) -> Worker | None:
        """Return the worker in which the job starts now, or None if it has to wait."""
        deadline = min(self.wake_at, now + DRAIN_S)
        self.reset()
        worker = min((each for each in self._workers if self._fits(job, each)),
                     key=lambda each: len(each.jobs), default=None)
        if worker is None:
            return None
        if job.crashes > 1 and self._most(job) == 1:
            if worker.jobs and now < deadline:
                self.draining, self.wake_at = worker, deadline
                return None
            worker.closed_by.add(job)
        worker.suspects.add(job)
        return worker

    def reset(self) -> None:
        self.draining, self.wake_at = None, math.inf

    def _most(self, job: Job) -> int:
        return max(1, self._settings.concurrency // _SHARE ** job.crashes)

    def _fits(self, job: Job, worker: Worker) -> bool:
        return (worker.jobs_left > 0 and not worker.closed_by
                and len(worker.jobs) < self._settings.concurrency
                and all(len(worker.suspects) < self._most(each)
                        for each in (job, *worker.suspects)))
