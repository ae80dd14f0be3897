"""PoolCore: takes a pool's events and the current time, and returns the pool's actions.

An *event* is a call of a method, such as `finished` or `settled`. It updates the table of jobs
(jobs.py), and may put actions (actions.py) into the *outbox*. The pool calls `act` after events and
at `wake_at`, and carries out the actions that `act` returns. Some events go directly to `leasing`,
`prefetching`, `polling` or `stopping`.

A message uses an attempt only if the function was called with it.

`act`, `started`, `finished` and `settled` run for every job. For speed, they and their helpers make
as few calls as possible.
"""

import itertools
import math

from raftnet.client.calls.consuming import EXTENDS
from raftnet.client.core.renewals import retry_pause_s
from raftnet.client.values.endings import ACK, Ending, checked_ending
from raftnet.client.values.results import JobResult
from raftnet.wire.queueresults import Outcome
from raftnet.workers.attempts import Cause, ending_of
from raftnet.workers.core.actions import Action, Extend, Order, Poll, Requeue, Settle
from raftnet.workers.core.batching import Batching
from raftnet.workers.core.jobs import (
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
from raftnet.workers.core.leasing import Leasing
from raftnet.workers.core.polling import Polling
from raftnet.workers.core.prefetching import Prefetching
from raftnet.workers.core.stopping import Stopping
from raftnet.workers.core.suspects import Suspects


class PoolCore:
    """The jobs and workers of one run of a pool."""

    def __init__(self, settings: Settings, shards: Shards) -> None:
        self.settings = settings
        self.jobs = Jobs(settings.queues)
        self.workers: list[Worker] = []
        self.completed = 0  # the number of jobs whose messages were acknowledged
        self.ended = 0  # the number of attempts that have ended in any way
        self.busy_s = 0.0  # the total duration of those attempts
        self.is_stopping = False
        self._shards = shards
        self._outbox: list[Action] = []  # shared with the parts below, so never replaced
        self.leasing = Leasing(settings, self.jobs, shards, self._outbox)
        self.prefetching = Prefetching(settings, self.jobs, self._outbox)
        self.stopping = Stopping(self.jobs, self.workers, self._outbox)
        self.polling = Polling(self.jobs, self._outbox)
        self._suspects = Suspects(settings, self.workers)
        self._batching = Batching(settings, self.jobs, shards)
        # A *round* extends the leases of all unsettled messages, with one request for each *route*
        # (see actions.py). This is the time of the next round.
        self._extend_all_at = 0.0
        self._extend_at = 0.0  # the next round, or an earlier retry for the failed routes
        self._failed_routes: set[str] = set()  # the routes whose last Extend has failed
        self._extending: set[str] = set()  # the routes with an Extend in flight

    @property
    def wake_at(self) -> float:
        """When `act` must be called again, even if there is no event."""
        refill_at = self.leasing.wake_at
        if self.is_stopping:
            refill_at = math.inf
        return min(
            self._batching.wake_at,
            self.stopping.wake_at,
            self._extend_at,
            self.polling.wake_at,
            self.polling.held_until,
            self._suspects.wake_at,
            self.prefetching.wake_at,
            refill_at,
        )

    def capacity(self) -> int:
        """Return how many messages the pool should hold, which is its number of slots.

        The prefetch starts at 1 and grows by one with each completed job, so that a message that
        crashes the whole machine affects few other messages. A worker has no slots for jobs that it
        may not take.
        """
        if self.is_stopping:
            return 0
        prefetch = min(self.settings.prefetch, 1 + self.completed)
        slots_per_worker = max(self.settings.concurrency, prefetch)
        slots: float = 0
        for worker in self.workers:
            jobs_max: float = len(worker.jobs)
            if not worker.closed_by:
                jobs_max += worker.jobs_left
            slots += min(slots_per_worker, jobs_max)
        return int(slots)

    def act(self, now: float) -> list[Action]:
        """Return the actions that are due, in the order in which to carry them out."""
        if now >= self.stopping.wake_at:
            self.stopping.scan(now)
        if now >= self.prefetching.wake_at:
            self.prefetching.check(now)
            self.leasing.wake_at = now  # former extras may be a surplus
        self._start_jobs(now)

        for settle in self._batching.take(now, hurries=self.is_stopping):
            goes_to_shard = not isinstance(settle.route, str)  # true only for acknowledgements
            if goes_to_shard:
                settle.leases = self.leasing.replace(settle, self.capacity())
                if self.settings.auto_prefetch and not self.is_stopping:
                    queues = self.leasing.queues_with_backlog(settle.jobs)
                    settle.leases += self.prefetching.lease_extras(settle, queues, now)
            self._outbox.append(settle)

        if now >= self.leasing.wake_at and not self.is_stopping:
            self.leasing.refill(self.capacity(), now)
        if now >= self._extend_at:
            self._extend_leases(now)
        # While no poll is scheduled, `tick` checks each time whether the pool is still idle.
        if now >= self.polling.wake_at or self.polling.wake_at == math.inf:
            self.polling.tick(now)

        actions = self._outbox[:]
        del self._outbox[:]
        return actions

    def _start_jobs(self, now: float) -> None:
        """Give the READY jobs to workers in order, until one of the jobs has to wait."""
        self.polling.held_until = math.inf  # `holds` sets it again if a job still has to wait
        if self.jobs.by_state[SUSPECTED] or self._suspects.draining:
            self._start_suspects(now)
        ready = self.jobs.by_state[READY]
        while ready:
            job = next(iter(ready))
            needs_poll = job.message.deliveries > 1 and not job.is_polled
            if job.message.lost or job.is_cancelled or self.is_stopping:
                self._drop(job, now)
            elif needs_poll and self.polling.holds(job, now):
                return
            elif job.crashes:  # a poll has found that its last attempt crashed
                self.jobs.move(job, SUSPECTED)
                self._start_suspects(now)
            else:
                worker = self._free_worker()
                if worker is None:
                    return
                self._start(worker, job, now)

    def _start_suspects(self, now: float) -> None:
        """Give the SUSPECTED jobs to workers in order, until one of the jobs has to wait."""
        suspected = self.jobs.by_state[SUSPECTED]
        while suspected:
            job = next(iter(suspected))
            if job.message.lost or self.is_stopping:
                self._drop(job, now)
                continue
            worker = self._suspects.worker_for(job, now)
            if worker is None:
                return
            self._start(worker, job, now)
        self._suspects.stop_draining()

    def _free_worker(self) -> Worker | None:
        """Return the least busy worker that can take another job, or None."""
        best = None
        fewest_jobs = self.settings.concurrency
        for worker in self.workers:
            if len(worker.jobs) >= fewest_jobs:
                continue
            if not worker.jobs_left or worker.closed_by or worker is self._suspects.draining:
                continue
            best = worker
            fewest_jobs = len(worker.jobs)
            if fewest_jobs == 0:
                break
        return best

    def _start(self, worker: Worker, job: Job, now: float) -> None:
        self.jobs.move(job, SENT)
        self.leasing.fullness.since = now
        worker.jobs[job.message.delivery] = job
        worker.jobs_left -= 1
        worker.jobs_taken += 1
        self.stopping.set_limit(job, self.settings.time_limit_s, now)
        self._outbox.append(Order("start", worker, job))

    def _drop(self, job: Job, now: float) -> None:
        """Give up a job that has not started, and settle its message if it is still leased."""
        if job.message.lost:
            self.jobs.move(job, state=None)
            self.leasing.wake_at = now
            return
        if job.is_cancelled:
            job.cause = Cause.CANCELLED
        else:
            job.cause = Cause.NOT_STARTED
        job.ending = ending_of(job.cause)
        self._batching.add(job, now)

    def _extend_leases(self, now: float) -> None:
        """Extend the leases of all unsettled messages, with at most one request on each route.
        Between two such rounds, retry only the routes that have failed."""
        is_round = now >= self._extend_all_at
        if is_round:
            self._extend_all_at = now + self.settings.lease_s / EXTENDS
        self._extend_at = self._extend_all_at
        unsettled = [job for job in itertools.chain(*self.jobs.by_state) if not job.message.settled]
        for route, jobs in by_route(unsettled, self._shards).items():
            if (is_round or route in self._failed_routes) and route not in self._extending:
                self._extending.add(route)
                self._outbox.append(Extend(route, jobs))
        self._failed_routes.clear()

    def shut_down(self, kill_at: float) -> None:
        """Start no more jobs, and tell the running jobs to stop by `kill_at`."""
        self.is_stopping = True
        for worker in self.workers:
            self.retire(worker)
            for job in worker.jobs.values():
                self.stopping.stop(worker, job, Cause.SHUTDOWN, kill_at)

    # --- events from workers

    def add_worker(self, worker: Worker) -> None:
        """Note that a new worker is ready for jobs."""
        self.workers.append(worker)
        self.leasing.wake_at = 0.0
        if self.is_stopping:
            self.retire(worker)

    def retire(self, worker: Worker) -> None:
        """Give a worker no more jobs, and let it exit after its last job."""
        worker.jobs_left = 0
        if not worker.jobs:
            self._outbox.append(Order("retire", worker))

    def started(
        self, worker: Worker, job: Job, is_async: bool, limit_s: float | None, now: float
    ) -> None:
        """Note that the function is being called, or has returned a coroutine that starts now."""
        self.jobs.move(job, RUNNING)
        job.started = now
        job.is_async = is_async
        self.stopping.set_limit(job, limit_s, now)

        # While the job was only SENT, it could not be told to stop, so tell it now. It must also
        # learn of a cancel if `stopped_for` is another cause.
        if job.stopped_for is not None:
            self.stopping.stop(worker, job, job.stopped_for, job.kill_at)
        if job.is_cancelled:
            self.stopping.tell(worker, job, Cause.CANCELLED)
        elif job.message.lost:
            self.stopping.tell(worker, job, Cause.LOST)

    def settled_itself(self, job: Job, ending: Ending, outcome: Outcome) -> None:
        """Note that a job has settled its own message. The job is still running."""
        job.ending = ending
        job.outcome = outcome
        if ending.verb == "release" and not ending.reason:  # a failure always has a reason
            job.cause = Cause.RELEASED_ITSELF
        job.message.note_end()

    def finished(
        self,
        worker: Worker,
        job: Job,
        now: float,
        ending: Ending = ACK,
        trace: str = "",
        result: JobResult | None = None,
        has_exited: bool = False,
        cause: Cause = Cause.RETURNED,
    ) -> None:
        """Note that a job's function has returned or raised an exception.

        `ending` is how the worker wants the message to be settled, and `cause` is why. `trace` is
        the traceback of a failure. `has_exited` means that the function has called sys.exit(0).
        """
        job.trace = trace
        # Retry and Reject leave no traceback. A time limit or a release may have none either, but
        # the function has not asked for those.
        job.chose_ending = not trace and cause is not Cause.TIME_LIMIT and ending.verb != "release"

        # A job that was told to stop may have exited for that reason, with its work incomplete.
        was_told_to_stop = self.is_stopping or job.is_cancelled
        if has_exited and was_told_to_stop:
            cause = Cause.INTERRUPTED
            ending = job.ending_for(cause)

        self._end_attempt(worker, job, now, cause, ending, result)
        if not worker.jobs_left:
            self.retire(worker)

    def exited(self, worker: Worker, how: Exception, now: float) -> None:
        """Note that a worker and its child processes have ended. `how` describes the exit.

        All of the worker's reports must have been passed to the core before.
        """
        self.workers.remove(worker)
        self.leasing.wake_at = now
        for job in list(worker.jobs.values()):
            if job.state is SENT:
                self._take_back(job, now)
                continue
            if worker.is_killed and job.stopped_for is not None:
                cause = job.stopped_for
            else:  # the pool has not killed the worker
                cause = Cause.CRASHED
            self._end_attempt(worker, job, now, cause, job.ending_for(cause, how), result=None)

    def _take_back(self, job: Job, now: float) -> None:
        """Make a job the first READY job again, because its worker died before starting it."""
        job.stopped_for = None
        job.kill_at = math.inf
        self.jobs.move(job, READY)
        self.jobs.by_state[READY].move_to_end(job, last=False)
        if job.is_cancelled:
            self._drop(job, now)

    def _end_attempt(
        self,
        worker: Worker,
        job: Job,
        now: float,
        cause: Cause,
        ending: Ending,
        result: JobResult | None,
    ) -> None:
        """Take a started job from its worker, record its ending and cause, and put it in a batch.

        A cancel overrides every ending except a success. A job that has settled its own message
        keeps the ending that it has sent.
        """
        assert job.started is not None
        del worker.jobs[job.message.delivery]
        if job.crashes or job.is_cancelled:  # no other job is in these sets
            worker.suspects.discard(job)
            worker.closed_by.discard(job)

        job.duration_s = now - job.started
        self.ended += 1
        self.busy_s += job.duration_s
        if self.settings.auto_prefetch:
            self.prefetching.finished(job, now)

        if job.is_cancelled and ending != ACK:
            cause = Cause.CANCELLED
            ending = ending_of(cause)
        if job.outcome is None:  # the usual case: the pool has yet to settle the message
            job.cause = cause
            job.ending = ending
            job.result = result
        elif job.cause is None and cause is not Cause.RETURNED:
            ending_as_sent = checked_ending(*ending)  # sending shortens a long reason
            if job.ending == ending_as_sent:
                # The job has settled its message with this same ending, so `cause` explains it.
                job.cause = cause
        self._batching.add(job, now)

    # --- events from the cluster

    def settled(self, settle: Settle, now: float, has_moved: bool = False) -> None:
        """Answer a Settle: remove its jobs, and make the jobs that it has leased READY.

        Each job has the cluster's answer in `job.outcome`, unless the request was refused.
        With `has_moved`, a queue was not on the request's shard, and the jobs are settled again.
        """
        settle.is_answered = True
        self._batching.answered(settle, now)
        self.prefetching.settled(settle, now)
        for job in settle.replacements:
            self.jobs.move(job, READY)
            if job.is_cancelled:
                self._drop(job, now)
        for job in settle.jobs:
            if has_moved:
                self._batching.add(job, now, has_moved=True)
                continue
            self.jobs.move(job, state=None)
            is_acknowledged = job.is_acknowledged
            if is_acknowledged:
                self.completed += 1
            # A cancel request for the message may be left, which one more poll completes.
            if job.is_cancelled or not is_acknowledged:
                self.polling.due[job.message.queue] = None
            self.leasing.answered(job.message.queue)

    def requeued(self, requeue: Requeue) -> None:
        """Answer a Requeue. One more poll completes any cancel requests for its messages."""
        self.leasing.requeued(requeue)
        for job in requeue.jobs:
            self.polling.due[job.message.queue] = None

    def extended(self, extend: Extend, stale: list[Job]) -> list[Job]:
        """Answer an Extend, and return the jobs that have lost their lease.

        `stale` are the jobs whose lease the cluster did not extend. A lease counts as lost only
        at the second such answer, because the first may be due to an acknowledgement in flight.
        """
        self._extending.remove(extend.route)
        for job in stale:
            job.stale_extensions += 1
        lost = [job for job in stale if job.stale_extensions > 1 and not job.message.settled]
        for job in lost:
            job.message.note_end(lost=True)
            worker = self._worker_of(job)
            if worker is not None:
                self.stopping.tell(worker, job, Cause.LOST)
        return lost

    def extension_failed(self, extend: Extend, now: float) -> None:
        """Note that an Extend has failed, so that it is retried soon. `extended` must follow."""
        self._failed_routes.add(extend.route)
        pause_s = retry_pause_s(self.settings.lease_s / EXTENDS)
        self._extend_at = min(self._extend_at, now + pause_s)

    def polled(self, poll: Poll, ids: set[int] | None, removed: list[Job], now: float) -> None:
        """Answer a Poll, and cancel the jobs that it names.

        `ids` are the messages with a cancel request, or None if the cluster did not answer.
        `removed` are the jobs whose messages were cancelled after they had lost their lease.
        """
        for job in self.polling.polled(poll, ids) + removed:
            if not job.is_cancelled:
                self._cancel(job, now)

    def _cancel(self, job: Job, now: float) -> None:
        """Mark a job as cancelled. Stop it if a worker has it, or drop it if it waits for one."""
        job.is_cancelled = True
        worker = self._worker_of(job)
        if worker is not None:
            worker.closed_by.add(job)
            self.stopping.stop(worker, job, Cause.CANCELLED, now + self.settings.grace_s)
            return
        is_in_table = job in self.jobs.by_state[job.state]  # it may have left during the poll
        if is_in_table and job.state in (READY, SUSPECTED):
            self._drop(job, now)

    def _worker_of(self, job: Job) -> Worker | None:
        for worker in self.workers:
            if job.message.delivery in worker.jobs:
                return worker
        return None
