"""on_failure and skip_missed with real pools."""

from tests.tasks.realtasks import LIMIT_S, RealCase, app, awaiting, end, once, tick
from tools.processes import wait_until


class FailureTest(RealCase):
    def setUp(self):
        self.queue.configure(backoff="10ms", delivery_limit=2)

    def check(self, job, how, attempt, reason, calls=1):
        notes = self.notes()
        self.assertEqual(
            [each[:4] for each in notes], [[job.id, attempt, [how], {"a": "b"}]] * calls
        )
        self.assertIn(reason, notes[0][4])
        self.assertEqual(
            [each.id for each in self.client.queue("shop.dead").dequeue_many(9)], [job.id]
        )

    def check_endings(self, *options):
        self.pool(*options)
        for task, how, attempt, reason in (
            (end, "raise", 2, "KeyError"),
            (end, "no", 1, "no"),
            (end, "kill", 2, "SIGKILL"),
            (once, "kill", 1, "SIGKILL"),
            (once.using(time_limit=0.2), "hang", 1, "time limit"),
            (awaiting.using(time_limit=0.2), "hang", 1, "time limit"),
        ):
            with self.subTest(task.name, how=how):
                self.check(task.using(headers={"a": "b"}).enqueue(how), how, attempt, reason)

    def test_each_ending(self):
        self.check_endings()

    def test_each_ending_with_concurrency(self):
        self.check_endings("--concurrency", "2")

    def test_a_killed_pool_and_a_crashing_function(self):
        self.queue.configure(delivery_limit=20)
        task = once.using(headers={"a": "b"})
        job = task.enqueue("kill pool")
        self.pool("--lease", "3").wait(LIMIT_S)
        self.pool()
        self.check(job, "kill pool", 2, "no attempts are left")
        self.check(task.enqueue(how := "handler crashes"), how, 1, how, calls=2)

    def test_ticks_that_have_piled_up_are_skipped(self):
        app.set_schedule("often", tick.bind(), every=1, skip_missed=True)
        wait_until(lambda: len(self.queue.inspect(state="all")[1]) > 2, LIMIT_S, "ticks pile up")
        newest = self.client.schedules("shop")[0].last
        self.pool()
        (first,) = self.client.queue("shop/notes").dequeue(wait_s=LIMIT_S).json()
        self.assertTrue(app.remove_schedule("often"))
        self.notes()
        self.assertGreaterEqual(first, newest)
