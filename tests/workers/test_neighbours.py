"""Plain functions in threads, and the jobs beside one that is stopped or crashes."""

from unittest import mock

from raftnet.client import LeasedMessage
from raftnet.workers.core import polling
from raftnet.workers.core.actions import Order
from raftnet.workers.core.jobs import READY, Job
from raftnet.workers.core.suspects import DRAIN_S
from raftnet.workers.pool import outcomes, polls, publishing
from tests.workers.pools import LIMIT_S, is_running
from tests.workers.test_cancelling import StopCase, needs_signals
from tests.workers.test_core import CoreCase


class Threads(StopCase):
    def test_plain_functions_run_at_once_and_a_failure_names_their_line(self):
        jobs = [self.queue.submit("meeting") for _ in range(3)]
        self.start(concurrency=3)
        for job in jobs:
            self.assertRegex(self.ended(job).data, rb"KeyError: False \(\S*runaways.py:\d+\)$")

    def test_a_crash_costs_the_neighbours_one_attempt(self):
        self.queue.configure(delivery_limit=2, backoff=0)
        self.enterContext(mock.patch.object(polling, "HOLD_S", LIMIT_S))
        self.start(concurrency=3)
        for few in (8, 0):  # histories are read by id, and with a search
            with mock.patch.object(polls, "_FEW", few):
                jobs = [self.queue.submit(name) for name in ("healthy", "crashing", "healthy")]
                self.assertEqual(
                    [self.ended(job).state for job in jobs], ["done", "failed", "done"]
                )


class SharedWorker(StopCase):
    def start(self, **options):
        return self.start_pool("tests.workers.neighbours:app", **{"grace_s": 600} | options)

    def test_a_cancelled_job_does_not_wait_for_threads_that_are_not_its_own(self):
        self.start(concurrency=2)
        export = self.running('{"task": "export"}')
        upload = self.running('{"task": "upload"}')
        export.cancel(running=True)
        self.assert_cancelled(export)
        self.client.queue("jobs/go").enqueue("")
        self.assertEqual(self.ended(upload).state, "done")

    def test_a_thread_that_its_thread_has_started_is_its_own(self):
        self.start(concurrency=2, grace_s=0.5)
        job = self.running('{"task": "leave_a_thread"}')
        job.cancel(running=True)
        self.assert_cancelled(job)
        self.assertFalse(is_running(job.told))

    def test_a_job_without_a_thread_runs_once_and_loses_no_attempt(self):
        self.start(concurrency=5, setup="tests.workers.neighbours:allow_two_threads")
        jobs = [self.queue.submit('{"task": "wait_for_go"}') for _ in range(5)]
        self.until(self.logged, "a job is given back")
        self.client.queue("jobs/go").enqueue_batch([""] * 10)
        self.assertEqual([self.ended(job).state for job in jobs], ["done"] * 5)
        self.assertEqual(self.client.queue("jobs/seen").size().messages, 5)
        (warning,) = [record.msg for record in self.records if record.levelname == "WARNING"]
        self.assertIn("lower --concurrency", warning)

    @needs_signals
    def test_the_next_job_does_not_inherit_the_transaction_of_a_stopped_one(self):
        self.start(prefetch=2)
        job = self.running('{"task": "begin"}')
        following = self.queue.submit('{"task": "is_in_transaction"}')
        job.cancel(running=True)
        self.assertEqual(self.ended(following), ("done", b"false"))

    def test_an_unknown_task_counts_as_a_failure_but_not_as_an_attempt(self):
        self.queue.configure(delivery_limit=5)
        outcome_of = self.enterContext(
            mock.patch.object(publishing, "outcome_of", wraps=outcomes.outcome_of)
        )
        self.start()
        job = self.queue.submit('{"task": "new"}')
        (line,) = self.until(self.logged, "it is given back")
        self.assertEqual((line["outcome"], job.progress().attempt), ("retry", 0))
        self.assertEqual(outcomes.outcome_of(*outcome_of.call_args.args), "failed")


class Suspects(CoreCase):
    def add(self, *crashes):
        for count in crashes:
            number = len(self.jobs) + 1
            self.jobs.append(job := Job(LeasedMessage(number, b"", number, 1), READY, True))
            job.message.queue, job.crashes = "a", count
            self.core.jobs.add(job)
        self.wait(0)

    def started(self):
        return [order.job.crashes for order in self.of(Order) if order.verb == "start"]

    def test_they_fill_a_sixteenth_of_a_worker_and_hold_up_no_other_job(self):
        self.begin("a", concurrency=32)
        self.add(1, 1, 1, 0)
        self.assertEqual(self.started(), [0, 1, 1, 0])

    def test_after_two_crashes_a_job_runs_alone(self):
        self.begin("a", concurrency=32)
        self.add(2, 0)
        for expected in ([0], [0, 2], [0, 2, 0]):
            self.assertEqual(self.started(), expected)
            self.finish()

    def test_it_does_not_wait_for_a_long_job(self):
        self.begin("a", concurrency=32)
        self.add(2)
        self.wait(DRAIN_S)
        self.assertEqual(self.started(), [0, 2])
