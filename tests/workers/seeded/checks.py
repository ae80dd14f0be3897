"""The rules that a simulated pool must keep. They use the test's own records and the store."""

from collections import Counter

from raftnet.workers.attempts import CRASH, Cause
from raftnet.workers.core.actions import Order, Requeue, Settle


class Checks:
    """This is also the pool's log."""

    def __init__(self, store, is_healthy):
        self.requested, self.crashed = set(), set()  # ids; ids with their attempts
        self.last_deliveries = {}  # of the jobs that were cancelled in a healthy pool
        self._is_healthy = is_healthy
        self.submitted, self.succeeded, self.cancelled = [], set(), set()
        self.seen = Counter()  # to show which cases the seeds reach
        self._store = store
        self._called, self._settled, self._logged = {}, set(), Counter()

    def called(self, job):
        assert job not in self._called, "a delivery runs twice"
        self._called[job] = None

    def settled_itself(self, job):
        self.succeeded.add(job.message.id)
        self._settled.add(job)

    def warn(self, text):
        assert "expired before the job finished" in text, text
        self.seen["lost lease"] += 1

    def job(self, job, _):
        self._logged[job] += 1
        self.seen[job.ending.reason or job.ending.verb] += 1
        self.seen[job.outcome.name] += 1

    def action(self, action, processes, is_stopping):
        self.seen[action.verb if isinstance(action, Order) else type(action).__name__] += 1
        if isinstance(action, Order) and action.verb == "start":
            assert not action.job.message.lost, "a message with a lost lease is started"
            assert not is_stopping, "a job starts during the shutdown"
            message = action.job.message
            assert message.deliveries == 1 or message.delivery <= self.last_deliveries.get(
                message.id, message.delivery
            ), "a cancelled job is retried"
            if self._is_healthy and (message.id, message.deliveries - 1) in self.crashed:
                self.seen["suspect"] += 1
                assert (
                    sum(
                        (job.message.id, job.message.deliveries - 1) in self.crashed
                        for job in action.worker.jobs.values()
                    )
                    == 1
                ), "suspects share a worker"
        if isinstance(action, Order) and action.cause is Cause.CANCELLED:
            assert action.job.message.id in self.requested, "another job is cancelled"
            self.seen[
                "stopped"
                if self._store.is_leased(action.job.message)
                else "stopped without a lease"
            ] += 1
        for job in action.jobs if isinstance(action, Settle | Requeue) else ():
            assert not any(job in each.running and each.is_alive for each in processes), (
                "a running job's message is settled"
            )
            if isinstance(action, Requeue):
                assert job not in self._called, "a job that has run is requeued"
            elif action.ending is not None:
                assert job not in self._settled, "a message is settled twice"
                assert job in self._called or action.ending.verb == "release", (
                    "a message that has not run uses an attempt"
                )
                if action.ending.reason.startswith(CRASH):
                    self.crashed.add((job.message.id, job.message.deliveries))
                self._settled.add(job)

    def answered(self, request):
        for job in request.jobs if isinstance(request, Settle) else ():
            if job.outcome is None:  # MOVED
                self._settled.remove(job)

    def ended(self, queues):
        """Check that each message is done, cancelled, a dead letter, or still in its queue."""
        assert self._logged == Counter(list(self._called)), "a job is not logged exactly once"
        assert not any(self._store.is_leased(job.message) for job in self._called), "a lease stays"
        left, dead = (
            {
                each.id
                for queue in queues
                for each in self._store.queue(queue + suffix).inspect(1000, state="all")[1]
            }
            for suffix in ("", ".dead")
        )
        for job in self.submitted:
            state, data = job.outcome(0)
            places = {"pending": left, "done": self.succeeded, "failed": dead | self.cancelled}
            assert job.id in places[state], "a message is lost"
            assert state != "done" or data in (b"", b"%d" % job.id), "a job has another's result"
