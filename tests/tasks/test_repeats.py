"""A workflow's later runs repeat no enqueue and no step, and get no results of other calls."""

import asyncio
import contextlib
import json

from raftnet.client import JobError, RefusedError, Reject, Retry
from raftnet.tasks import (
    TaskError,
    agather,
    areceive,
    asleep,
    astep,
    current,
    gather,
    receive,
    sleep,
    step,
)
from raftnet.tasks.steps import running
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.attempts import Cause
from tests.tasks.test_app import AppCase


class RepeatCase(AppCase):
    def as_stored_by_an_earlier_release(self, job):
        """Remove the one entry that a worker of 0.4.0 does not write."""
        key = JobKeys(job.queue, job.id).steps
        entries = json.loads(self.client.kv_get(key).value)
        del entries["strict"]
        self.client.kv_put(key, json.dumps(entries))

    def assert_rejected(self, job, reason):
        self.assertEqual(job.state(), "failed")
        with self.assertRaisesRegex(JobError, reason):
            job.result()


class ChangedCallsTest(RepeatCase):
    CHANGES = ("", "bc", "ab", "xyz", "abcx", "axc", "abca", "xabc", "bcx", "bax", "aab")

    def setUp(self):
        super().setUp()
        self.upper = self.app.task(name="upper")(lambda text: text.upper())
        self.where = self.app.task(name="where", queue="a")(lambda: current().queue)
        self.app.configure("b")

    def gathered(self, first, later, call=None):
        """Return the result of a gather whose items change after the first run."""
        runs = iter([first])
        job = self.start(
            lambda: "".join(gather("all", map(call or self.upper.bind, next(runs, later))))
        )
        self.cluster.run()
        return job.result()

    def in_queue(self, name):
        return self.where.using(queue=name).bind()

    def test_the_same_calls_in_another_order_get_their_own_results(self):
        with self.assertNoLogs("raftnet"):
            self.assertEqual(self.gathered("abca", "caab"), "CAAB")

    def test_any_other_change_is_an_error(self):
        for later in self.CHANGES:
            with self.subTest(later), self.assertRaisesRegex(TaskError, "items from a step"):
                self.gathered("abc", later)

    def test_calls_that_differ_only_in_their_queue(self):
        self.assertEqual(self.gathered("ab", "ba", self.in_queue), "ba")
        for first, later in ("ab", "bb"), ("aa", "ab"):
            with self.assertRaisesRegex(TaskError, "items from a step"):
                self.gathered(first, later, self.in_queue)

    def test_a_deploy_may_move_the_task_to_another_queue(self):
        self.assertEqual(self.gathered("aa", "bb", self.in_queue), "aa")

    def test_a_change_is_found_before_the_children_have_ended(self):
        slow = self.app.task(name="slow")(lambda _text: sleep("long", "9d"))
        runs = iter("a")
        job = self.start(lambda: gather("all", [slow.bind(next(runs, "b"))], timeout=1))
        self.cluster.run(1, raises=False)
        self.assert_rejected(job, "items from a step")

    def test_a_change_in_a_branch(self):
        runs = iter(["abc"])

        async def body():
            calls = map(self.upper.bind, next(runs, "bc"))
            await asyncio.gather(agather("all", calls), asleep("nap", 5))

        job = self.start(body)
        self.cluster.run(5, raises=False)
        self.assert_rejected(job, "items from a step")

    def test_a_finished_gather_in_parts_continues_once_its_list_is_back(self):
        items = [letter * 10_000 for letter in "abc"]

        def body():
            results = gather("all", map(self.upper.bind, items))
            step("large", str, "x" * 20_000)
            sleep("nap", 5)
            return [text[0] for text in results]

        job = self.start(body)
        self.cluster.run()
        self.assertIn(JobKeys("shop", job.id).part(0), self.leftovers())
        first = items.pop(0)
        self.cluster.run(5, raises=False)
        self.assert_rejected(job, "items from a step")
        items.append(first)
        self.client.queue("shop.dead").redrive()
        self.cluster.run()
        self.assertEqual(job.result(), ["B", "C", "A"])

    def test_a_job_of_an_earlier_release_may_change_only_arguments_in_place(self):
        def waiting_job(later):
            runs = iter(["abc", "abc"])

            def body():
                results = gather("all", map(self.upper.bind, next(runs, later)))
                sleep("nap", 5)
                return "".join(results)

            job = self.start(body)
            self.cluster.run()
            self.as_stored_by_an_earlier_release(job)
            self.cluster.run(5, raises=False)
            return job

        self.assertEqual(waiting_job("cab").result(), "CAB")
        with self.assertLogs("raftnet"):
            self.assertEqual(waiting_job("xyz").result(), "ABC")  # such as timestamps
        for later in "bc", "ab", "abcx", "bcx":
            self.assert_rejected(waiting_job(later), "items from a step")


class EnqueueBeforeWaitTest(RepeatCase):
    def assert_refused(self, body):
        """Assert that the job becomes a dead letter in the run that enqueues `note`."""
        self.seen.clear()
        job = self.start(body)
        self.cluster.run("1m", raises=False)
        self.assert_rejected(job, "would enqueue note again")
        self.assertEqual(self.seen, ["mail"])

    def assert_runs(self, body, seen=("mail",)):
        self.seen.clear()
        job = self.start(body)
        self.cluster.run("1m")
        self.assertEqual((job.state(), self.seen), ("done", list(seen)))

    def mail(self):
        self.note.enqueue("mail")

    def test_each_kind_of_wait(self):
        for wait in (
            lambda: sleep("a", 30),
            lambda: sleep("a", 0),
            lambda: receive("a"),
            lambda: gather("a", [self.note.bind("child")]),
        ):
            self.assert_refused(lambda wait=wait: [self.mail(), wait()])

    def test_each_kind_of_enqueue(self):
        for enqueue in (
            lambda: self.app.enqueue([self.note.bind("mail")]),
            lambda: self.note.using(unique="a").enqueue("mail"),
            lambda: self.note.using(dedup="a").enqueue("mail"),
        ):
            self.assert_refused(lambda enqueue=enqueue: [enqueue(), sleep("a", 5)])

    def test_async_enqueues_and_waits(self):
        async def sleeps():
            await self.note.aenqueue("mail")
            await asleep("a", 5)

        async def receives():
            await self.app.aenqueue([self.note.bind("mail")])
            await areceive("a")

        async def gathers_in_two_branches():
            await asyncio.to_thread(self.mail)
            async with asyncio.TaskGroup() as group:
                for name in "ab":
                    group.create_task(agather(name, [self.note.bind("child")]))

        for body in sleeps, receives, gathers_in_two_branches:
            self.assert_refused(body)

    def test_a_test_gets_the_error(self):
        self.start(lambda: [self.mail(), sleep("a", 5)])
        with self.assertRaisesRegex(TaskError, "a step of its own"):
            self.cluster.run()

    def test_an_enqueue_between_two_waits(self):
        self.assert_refused(lambda: [sleep("a", 5), self.mail(), sleep("b", 5)])

    def test_an_enqueue_in_a_branch_while_another_one_waits(self):
        async def early():
            await asleep("short", 5)
            await self.note.aenqueue("mail")

        async def body():
            await asyncio.gather(early(), asleep("long", 30))

        self.assert_refused(body)

    def test_an_enqueue_in_a_step_that_is_not_stored(self):
        def failing_step():
            with contextlib.suppress(ZeroDivisionError):
                step("mail", lambda: [self.mail(), 1 / 0])
            sleep("a", 5)

        self.assert_refused(failing_step)
        self.assert_refused(lambda: step("both", lambda: [self.mail(), sleep("a", 5)]))

    def test_an_enqueue_in_a_finally_block(self):
        def body():
            try:
                sleep("a", 5)
            finally:
                self.mail()

        self.assert_refused(body)

    def test_the_task_cannot_skip_its_wait_by_catching_the_error(self):
        def body():
            self.mail()
            with contextlib.suppress(Exception):
                sleep("a", 5)
            self.seen.append("too early")

        self.assert_refused(body)

    def test_enqueues_that_do_not_repeat(self):
        async def in_a_branch():
            await asyncio.gather(astep("mail", self.note.aenqueue, "mail"), asleep("a", 5))

        self.assert_runs(self.mail)
        self.assert_runs(lambda: [sleep("a", 5), self.mail()])
        self.assert_runs(lambda: [step("mail", self.mail), sleep("a", 5)])
        self.assert_runs(lambda: step("both", lambda: [step("mail", self.mail), sleep("a", 5)]))
        self.assert_runs(in_a_branch)

    def test_a_hook_may_enqueue_in_every_run(self):
        @contextlib.contextmanager
        def audit(job):
            if job.task != "note":
                self.note.enqueue("before")
            yield
            if job.task != "note":
                self.note.enqueue("after")

        self.app.around.append(audit)
        self.assert_runs(lambda: sleep("a", 5), ["before", "after"] * 2)

    def test_a_shutdown_does_not_suspend_a_run_that_has_enqueued(self):
        def body():
            self.mail()
            if not self.seen:
                running().control.stop(Cause.SHUTDOWN)
            step("next", int)

        self.assert_runs(body)

    def test_a_job_that_waits_since_an_earlier_release_is_unchanged(self):
        is_deployed = False

        def body():
            if is_deployed:
                self.mail()
            sleep("a", 5)
            sleep("b", 5)

        old, new = self.start(body), self.start(body)
        self.cluster.run()
        self.as_stored_by_an_earlier_release(old)
        is_deployed = True
        self.cluster.run(10, raises=False)
        self.assertEqual((old.state(), new.state()), ("done", "failed"))


class RedriveElsewhereTest(RepeatCase):
    def setUp(self):
        super().setUp()
        self.dead, self.other = self.client.queue("shop.dead"), self.client.queue("other")
        self.is_broken = True

        @self.app.task
        def order(size=None):
            if size is not None:
                step("charge", lambda: self.seen.append("charge") or "x" * size)
                step("note", int)
            if self.is_broken:
                raise Reject("broken")

        self.order = order

    def dead_letters(self, *sizes):
        """Return the ids of new dead letters. A size of None makes a plain job."""
        jobs = self.app.enqueue([self.order.bind(size) for size in sizes])
        self.cluster.run()
        return [job.id for job in jobs]

    def assert_refused(self, queue, ids_text, **selection):
        with self.assertRaisesRegex(RefusedError, rf"nothing was moved.*\(ids: {ids_text}\)"):
            queue.redrive("other", **selection)
        self.assertEqual(self.other.size().messages, 0)

    def test_nothing_moves_and_the_workflow_continues_in_its_own_queue(self):
        _, small, in_parts = self.dead_letters(None, 1, 20_000)
        self.assert_refused(self.dead, f"{small} {in_parts}")
        self.is_broken = False
        self.assertEqual(self.dead.redrive("shop"), 3)
        self.cluster.run()
        self.assertEqual((self.seen, self.cluster.dead()), (["charge"] * 2, []))

    def test_only_the_selected_messages_count(self):
        _, workflow, second, third = self.dead_letters(None, 1, None, None)
        absent = list(range(9000, 9200))
        self.assert_refused(self.dead, workflow, limit=2)
        self.assert_refused(self.dead, workflow, ids=[second, workflow])
        self.assert_refused(self.dead, workflow, ids=[*absent, workflow])
        self.assertEqual(self.dead.redrive("other", limit=1), 1)
        self.assertEqual(self.dead.redrive("other", ids=[second]), 1)
        self.assertEqual(self.dead.redrive("other", ids=[*absent, third]), 1)

    def test_plain_messages_move_beside_waiting_workflows(self):
        nap = self.app.task(name="nap")(lambda: sleep("nap", "1d"))
        for _ in range(30):
            nap.enqueue()
            self.dead_letters(None)
        self.assertEqual(self.dead.redrive("other"), 30)

    def test_every_workflow_is_found_among_the_keys_of_others(self):
        ids = self.dead_letters(*[1, None] * 60)
        for workflow in ids[::2]:
            self.assert_refused(self.dead, workflow, ids=[*ids[1::20], workflow])
        self.assert_refused(self.dead, ".* and 55 more")

    def test_a_workflow_after_thousands_of_other_messages(self):
        self.dead.enqueue_many(["plain"] * 2500)
        (workflow,) = self.dead_letters(1)
        self.assert_refused(self.dead, workflow)
        self.assertEqual(self.dead.redrive("other", limit=2500), 2500)

    def test_a_job_with_an_event_behind_another_of_its_group(self):
        _, job = [self.order.using(group="ada").enqueue() for _ in range(2)]
        job.send("paid", 1)
        shop = self.client.queue("shop")
        self.assert_refused(shop, job.id)
        self.assertEqual(shop.redrive("other", limit=1), 1)

    def test_the_count_of_retries_is_no_step(self):
        @self.app.task(retries=1)
        def poll():
            raise Retry(60)

        job = poll.enqueue()
        self.cluster.run()
        self.assertEqual(self.leftovers(), [JobKeys("shop", job.id).steps])
        shop = self.client.queue("shop")
        shop.promote([job.id])
        self.assertEqual(shop.redrive("other"), 1)
