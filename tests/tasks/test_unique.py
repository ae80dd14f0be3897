"""Unique calls in the test mode. long_unique.py has real producers and workers."""

import asyncio
import itertools
from unittest import mock

from raftnet.tasks import TaskError, gather, sleep, then
from raftnet.tasks.delivery import unique
from tests.tasks.test_app import AppCase


class UniqueTest(AppCase):
    def test_a_burst_is_one_run_for_each_task_and_key(self):
        other = self.app.task(name="other")(lambda: self.seen.append("other"))
        for _ in range(2):
            first = self.note.using(unique=0, delay=5).enqueue("first")
            self.assertEqual(asyncio.run(self.note.using(unique="0").aenqueue("merged")), first)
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
