"""Unique calls in the test mode. long_unique.py has real producers and workers."""

import asyncio
import contextlib
import dataclasses
import itertools
from unittest import mock

from raftnet.tasks import Retry, TaskError, current, gather, sleep, then, tracing
from raftnet.tasks.delivery import unique
from raftnet.workers.job.control import Control
from tests.tasks.test_app import TRACE, AppCase


class UniqueTest(AppCase):
    def test_a_burst_is_one_run_for_each_task_and_key(self):
        other = self.app.task(name="other")(lambda: self.seen.append("other"))
        for _ in range(2):
            first = self.note.using(unique=0, delay=5).enqueue("first")
            self.assertEqual(asyncio.run(self.note.using(unique="0").aenqueue("first")), first)
            self.note.using(unique="é" * 1000).enqueue("long")
            other.using(unique=0).enqueue()
            self.cluster.run(5)
        self.assertEqual((self.seen, self.leftovers()), (["long", "other", "first"] * 2, []))

    def test_a_job_that_has_started_or_gone_is_not_reused(self):
        queue, task = self.client.queue("shop"), self.note.using(unique="a")
        for change in (
            lambda job: queue.lease(60),
            lambda job: queue.lease(60)[0].nack(0),
            lambda job: job.cancel(),
        ):
            change(first := task.enqueue())
            self.assertNotEqual(task.enqueue(), first)
            queue.purge(leased=True)

    def test_a_workflow_that_an_old_worker_has_started_is_not_reused(self):
        task = self.app.task(name="flow")(lambda: sleep("nap", 5)).using(unique="a")
        first = task.enqueue()
        with mock.patch.object(unique, "forget"):
            self.cluster.run()
        self.client.queue("shop").promote(first.id)
        self.assertNotEqual(task.enqueue(), first)

    def test_a_workflow_that_ends_between_two_looks_is_not_reused(self):
        task = self.app.task(name="flow")(lambda: sleep("nap", 5)).using(unique="a")
        first, kv_get = task.enqueue(), self.client.kv_get

        def finish_before_steps_are_read(key):
            if key == f"shop/steps/{first.id}":
                with mock.patch.object(self.client, "kv_get", kv_get):
                    self.cluster.run(5)
            return kv_get(key)

        with mock.patch.object(unique, "forget"):
            self.cluster.run()
        self.client.queue("shop").promote(first.id)
        with mock.patch.object(self.client, "kv_get", finish_before_steps_are_read):
            self.assertNotEqual(task.enqueue(), first)
        self.assertEqual(first.state(), "done")

    def test_a_producer_is_overtaken_or_dies_before_each_of_its_writes(self):
        task, execute = self.note.using(unique="a"), self.client.execute
        for at, dies in itertools.product(range(2), (False, True)):

            def interrupted(*args, at=at, dies=dies, **kwargs):
                if patched.call_count == at + 1:
                    if dies:
                        raise KeyboardInterrupt
                    task.enqueue()
                return execute(*args, **kwargs)

            with mock.patch.object(self.client, "execute", side_effect=interrupted) as patched:
                if dies:
                    self.assertRaises(KeyboardInterrupt, task.enqueue)
                job = task.enqueue()
            self.assertEqual([each.id for each in self.messages()], [job.id])
            self.cluster.run()
            self.assertEqual(self.leftovers(), [])

    def test_the_longest_queue_name(self):
        task = self.note.using(queue="q" * 229, unique=b"\xff")
        self.assertEqual(task.enqueue(), task.enqueue())

    def test_refusals(self):
        call = (task := self.note.using(unique="a")).bind()
        for wrong in (
            lambda: self.app.enqueue([call]),
            lambda: self.app.schedule(call, every=1),
            lambda: task.using(dedup="b"),
            lambda: task.using(unique=True),
        ):
            self.assertRaisesRegex(TypeError, "unique", wrong)
        for function in (lambda: then(call), lambda: gather("all", [call])):
            self.start(function)
            self.assertRaisesRegex(TaskError, "unique", self.cluster.run)
        self.assertEqual(self.cluster.queued(), [])


class DifferentCallsTest(AppCase):
    """Calls with one key whose contents differ."""

    def setUp(self):
        super().setUp()
        self.save = self.note.using(unique="a")

    def test_a_call_merges_only_into_the_newest_job(self):
        for delay in (0, 10):
            self.seen.clear()
            ids = [self.save.using(delay=delay).enqueue(text).id for text in "AABBAA"]
            self.assertEqual(ids[::2], ids[1::2])
            self.cluster.run(delay)
            self.assertEqual((self.seen, self.leftovers()), (["A", "B", "A"], []))

    def test_an_async_task_and_producer(self):
        @self.app.task
        async def save(text: str) -> str:
            return text

        jobs = [asyncio.run(save.using(unique="a").aenqueue(text)) for text in "ABBA"]
        self.cluster.run()
        self.assertEqual([job.result() for job in jobs], list("ABBA"))
        self.assertEqual(self.cluster.done(), [save.bind(text) for text in "ABA"])

    def test_values_of_other_types_differ(self):
        values = [1, True, 1.0, "1", [1, 2], [2, 1], 0, False, None]
        for value in values:
            self.save.enqueue(value)
        self.cluster.run()
        self.assertEqual(repr(self.seen), repr(values))

    def test_notes_are_compared(self):
        call = self.save.bind("A")
        noted = dataclasses.replace(call, notes={"unset": ["name"]})
        ids = [unique.enqueue(self.client, each, 0) for each in (call, noted, noted)]
        self.assertEqual(ids, [ids[0], ids[0] + 1, ids[0] + 1])

    def test_the_order_of_a_dict_is_ignored(self):
        task = self.app.task(name="any")(lambda **values: None).using(unique="a")
        self.assertEqual(
            task.enqueue(size=1, page={"a": 1, "b": 2}), task.enqueue(page={"b": 2, "a": 1}, size=1)
        )

    def test_headers_are_compared_but_not_traces_or_options(self):
        self.app.headers = lambda: {"tenant": "acme"}
        first = self.save.enqueue()
        with tracing.incoming({"traceparent": TRACE}, Control()):
            self.assertEqual(self.save.using(priority=7, time_limit=5).enqueue(), first)
        self.app.headers = lambda: {"tenant": "globex"}
        self.assertNotEqual(self.save.enqueue(), first)
        without = self.save.using(headers={"tenant": None})
        second = without.enqueue()
        self.app.headers = None
        self.assertEqual(self.save.enqueue(), second)

    def test_a_shorter_delay_or_a_higher_priority_does_not_overtake(self):
        self.save.using(delay="30d").enqueue("A")
        self.cluster.run(0.007)
        self.save.using(delay=1).enqueue("B")
        self.save.using(priority=7).enqueue("C")
        self.save.using(delay="30d").enqueue("D")
        self.cluster.run(30 * 86400 - 0.007)
        self.assertEqual(self.seen, ["A", "B", "C"])
        self.cluster.run(1)
        self.assertEqual(self.seen, ["A", "B", "C", "D"])

    def test_a_cancelled_job_delays_no_other(self):
        self.save.using(delay="1d").enqueue("A").cancel()
        self.save.enqueue("B")
        self.cluster.run()
        self.assertEqual(self.seen, ["B"])

    def test_a_retry_or_a_sleep_is_not_overtaken(self):
        @self.app.task
        def save(text: str) -> None:
            if text == "retries" and current().attempt == 1:
                raise Retry(5)
            if text == "sleeps":
                sleep("nap", 5)
            self.seen.append(text)

        for text in ("retries", "sleeps", "final"):
            save.using(unique="a").enqueue(text)
            self.cluster.run()
        self.cluster.run(60)
        self.assertEqual((self.seen, self.leftovers()), (["retries", "sleeps", "final"], []))

    def test_one_job_of_a_key_runs_at_a_time_unless_their_groups_differ(self):
        heads = []
        for key in "ab":
            task = self.note.using(unique=key)
            heads.append(task.enqueue("A").id)
            task.enqueue("B")
            heads.append(task.using(group=key).enqueue("C").id)
        leased = self.client.queue("shop").lease(60, count=10)
        self.assertEqual([each.id for each in leased], heads)

    def test_a_producer_of_another_call_dies_between_its_writes(self):
        for pause in (0, "1h"):  # within the deduplication window, and after it
            self.seen.clear()
            save = self.save.using(delay="1d")
            save.enqueue("A")
            with self.before_second_write(mock.Mock(side_effect=KeyboardInterrupt)):
                self.assertRaises(KeyboardInterrupt, save.enqueue, "B")
            self.cluster.run(pause)
            self.assertEqual(save.enqueue("A"), save.enqueue("A"))
            self.cluster.run("1d")
            self.assertEqual((self.seen, self.leftovers()), (["A", "B", "A"], []))

    def test_a_producer_is_overtaken_by_another_call(self):
        with self.before_second_write(lambda: self.save.enqueue("B")):
            self.save.enqueue("A")
        self.save.enqueue("A")
        self.cluster.run()
        self.assertEqual(self.seen, ["A", "B", "A"])

    def test_no_call_merges_into_the_older_of_two_jobs_with_one_token(self):
        self.client.queue("shop").configure(dedup_window_s=0)
        with self.before_second_write(mock.Mock(side_effect=KeyboardInterrupt)):
            self.assertRaises(KeyboardInterrupt, self.save.enqueue, "A")
        (key,) = self.leftovers()
        second_write = f"{self.client.kv[key]} {self.messages()[0].id}"
        with self.before_second_write(lambda: self.client.kv_put(key, second_write)):
            self.save.enqueue("B")
        self.save.enqueue("A")
        self.cluster.run()
        self.assertEqual(self.seen, ["A", "B", "A"])

    @contextlib.contextmanager
    def before_second_write(self, action):
        execute = self.client.execute

        def interrupted(*args, **kwargs):
            if patched.call_count == 2:
                action()
            return execute(*args, **kwargs)

        with mock.patch.object(self.client, "execute", side_effect=interrupted) as patched:
            yield
