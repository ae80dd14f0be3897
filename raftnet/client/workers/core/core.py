"""PoolCore: takes a pool's events and the time, and returns its actions.

Call `act` after events, and at `wake_at`. A message uses an attempt only if the function was called
with it. `leasing`, `prefetching`, `polling` and `stopping` take the answers to their own actions.
"""

import itertools
import math

from raftnet.client.calls.consuming import EXTENDS
from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.results import JobResult
from raftnet.client.workers.attempts import Cause, ending_of
from raftnet.client.workers.core.actions import (
    Action,
    Extend,
    Order,
    Poll,
    Requeue,
    Settle,
)
from raftnet.client.workers.core.batching import Batching
from raftnet.client.workers.core.jobs import (
    READY,
    RUNNING,
    SENT,
    SUSPECTED,
    Job,
    Jobs,
    Settings,
    Shards,
    Worker,
    by_route,
)
from raftnet.client.workers.core.leasing import Leasing
from raftnet.client.workers.core.polling import Polling
from raftnet.client.workers.core.prefetching import Prefetching
from raftnet.client.workers.core.stopping import Stopping
from raftnet.client.workers.core.suspects import Suspects
from raftnet.wire.queueresults import Outcome


class PoolCore:
    """The jobs and workers of one run of a pool."""

    def __init__(self, settings: Settings, shards: Shards) -> None:
        self.settings, self._shards = settings, shards
        self.jobs = Jobs(settings.queues)
        self.workers: list[Worker] = []
        self.completed = 0          # jobs whose messages were acknowledged
        self.ended, self.busy_s = 0, 0.0        # all attempts, and their total duration
        self.is_stopping = False
        self._outbox: list[Action] = []
        self.leasing = Leasing(settings, self.jobs, shards, self._outbox)
        self.prefetching = Prefetching(settings, self.jobs, self._outbox)
        self.stopping = Stopping(self.jobs, self.workers, self._outbox)
        self.polling = Polling(self.jobs, self._outbox)
        self._suspects = Suspects(settings, self.workers)
        self._batching = Batching(settings, self.jobs, shards)
        self._extend_at = 0.0
        self._extending: set[str] = set()       # the routes with an Extend in flight

    @property
    def wake_at(self) -> float:
        return min(self._batching.wake_at, self.stopping.wake_at, self._extend_at,
                   self.polling.wake_at, self.polling.held_until, self._suspects.wake_at,
                   self.prefetching.wake_at, math.inf if self.is_stopping else self.leasing.wake_at)

    def capacity(self) -> int:
        """Return how many messages to hold. Prefetching grows with the jobs that are done, so that
        a message that crashes the whole machine affects few others."""
        if self.is_stopping:
            return 0
        most = max(self.settings.concurrency, min(self.settings.prefetch, 1 + self.completed))
        return int(sum([min(most, len(each.jobs) + (0 if each.closed_by else each.jobs_left))
                        for each in self.workers]))

    def act(self, now: float) -> list[Action]:
        """Return the actions that are due, in order."""
        if now >= self.stopping.wake_at:
            self.stopping.scan(now)
        if now >= self.prefetching.wake_at:
            self.prefetching.check(now)
            self.leasing.wake_at = now
        self._start_jobs(now)
        for settle in self._batching.take(now, self.is_stopping):
            if not isinstance(settle.route, str):
                settle.leases = self.leasing.replace(settle.jobs, self.capacity())
                if self.settings.adapts and not self.is_stopping:
                    settle.leases += self.prefetching.lease_extras(
                        settle, self.leasing.queues_with_backlog(settle.jobs), now)
            self._outbox.append(settle)
        if now >= self.leasing.wake_at and not self.is_stopping:
            self.leasing.refill(self.capacity(), now)
        if now >= self._extend_at:
            self._extend_leases(now)
        if not now < self.polling.wake_at < math.inf:
            self.polling.tick(now)
        actions, self._outbox[:] = self._outbox[:], []
        return actions

    def _start_jobs(self, now: float) -> None:
        ready, self.polling.held_until = self.jobs.by_state[READY], math.inf
        if self.jobs.by_state[SUSPECTED] or self._suspects.draining:
            self._start_suspects(now)
        while ready:
            job = next(iter(ready))
            if job.message.lost or job.is_cancelled or self.is_stopping:
                self._drop(job, now)
            elif job.message.deliveries > 1 and not job.is_polled and self.polling.holds(job, now):
                return
            elif job.crashes:
                self.jobs.move(job, SUSPECTED)
                self._start_suspects(now)
            elif (worker := self._free_worker()) is not None:
                self._start(worker, job, now)
            else:
                return

    def _start_suspects(self, now: float) -> None:
        while job := next(iter(self.jobs.by_state[SUSPECTED]), None):
            if job.message.lost or self.is_stopping:
                self._drop(job, now)
            elif (worker := self._suspects.worker_for(job, now)) is not None:
                self._start(worker, job, now)
            else:
                return
        self._suspects.stop_draining()

    def _start(self, worker: Worker, job: Job, now: float) -> None:
        self.jobs.move(job, SENT)
        worker.jobs[job.message.delivery] = job
        worker.jobs_left, worker.jobs_taken = worker.jobs_left - 1, worker.jobs_taken + 1
        self.stopping.set_limit(job, self.settings.time_limit_s, now)
        self._outbox.append(Order("start", worker, job))

    def _drop(self, job: Job, now: float) -> None:
        """Give up a job that has not started."""
        if job.message.lost:
            self.jobs.move(job, None)
            self.leasing.wake_at = now
        else:
            job.cause = Cause.CANCELLED if job.is_cancelled else Cause.NOT_STARTED
            job.ending = ending_of(job.cause)
            self._batching.add(job, now)

    def _free_worker(self) -> Worker | None:
        """Return the worker with the fewest jobs, if it takes another."""
        found, fewest = None, self.settings.concurrency
        for worker in self.workers:
            if (len(worker.jobs) < fewest and worker.jobs_left and not worker.closed_by
                    and worker is not self._suspects.draining):
                found, fewest = worker, len(worker.jobs)
                if not fewest:
                    break
        return found

    def _extend_leases(self, now: float) -> None:
        self._extend_at = now + self.settings.lease_s / EXTENDS
        held = [job for job in itertools.chain(*self.jobs.by_state) if not job.message.settled]
        for route, jobs in by_route(held, self._shards).items():
            if route not in self._extending:
                self._extending.add(route)
                self._outbox.append(Extend(route, jobs))

    def shut_down(self, kill_at: float) -> None:
        """Start no more jobs, and stop the running ones."""
        self.is_stopping = True
        for worker in self.workers:
            self.retire(worker)
            for job in worker.jobs.values():
                self.stopping.stop(worker, job, Cause.SHUTDOWN, kill_at)

    # --- events from workers

    def add_worker(self, worker: Worker) -> None:
        self.workers.append(worker)
        self.leasing.wake_at = 0.0
        if self.is_stopping:
            self.retire(worker)

    def retire(self, worker: Worker) -> None:
        """Give a worker no more jobs, and let it exit after its last one."""
        worker.jobs_left = 0
        if not worker.jobs:
            self._outbox.append(Order("retire", worker))

    def started(self, worker: Worker, job: Job, is_async: bool, limit_s: float | None,
                now: float) -> None:
        """The function is being called, or has returned a coroutine that starts now."""
        self.jobs.move(job, RUNNING)
        job.started, job.is_async = now, is_async
        self.stopping.set_limit(job, limit_s, now)
        if job.stopped_for is not None:
            self.stopping.stop(worker, job, job.stopped_for, job.kill_at)
        if job.is_cancelled or job.message.lost:
            self.stopping.tell(worker, job, Cause.CANCELLED if job.is_cancelled else Cause.LOST)

    def settled_itself(self, job: Job, ending: Ending, outcome: Outcome) -> None:
        job.ending, job.outcome = ending, outcome
        if ending.verb == "release" and not ending.reason:      # a failure always has a reason
            job.cause = Cause.RELEASED_ITSELF
        job.message.note_end()

    def finished(self, worker: Worker, job: Job, now: float, ending: Ending = ACK, trace: str = "",
                 result: JobResult | None = None, has_exited: bool = False,
                 cause: Cause = Cause.RETURNED) -> None:
        """The function has ended. With `has_exited`, it has called sys.exit(0)."""
        job.trace = trace
        job.is_requested = not trace and cause is not Cause.TIME_LIMIT and ending.verb != "release"
        if has_exited and (self.is_stopping or job.is_cancelled):       # it may have noticed that
            cause = Cause.INTERRUPTED
            ending = job.ending_for(cause)
        self._end(worker, job, cause, ending, result, now)
        if not worker.jobs_left:
            self.retire(worker)

    def exited(self, worker: Worker, how: Exception, now: float) -> None:
        """A worker and its child processes have ended, and all of its reports were passed on."""
        self.workers.remove(worker)
        self.leasing.wake_at = now
        for job in list(worker.jobs.values()):
            if job.state is SENT:
                job.stopped_for, job.kill_at = None, math.inf
                self.jobs.move(job, READY)
                self.jobs.by_state[READY].move_to_end(job, last=False)
                if job.is_cancelled:
                    self._drop(job, now)
            else:
                cause = Cause.CRASHED
                if worker.is_killed and job.stopped_for is not None:
                    cause = job.stopped_for
                self._end(worker, job, cause, job.ending_for(cause, how), None, now)

    def _end(self, worker: Worker, job: Job, cause: Cause, ending: Ending,
             result: JobResult | None, now: float) -> None:
        assert job.started is not None
        del worker.jobs[job.message.delivery]
        if job.crashes or job.is_cancelled:
            worker.suspects.discard(job)
            worker.closed_by.discard(job)
        if job.is_cancelled and ending != ACK:
            cause = Cause.CANCELLED
            ending = ending_of(cause)
        job.duration_s = now - job.started
        self.ended, self.busy_s = self.ended + 1, self.busy_s + job.duration_s
        if self.settings.adapts:
            self.prefetching.finished(job, now)
        if job.outcome is None:
            job.ending, job.result = ending, result
            job.cause = cause
        elif job.cause is None and job.ending == ending:
            job.cause = cause       # the worker has sent this ending itself
        self._batching.add(job, now)

    # --- events from the cluster

    def settled(self, settle: Settle, now: float, has_moved: bool = False) -> None:
        """Answer a Settle. Its jobs have their outcomes, unless the request was refused."""
        self._batching.answered(settle, now)
        self.prefetching.settled(settle, now)
        for job in settle.replacements:
            self.jobs.move(job, READY)
            if job.is_cancelled:
                self._drop(job, now)
        for job in settle.jobs:
            if has_moved:
                self._batching.add(job, now, has_moved)
            else:
                self.jobs.move(job, None)
                self.completed += (is_done := job.is_acknowledged)
                if job.is_cancelled or not is_done:
                    self.polling.due[job.message.queue] = None
                self.leasing.answered(job.message.queue)

    def requeued(self, requeue: Requeue) -> None:
        self.leasing.requeued(requeue)
        self.polling.due |= dict.fromkeys(job.message.queue for job in requeue.jobs)

    def extended(self, extend: Extend, stale: list[Job]) -> list[Job]:
        """Answer an Extend, and return the jobs that have lost their lease. The first stale answer
        proves nothing, because an acknowledgement may be in flight."""
        self._extending.remove(extend.route)
        for job in stale:
            job.stale_extensions += 1
        lost = [job for job in stale if job.stale_extensions > 1 and not job.message.settled]
        for job in lost:
            job.message.note_end(lost=True)
            if (worker := self._worker_of(job)) is not None:
                self.stopping.tell(worker, job, Cause.LOST)
        return lost

    def polled(self, poll: Poll, ids: set[int] | None, removed: list[Job], now: float) -> None:
        """Answer a Poll with the requested ids, or None if the cluster did not answer. `removed`
        are cancelled jobs that have lost their lease."""
        for job in self.polling.polled(poll, ids) + removed:
            if job.is_cancelled:
                continue
            job.is_cancelled = True
            if (worker := self._worker_of(job)) is not None:
                worker.closed_by.add(job)
                self.stopping.stop(worker, job, Cause.CANCELLED, now + self.settings.grace_s)
            elif job.state in (READY, SUSPECTED) and job in self.jobs.by_state[job.state]:
                self._drop(job, now)

    def _worker_of(self, job: Job) -> Worker | None:
        return next((each for each in self.workers if job.message.delivery in each.jobs), None)
