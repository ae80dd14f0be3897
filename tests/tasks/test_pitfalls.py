"""Code that could give a wrong result or hang: it works, or gets an error or a warning."""

import contextvars
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

from raftnet.tasks import App, JobError, current, gather, sleep, step
from tests.tasks.test_app import AppCase


class PitfallsTest(AppCase):
    def test_jobs_can_be_the_result_of_a_step(self):
        @self.app.task
        def price(cents: int) -> Decimal:
            self.seen.append(cents)
            return Decimal(cents) / 100

        def body():
            jobs = [
                step("one", price.enqueue, 1),
                step("two", lambda: price.enqueue(2)),
                *step("many", self.app.enqueue, [price.bind(3)]),
            ]
            foreign = step("other app", other.using(delay="1h").enqueue)
            sleep("nap", 5)
            return repr([sum(job.result(0) for job in jobs), foreign.queue, foreign.cancel()])

        other, job = App("mail").task(name="send")(print), self.start(body)
        with self.assertNoLogs("raftnet"):
            self.cluster.run(5)
        self.assertEqual((job.result(), self.seen), ("[Decimal('0.06'), 'mail', True]", [1, 2, 3]))

    def test_a_descendant_cannot_wait_behind_its_ancestor(self):
        @self.app.task
        def below(depth):
            gather("one", [below.bind(depth - 1) if depth else self.note.using(group="é").bind()])

        job = below.using(group="é").enqueue(2)
        self.cluster.run(raises=False)
        with self.assertRaisesRegex(JobError, "the group 'é' of its ancestor"):
            job.result()
        self.client.queue("shop").configure(group_limit=2)
        job = below.using(group="é").enqueue(2)
        self.cluster.run()
        self.assertEqual(job.state(), "done")

    def test_result_inside_a_task_warns_once(self):
        inner = self.note.enqueue()
        job = self.start(lambda: [inner.result(), inner.result(5)])
        with self.assertLogs("raftnet") as logs:
            self.cluster.run()
            self.assertEqual(job.result(), [None, None])
        self.assertEqual(["use gather" in each for each in logs.output], [True])

    def test_a_test_warns_once_of_a_queue_that_no_pool_serves(self):
        self.app.enqueue([self.note.using(queue="shop/urgent").bind(1)] * 2)
        with self.assertLogs("raftnet") as logs:
            self.cluster.run()
        self.assertEqual(["app.configure('shop/urgent')" in each for each in logs.output], [True])
        self.assertEqual(self.seen, [1, 1])

    def test_a_thread_of_a_task_gets_advice_that_works(self):
        def body():
            return [
                str(thread.submit(current).exception()),
                thread.submit(contextvars.copy_context().run, step, "a", int).result(),
            ]

        thread, job = self.enterContext(ThreadPoolExecutor(1)), self.start(body)
        self.cluster.run()
        self.assertRegex(str(job.result()), r"in this thread: .*copy_context\(\).run., 0")
        self.assertIn("enqueue the task", str(thread.submit(current).exception()))
