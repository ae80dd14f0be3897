"""The records that real pools write."""

import os
import random
import time
from unittest import mock

from raftnet.client import MalformedError
from raftnet.wire import envelope
from raftnet.wire.frames import Kind
from raftnet.workers.activity.history import records as values
from raftnet.workers.pool import WorkerPool, history
from tests.support.fakenode import _Connection
from tests.workers.history import orders
from tests.workers.history.records import found_ids, found_records, stored
from tests.workers.pools import LIMIT_S, PoolCase

APP = "tests.workers.history.orders:app"


class AppTest(PoolCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(history, "INTERVAL_S", 0.05))
        orders.app._task_set.attach(self.client)

    def test_each_way_to_end(self):
        began_ms = 1000 * time.time()
        done = orders.mail.using(group="ada").enqueue("x" * 1000)
        retried = orders.succeed_at.enqueue(3)
        refused = orders.refuse.enqueue("no such user")
        workflow = orders.ship.enqueue(4711)
        failed_workflow = orders.give_up.enqueue(values.STEPS_MAX + 2)
        hanging = orders.hang.enqueue()
        self.client.kv["shop/held/" + 20 * "a"] = "[0, 1]"  # it was never committed
        rolled_back = self.client.queue("shop").enqueue(
            json={"task": "mail", "args": [1], "parent": "shop/held/" + 20 * "a"}
        )
        self.start_pool(APP, ["shop"], history_s="7d")
        self.until(lambda: hanging.progress().value, "the job hangs")
        hanging.cancel(running=True)
        self.until(lambda: len(found_ids(self.client)) == 9, "all jobs and two children have ended")

        records = {each.id: each for each in found_records(self.client)}
        expected = {
            done.id: ("mail", "done", "", 1),
            retried.id: ("succeed_at", "done", "", 3),
            refused.id: ("refuse", "failed", "no such user", 1),
            workflow.id: ("ship", "done", "", 1),
            failed_workflow.id: ("give_up", "failed", "given up", 1),
            hanging.id: ("hang", "cancelled", "", 1),
            rolled_back: ("mail", "skipped", "", 1),
        }
        for job_id, fields in expected.items():
            each = records[job_id]
            self.assertEqual((each.task, each.outcome, each.reason, each.attempts), fields)
            self.assertTrue(each.pool.endswith(f":{os.getpid()}"))
            self.assertTrue(began_ms < each.ended_ms - each.duration_us / 1000 < 1000 * time.time())
        self.assertEqual((len(records[done.id].message), records[done.id].group), (300, "ada"))
        self.assertEqual(
            [step[:3] for step in records[workflow.id].steps],
            [
                ("step", "charge", "done"),
                ("sleep", "cool down", "done"),
                ("gather", "mails", "done"),
                ("step", "pack", "done"),
            ],
        )
        self.assertTrue(
            all(
                step.started > began_ms / 1000 and step.seconds >= 0
                for step in records[workflow.id].steps
            )
        )
        self.assertNotIn("card", repr(records))  # the result of a step
        self.assertEqual([step.name for step in records[hanging.id].steps], ["begin"])
        long_record = records[failed_workflow.id]
        self.assertEqual((len(long_record.steps), long_record.steps_omitted), (values.STEPS_MAX, 2))

    def test_without_the_option_no_request_mentions_the_history(self):
        orders.ship.enqueue(4711)
        self.start_pool(APP, ["shop"], burst=True).ended.result(LIMIT_S)
        self.assertTrue(any(b"shop/steps/" in body for body in self.cluster.bodies))
        self.assertFalse(any(b"history" in body for body in self.cluster.bodies))


class FunctionTest(PoolCase):
    def test_a_pool_writes_its_last_records_in_one_request(self):
        self.enterContext(mock.patch.object(history, "INTERVAL_S", 3600))
        self.queue.enqueue_batch(["nothing"] * 2000)
        status, _, _ = self.run_words(
            "work",
            "tests.workers.jobs:run",
            "-q",
            "jobs",
            "--burst",
            "--processes=1",
            "--prefetch=50",
            "--history=2h",
            "--quiet",
        )
        self.assertEqual(status, 0)
        self.assertCountEqual(found_ids(self.client, "jobs"), range(1, 2001))
        self.assertEqual(sum(b"history" in body for body in self.cluster.bodies), 1)
        for key in stored(self.client, "jobs"):
            self.assertEqual(self.client.kv_get(key).expires_ms - self.cluster._now_ms(), 7_200_000)

    def test_all_pools_share_the_size_limit(self):
        self.enterContext(mock.patch("raftnet.workers.pool.SIZE_MIN", 0))
        chance = random.Random(1)

        def enqueue():
            return self.queue.enqueue_batch(
                [f"evaluate '{chance.randbytes(100).hex()}'" for _ in range(1000)]
            )

        options = {"history_s": "7d", "history_size": 200_000, "prefetch": 50}
        enqueue()
        self.burst(**options)
        self.assertEqual(len(found_ids(self.client, "jobs")), 1000)
        enqueue()
        enqueue()
        pools = [self.start_pool(burst=True, **options) for _ in range(2)]
        for pool in pools:
            pool.ended.result(LIMIT_S)
        size = sum(map(values.size_of, stored(self.client, "jobs").values()))
        self.assertTrue(160_000 < size <= 200_000, size)
        self.assertGreater(min(found_ids(self.client, "jobs")), 1000)

    def test_jobs_do_not_wait_for_a_write_that_gets_no_answer(self):
        self.enterContext(mock.patch.object(history, "INTERVAL_S", 0.0))
        self.enterContext(mock.patch.object(history, "LAST_WRITE_S", 0.0))
        handle = _Connection._handle
        unanswered = []

        def ignore_history(connection, kind, request_id, body):
            if kind == Kind.READ and b"history" in body:
                unanswered.append(body)
                return True
            return handle(connection, kind, request_id, body)

        self.enterContext(mock.patch.object(_Connection, "_handle", ignore_history))
        pool = self.start_pool(history_s="7d")
        self.queue.submit("nothing")
        self.until(lambda: unanswered, "the pool begins to write")
        for _ in range(3):
            self.queue.submit("nothing").result(LIMIT_S)
        pool.stop()
        pool.ended.result(LIMIT_S)
        self.assertEqual([line["outcome"] for line in self.logged()], ["done"] * 4)

    def test_the_attributes_of_sqs_do_not_displace_the_body(self):
        attributes = {"padding": envelope.Attribute("String", "x" * 500)}
        self.burst(
            envelope.wrap(envelope.Contents(b"order 123", attributes)),
            function="nothing",
            history_s="7d",
        )
        (found,) = found_records(self.client, "jobs", find="123")
        self.assertEqual((found.message, found.size), ("order 123", 9))

    def test_wrong_options(self):
        wrong = [
            ({"history_s": 0}, "above 0"),
            ({"history_s": "366d"}, "maximum"),
            ({"history_s": True}, "history_s must be"),
            ({"history_size": "1M"}, "is off"),
            ({"history_s": 60, "history_size": "1K"}, "at least 1M"),
            ({"history_s": 60, "history_size": 1e9}, "number of bytes"),
            ({"history_s": 60, "history_size": "much"}, "size"),
        ]
        for options, text in wrong:
            with self.assertRaisesRegex(MalformedError, text):
                WorkerPool(self.queue, "tests.workers.jobs:run", **options)
