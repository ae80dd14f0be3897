"""Every time argument takes seconds, a text or a timedelta; settings can be read by name."""

import inspect
import pickle
import sys
import unittest
from datetime import timedelta

from raftnet import client as library
from raftnet.client import Client, MalformedError, Setting
from raftnet.wire.frames import Kind
from raftnet.workers.pool import WorkerPool
from tests.client import asyncface
from tests.client.clustertime import ClusterTime
from tests.support.fakenode import SILENT_AFTER, FakeCluster

tearDownModule = asyncface.end_loop
FIVE_MINUTES = (300, "5m", timedelta(minutes=5))
A_MOMENT = (0.001, "1ms", timedelta(milliseconds=1))


class TimesTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        self.client = self.enterContext(Client([self.node.address]))
        self.queue = self.client.queue()

    def test_delays_and_times_to_live(self):
        now = ClusterTime(self.cluster)
        for time in FIVE_MINUTES:
            self.queue.enqueue("a", delay_s=time, ttl_s=time)
            self.queue.enqueue_batch(["b"], delay_s=time, ttl_s=time)
            list(self.queue.enqueue_stream(["c"], delay_s=time, ttl_s=time))
            self.client.execute(
                [{"enqueue": "default", "messages": ["d"], "delay": time, "ttl": time}]
            )
        for seconds, ready in ((299, 0), (2, 12), (298, 12), (2, 0)):
            now.let_pass(seconds)
            self.client.kv_put("tick", "")
            self.assertEqual(self.queue.size().messages, ready)

    def test_keys_and_locks(self):
        ClusterTime(self.cluster)
        ends = set()
        for time in FIVE_MINUTES:
            self.client.kv_put("put", "", ttl_s=time)
            self.client.kv_cas("put", "", "", ttl_s=time)
            self.client.execute([{"put": "list", "value": "", "ttl": time}])
            with self.client.lock("lock", time, time), self.client.leadership("lead", time, time):
                ends |= {
                    self.client.kv_get(key).expires_ms for key in ("put", "list", "lock", "lead")
                }
        self.assertEqual(len(ends), 1, "all forms end when 300 seconds do")

    def test_leases(self):
        ClusterTime(self.cluster)
        for time in FIVE_MINUTES:
            self.queue.enqueue_batch(list("abcdef"))
            taken = [
                self.queue.dequeue(time, time),
                *self.queue.lease(time, 1, time),
                *next(iter(self.queue.lease_pieces(time, 1, time))),
                *self.client.execute([{"lease": "default", "seconds": time}])[0],
            ]
            self.assertEqual([message.lease_s for message in taken], [300] * 4)
            extended, delayed = self.queue.lease(1, 2)
            extended.extend(time)
            delayed.nack(time)
        self.queue.enqueue("g")
        for time in FIVE_MINUTES:
            for message in self.queue.consume(time, wait_s=time):
                self.assertEqual(message.lease_s, 300)
                break
        now_ms, leases = self.queue.leases()
        self.assertEqual([lease.deadline_ms - now_ms for lease in leases], [300_000] * 15)
        self.assertEqual(self.queue.describe().delayed, 3)

    def test_waits_and_time_limits(self):
        self.node.handlers[Kind.WATCH] = lambda _: SILENT_AFTER
        for time in A_MOMENT:
            self.assertIsNone(self.queue.dequeue(time))
            self.assertEqual(self.queue.dequeue_many(2, time), [])
            self.assertEqual(list(self.queue.dequeue_pieces(2, time)), [])
            self.assertEqual(list(self.queue.consume(wait_s=time)), [])
            with self.client.watch("key", from_index=1) as events:
                self.assertIsNone(events.take(time))
        for time in FIVE_MINUTES:
            self.assertEqual(Client("127.0.0.1:1", timeout_s=time).timeout_s, 300)

    def test_a_wrong_time_is_refused_with_the_arguments_name(self):
        calls = [
            ("delay_s", lambda time: self.queue.enqueue("a", delay_s=time)),
            ("ttl_s", lambda time: self.client.kv_put("a", "", ttl_s=time)),
            ("wait_s", self.queue.dequeue),
            ("lease_s", self.queue.lease),
            ("ttl_s", lambda time: self.client.lock("a", time)),
            ("timeout_s", lambda time: Client("127.0.0.1:1", time)),
        ]
        for name, call in calls:
            for wrong in ("soon", "-5m", "1.000", [5], b"5"):
                with (
                    self.subTest(name=name, wrong=wrong),
                    self.assertRaisesRegex(MalformedError, f"^{name}(:| must be) "),
                ):
                    call(wrong)
        with self.assertRaisesRegex(MalformedError, "^delay_s must be a non-negative"):
            self.queue.enqueue("a", delay_s=timedelta(seconds=-1))
        self.assertEqual(self.cluster.messages(), [])

    def test_settings_by_name(self):
        given = {
            "dead_letter": "failed",
            "delivery_limit": 5,
            "ttl": 3600,
            "max_messages": 9,
            "max_bytes": 1024,
            "overflow": "dead-letter",
            "dedup_window": 300,
            "backoff": 0.25,
            "backoff_max": 600,
            "expired": "drop",
            "group_limit": 2,
            "max_leased": 3,
            "rate": 0.5,
            "paused": True,
        }
        self.queue.configure(**given | {"ttl": timedelta(hours=1), "backoff": "250ms"})
        settings = self.queue.describe().settings
        self.assertEqual({name: settings[name] for name in given}, given)
        self.assertEqual(pickle.loads(pickle.dumps(settings)).by_name(), given)
        self.assertEqual((settings.get("ttl_s"), settings.get("none", 1)), (3600, 1))
        self.assertEqual(("ttl" in settings, "none" in settings), (True, False))
        with self.assertRaises(KeyError):
            settings["none"]
        self.assertEqual((sorted(settings), settings[Setting.TTL_MS]), (sorted(Setting), 3_600_000))

    def test_default_settings_can_be_copied_to_another_queue(self):
        copy = self.client.queue("copy")
        copy.configure(**self.queue.describe().settings.by_name())
        self.assertEqual(copy.describe().settings, self.queue.describe().settings)


class AsyncTimesTest(asyncface.OnAsyncClient, TimesTest):
    module = sys.modules[__name__]


class SignaturesTest(unittest.TestCase):
    def test_no_public_time_argument_takes_seconds_only(self):
        classes = [getattr(library, name) for name in library.__all__]
        times = [
            (function.__qualname__, parameter)
            for kind in (*classes, WorkerPool)
            for name, function in inspect.getmembers(kind, inspect.isfunction)
            if name[0] != "_" or name == "__init__" and "Client" in kind.__name__
            for parameter in inspect.signature(function).parameters.values()
            if parameter.name.endswith("_s")
        ]
        self.assertGreater(len(times), 50)
        self.assertEqual(
            [
                (name, parameter.name)
                for name, parameter in times
                if "timedelta" not in str(parameter.annotation)
            ],
            [],
        )

    def test_a_worker_pool(self):
        for time in FIVE_MINUTES:
            pool = WorkerPool(Client("127.0.0.1:1").queue(), "json:loads", 1, time, 1, time)
            self.assertEqual((pool._options.lease_s, pool._options.grace_s), (300, 300))


if __name__ == "__main__":
    unittest.main()
