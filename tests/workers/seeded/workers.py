"""Simulated worker processes, whose jobs succeed, fail, hang, crash and settle themselves."""

from raftnet.client import Reject, Retry
from raftnet.client.values.endings import ACK
from raftnet.client.values.results import JobResult
from raftnet.workers.attempts import Cause, ending_of
from raftnet.workers.core.jobs import Worker

FATES = (
    ["return"] * 8
    + ["result"] * 4
    + ["raise", "retry", "reject", "ack", "crash", "hang", "runaway"]
)
ERRORS = {"raise": ValueError("failed"), "retry": Retry(0), "reject": Reject("rejected")}


class Process:
    """`running` has the jobs that it was given and has not finished."""

    def __init__(self, world, pool, jobs_max):
        self.worker, self.running, self.is_alive = Worker(jobs_max), set(), True
        self.is_killed = self.is_retired = self._is_blocked = False
        self._world, self._pool, self._core, self._clock = world, pool, pool.core, world.clock
        self._chance, self._jobs_left = world.chance, jobs_max
        self._reported_at = 0.0

    def obey(self, verb, job, cause):
        if verb == "start":
            self.running.add(job)
            self._jobs_left -= 1
            assert len(self.running) <= self._core.settings.concurrency, "too many jobs"
            assert self._jobs_left >= 0 and not (self.is_killed or self.is_retired), "it has ended"
            self._soon(self._start, job)
        elif verb == "stop":
            if job.is_async and cause is Cause.TIME_LIMIT and self._chance.random() < 0.6:
                self._soon(self._finish, job, ending_of(cause))
            elif cause is Cause.CANCELLED and self._chance.random() < 0.7:
                self._soon(self._finish, job, ending_of(cause), within_s=0.3)
        elif verb == "probe":
            if self._chance.random() < 0.8:
                self._soon(self._name_blocker)
        else:
            assert verb == "kill" or not self.running, "a worker with jobs is retired"
            self.is_killed |= verb == "kill"
            self.is_retired = True
            self._soon(self.die)

    def die(self):
        if self.is_alive:
            self.is_alive = False
            self._report(lambda: self._pool.on_exit(self), self._chance.choice([0.001, 0.1]))

    def _soon(self, function, *arguments, within_s=0.001):
        self._clock.after(
            self._chance.uniform(0, within_s), lambda: self.is_alive and function(*arguments)
        )

    def _report(self, event, delay_s=0.0002):
        self._reported_at = max(self._reported_at, self._clock.now + delay_s)  # in order
        self._clock.at(self._reported_at, self._pool.in_pool, event)

    def _name_blocker(self):
        started = [job for job in self.worker.jobs.values() if job in self.running and job.started]
        blocker = self._chance.choice([None, *started])
        self._report(lambda: self._core.stopping.probed(self.worker, blocker))

    def _start(self, job):
        if self._is_blocked:
            return
        chance, fate = self._chance, self._chance.choice(FATES)
        limit_s = 0.5 if fate == "hang" else self._core.settings.time_limit_s
        self._is_blocked = fate == "hang" and chance.random() < 0.5
        if not self._world.durations_s:  # all jobs run until the shutdown
            fate, limit_s = "hang", None
        is_async = self._core.settings.concurrency > 1
        self._world.checks.called(job)
        self._report(
            lambda: self._core.started(self.worker, job, is_async, limit_s, self._clock.now)
        )
        if fate == "runaway":
            self._soon(self._world.stop_runaway, job, within_s=1.0)
        elif fate != "hang":
            self._soon(self._end, job, fate, within_s=chance.choice(self._world.durations_s))

    def _end(self, job, fate):
        if job not in self.running or self._is_blocked:
            return
        if fate == "crash":
            self.die()
        elif fate in ERRORS:
            self._finish(job, ending_of(Cause.RAISED, ERRORS[fate]))
        elif fate == "ack":
            (outcome,) = self._world.store.ack(job.message.receipt)
            self._world.checks.settled_itself(job)
            self._report(lambda: self._core.settled_itself(job, ACK, outcome))
            self._soon(self._end, job, self._chance.choice(["return", "raise", "crash"]))
        else:
            self._world.checks.succeeded.add(job.message.id)
            self._finish(job, ACK, JobResult(b"%d" % job.message.id) if fate == "result" else None)

    def _finish(self, job, ending, result=None):
        if job in self.running and not self._is_blocked:
            self.running.remove(job)
            self._report(
                lambda: self._core.finished(self.worker, job, self._clock.now, ending, "", result)
            )
