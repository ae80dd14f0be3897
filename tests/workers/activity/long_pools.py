"""The figures of several pools, and during outages. It needs prometheus_client."""

import importlib

from raftnet import shards
from raftnet.client import RefusedError
from tests.support import launch
from tests.support.steadyleader import STEADY_LEADER
from tests.support.stores import WAIT_S, clusters_of, store_of
from tests.web.dashboard.whole import Whole
from tests.workers.activity import shop
from tests.workers.activity.cases import ShopCase


class PoolsTest(ShopCase):
    ask = Whole.ask

    def serve(self, cluster):
        self.use(cluster.addresses)
        web = self.enterContext(launch.Web(cluster))
        web.start()
        self.url = f"http://{web.address}/"

    def assert_missing(self, text, status=0):
        self.until(lambda: text in " ".join(self.ask("page/tasks")[1]["missing"]))
        self.assertIn(text, self.cli("tasks", status=status).stderr)

    def test_three_pools_and_a_restart(self):
        self.serve(*self.enterContext(clusters_of(1)))
        first, *_ = self.pool(), self.pool("--prefetch", "auto"), self.pool("--concurrency", 3)
        self.until(lambda: len(self.queue.waiters()) >= 3)
        calls = [shop.resize.bind(0.01)] * 300 + [shop.hostile.bind(shop.HOSTILE)] * 10
        shop.app.enqueue(calls)[100].result(WAIT_S)
        first.terminate()
        self.assertEqual(first.wait(WAIT_S), 0)
        self.pool()
        self.until(lambda: len(shop.app.workers()) == 3)
        shop.app.enqueue(calls)
        self.wait_for(done=600, failed=20)
        self.assertEqual(
            [(row["done"], row["failed"]) for row in self.json("tasks")], [(0, 20), (600, 0)]
        )
        self.assertEqual(
            sorted(row["state"] for row in self.json("tasks", "--pools")),
            ["exited", "running", "running", "running"],
        )
        parse = importlib.import_module("prometheus_client.parser").text_string_to_metric_families

        def total(name, **labels):
            return sum(
                each.value
                for family in parse(self.ask("metrics")[1])
                for each in family.samples
                if each.name == f"raftnet_task_{name}" and labels.items() <= each.labels.items()
            )

        self.until(lambda: total("attempts_total") == 620)
        self.assertEqual(
            total("attempts_total", task=ascii(shop.HOSTILE)[1:-1], outcome="failed"), 20
        )
        self.assertEqual(total("duration_seconds_bucket", task="resize", le="1000"), 600)

    def test_full_memory(self):
        self.serve(*self.enterContext(clusters_of(1, 1, [*STEADY_LEADER, "--memory", "64M"])))
        shop.app.enqueue([shop.resize.using(keep=0).bind(0)] * 50)
        self.queue.pause()
        self.pool()
        self.until(self.queue.waiters)
        with self.assertRaises(RefusedError):
            for number in range(10_000):
                self.client.kv_put(f"ballast{number}", bytes(100_000))
        self.queue.unpause()
        self.until(lambda: not self.queue.inspect(1, state="all")[1])
        self.until(lambda: "memory or disk is full" in str(self.ask("page/tasks")[1]["missing"]))
        self.assertIn("memory or disk is full", self.cli("tasks", "--pools").stderr)
        for key in range(number):
            self.client.kv_delete(f"ballast{key}")
        self.wait_for(done=50)

    def test_a_shard_is_down(self):
        first, second = self.enterContext(store_of(2))
        self.serve(first)
        shards.move(self.client, [b"shop"], 2)
        shards.move(self.client, [b"other"], 2)
        self.pool("-q", "shop", "-q", "other")
        job = shop.resize.enqueue(0)
        self.until(
            lambda: (
                [(row["queue"]["shard"], row["done"]) for row in self.ask("page/tasks")[1]["tasks"]]
                == [(2, 1)]
            )
        )
        self.assertEqual(self.ask(f"page/queues/shop/jobs/{job.id}")[1]["state"], "done")
        shards.move(self.client, [b"shop"], 1)
        second.kill()
        self.assertEqual(shop.resize.enqueue(0).result(WAIT_S), "resized")
        self.wait_for(done=2)
        self.assert_missing("the figures of shard 2 are missing")

    def test_a_consumer_that_is_no_pool_and_a_plain_function(self):
        self.serve(*self.enterContext(clusters_of(1)))
        shop.resize.enqueue(0)
        self.client.queue("shop").lease(3600, consumer="script")
        self.assert_missing("(script): they come only from pools that run an app", status=3)
        self.client.queue("shop/slow").enqueue_many(["x"] * 5)
        self.pool("-q", "shop/slow", target="tests.workers.activity.shop:plain")
        self.wait_for(failed=5)
        self.assertRegex(self.cli("why").stdout, "^queue shop/slow is failing.*ValueError")
