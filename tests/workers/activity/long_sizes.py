"""The views of a workflow with 10,000 children, and of 500,000 messages (`.ci/measure web`)."""

import contextlib
import threading
import time

from raftnet.client import Client
from tests.support.timelimits import at_most
from tests.web.dashboard.browser import Browser
from tests.web.dashboard.whole import Whole
from tests.workers.activity import shop
from tests.workers.activity.cases import ShopCase


class SizesTest(ShopCase):
    def setUp(self):
        self.whole = self.enterContext(Whole(1))
        self.use(self.whole.cluster.addresses)
        self.page = self.enterContext(Browser()).open(self.whole.url)
        self.page.sees("All is well")

    @contextlib.contextmanager
    def timed(self, name, limit_s):
        """Time the block, and the slowest read of another client meanwhile."""

        def probe():
            with Client(self.servers) as client:
                while not ended.wait(0.005):
                    sent = time.monotonic()
                    client.kv_get("probe")
                    waits.append(time.monotonic() - sent)

        ended, waits, began = threading.Event(), [], time.monotonic()
        (thread := threading.Thread(target=probe)).start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
        at_most(name, time.monotonic() - began, limit_s, "s")
        at_most(f"{name}, longest wait of a read", 1000 * max(waits), 100, "ms")

    def open(self, path, text):
        self.page.go("about:blank")
        self.page.go(f"{self.whole.url}#/{path}")
        self.page.sees(text)

    def test_a_wide_workflow(self):
        job = shop.fulfil.enqueue(["cat", "owl"] * 5000)
        self.pool("--prefetch", 20)
        self.wait_for(done=5000, failed=5000)
        with self.timed("the view of a workflow with 10,000 children", 2):
            self.open(f"queues/shop/jobs/{job.id}", "10,000 children: 5,000 done, 5,000 retrying")

    def test_a_flood(self):
        for part in range(250):
            self.queue.enqueue_batch(["flood"] * 1000, group="globex", keep_s=60)
            self.client.execute(
                [
                    {"enqueue": "shop", "messages": ["x"], "keep": 60, "group": f"{part}.{number}"}
                    for number in range(1000)
                ]
            )
        self.client.snapshot()
        with self.timed("the largest groups of 500,000 messages", 5):
            self.open("queues/shop/groups", "250,000")
        with self.timed("the first page of that group", 30):
            self.page.sees("1 to 25 of 250,000")
        with self.timed("the Tasks view, and a search of those messages", 30):
            self.open("tasks", "No pool has reported")
            self.page.type("#search", "nothing")
            self.page.sees("No job matches")
        with self.timed("`groups` of those messages", 5):
            self.assertEqual(self.json("groups", "-q", "shop")[0]["messages"], 250_000)
