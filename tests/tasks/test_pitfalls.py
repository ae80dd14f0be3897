"""Code that could give a wrong result or hang: it works, or gets an error or a warning."""

import contextvars
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

from raftnet.tasks import App, JobError, TaskError, current, gather, sleep, step
from tests.tasks.test_app import AppCase


class ChangedCallsTest(AppCase):
    def setUp(self):
        super().setUp()
        self.upper = self.app.task(name="upper")(lambda text: text.upper())

    def gathered(self, first, later, call=None):
        """Return the result of a gather whose items change after the first run."""
        runs = iter([first])
        job = self.start(
            lambda: "".join(gather("all", map(call or self.upper.bind, next(runs, later))))
        )
        self.cluster.run()
        return job.result()

    def test_the_same_calls_in_another_order_get_their_own_results(self):
        with self.assertNoLogs("raftnet"):
            self.assertEqual(self.gathered("abca", "caab"), "CAAB")

    def test_calls_that_differ_only_in_their_queue(self):
        where = self.app.task(name="where", queue="a")(lambda: current().queue)
        self.app.configure("b")
        self.assertEqual(
            self.gathered("ab", "ba", lambda name: where.using(queue=name).bind()), "ba"
        )

    def test_a_new_call_that_moves_an_old_one_is_an_error(self):
        for later in ("xabc", "bcx", "bax"):
            with self.assertRaisesRegex(TaskError, "get the items from a step"):
                self.gathered("abc", later)

    def test_other_changes_get_the_first_results_with_a_warning(self):
        for later in ("", "bc", "xyz", "abcx", "axc", "abca"):
            with self.assertLogs("raftnet") as logs:
                self.assertEqual(self.gathered("abc", later), "ABC")
            self.assertIn("get the items from a step", logs.output[0])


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

    def test_a_redrive_to_another_queue_warns_only_of_stored_steps(self):
        for body, to, warns in (
            (int, "shop/slow", False),
            (lambda: step("a", int), "shop", False),
            (lambda: step("a", int), "shop/slow", True),
        ):
            self.start(
                lambda body=body: [body(), sleep("bad", "soon")] if body is not int else object()
            )
            self.cluster.run(raises=False)
            with (self.assertLogs if warns else self.assertNoLogs)("raftnet") as logs:
                self.assertEqual(self.client.queue("shop.dead").redrive(to), 1)
            self.client.queue(to).purge()
        self.assertIn("run their stored steps again", logs.output[0])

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
