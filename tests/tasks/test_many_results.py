"""Queue.results and App.results, without nodes. tests/client/test_results.py has the waits."""

import asyncio
import random
import unittest
from decimal import Decimal
from unittest import mock

from raftnet.client import JobError, MalformedError
from raftnet.client.calls import keys
from raftnet.tasks import App


def states_of(results):
    return [each.state if isinstance(each, JobError) else each for each in results]


class QueueTest(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(App().testing()).client
        self.queue = self.client.queue("sums")
        self.pages = self.enterContext(mock.patch.object(keys, "page", wraps=keys.page))

    def finished(self, count, result_of=lambda id: id):
        ids = self.queue.enqueue_batch([""] * count, keep_s=60)
        for message in self.queue.lease(60, count):
            message.ack(result=result_of(message.id))
        return list(ids)

    def test_any_choice_of_jobs_in_any_order(self):
        ids = self.finished(1_200)
        chance = random.Random(1)
        for count in 0, 1, 2, 30, 400, 2_000:
            chosen = chance.choices(ids, k=count)  # with repeats
            self.assertEqual(self.queue.results(iter(chosen)), chosen)

    def test_a_request_reads_many_jobs(self):
        ids = self.finished(1_200)
        self.assertEqual(self.queue.results(ids), ids)
        self.assertEqual(self.pages.call_count, 2)

    def test_scattered_jobs_do_not_list_all_others(self):
        ids = self.finished(1_200, lambda id: "x" * 1_000)[::100]
        self.assertEqual(len(self.queue.results(ids)), 12)
        self.assertLess(sum(call.args[2] for call in self.pages.call_args_list), 400)

    def test_results_that_exceed_one_reply(self):
        ids = self.finished(6, lambda id: b"%d " % id + b"x" * 1_000_000)
        found = self.queue.results(ids)
        self.assertEqual([int(text.split()[0]) for text in found], ids)
        self.assertEqual(self.pages.call_count, 2)

    def test_jobs_without_a_result(self):
        (done,) = self.finished(1)
        cancelled, pending = self.queue.submit("a"), self.queue.submit("b")
        cancelled.cancel()
        jobs = [done, pending, cancelled, self.queue.enqueue("no job"), 10**9]
        found = self.queue.results(jobs, 0, errors=True)
        self.assertEqual(states_of(found), [done, "pending", "failed", "unknown", "unknown"])
        self.assertEqual(found[2].reason, "cancelled")
        with self.assertRaisesRegex(JobError, f"job {pending.id} .* no worker has taken it"):
            self.queue.results(jobs, 0)
        with self.assertRaisesRegex(JobError, "cancelled"):  # without a wait for the next job
            self.queue.results([done, cancelled, pending])

    def test_parse_float(self):
        ids = self.finished(1, lambda id: b"0.10")
        self.assertEqual(repr(self.queue.results(ids, parse_float=Decimal)), "[Decimal('0.10')]")

    def test_invalid_arguments(self):
        for text, arguments in (
            ("must be a list", [7]),
            ("a job or its id", [["7"]]),
            ("positive integer", [[0]]),
            ("another queue", [[self.client.queue("other").submit("a")]]),
            ("timeout_s", [[1], -1]),
        ):
            with self.subTest(text), self.assertRaisesRegex(MalformedError, text):
                self.queue.results(*arguments)


class AppTest(unittest.TestCase):
    def setUp(self):
        self.app = App("shop")

        @self.app.task(retries=0)
        def inverse(number: Decimal) -> Decimal:
            return 1 / number

        self.inverse = inverse
        self.cluster = self.enterContext(self.app.testing())

    def test_types_queues_and_failures(self):
        elsewhere = self.inverse.using(queue="other")
        self.app.configure("other")
        jobs = self.app.enqueue(
            [self.inverse.bind(Decimal(4)), elsewhere.bind(Decimal(2)), elsewhere.bind(Decimal(0))]
        )
        with self.assertRaisesRegex(JobError, r"cluster\.run\(\)"):
            self.app.results(jobs)
        self.cluster.run(raises=False)
        self.assertEqual(repr(self.app.results(jobs[:2])), "[Decimal('0.25'), Decimal('0.5')]")
        self.assertRaisesRegex(JobError, "DivisionByZero", self.app.results, jobs)
        found = asyncio.run(self.app.aresults(reversed(jobs), errors=True))
        self.assertEqual(states_of(found), ["failed", Decimal("0.5"), Decimal("0.25")])

    def test_each_job_is_read_from_the_cluster_of_its_app(self):
        other = App("shop")
        greet = other.task(name="greet")(lambda: "hello")
        with other.testing(eager=True):
            jobs = [greet.enqueue(), self.inverse.enqueue(Decimal(1)), greet.enqueue()]
            self.cluster.run()
            self.assertEqual(jobs[0].id, jobs[1].id)
            self.assertEqual(self.app.results(jobs), ["hello", 1, "hello"])

    def test_an_id_is_no_job(self):
        self.assertEqual(self.app.results([]), [])
        self.assertRaisesRegex(TypeError, r"task\.job\(id\), not 7", self.app.results, [7])
