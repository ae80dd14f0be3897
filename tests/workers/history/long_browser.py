"""Finished jobs in a real browser: `python3 -m unittest tests.workers.history.long_browser`.

With RAFTNET_PICTURES=FOLDER, it saves a screenshot of each view at two widths.
"""

import time
import unittest

from raftnet.workers.activity.history.records import MESSAGE_BYTES
from tests.support.timelimits import at_most
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole
from tests.workers.activity.cases import BrowserShopCase
from tests.workers.history import orders
from tests.workers.history.records import append, record

MARKUP = "<img src=x onerror=alert(1)>"
COVERED = f"A search of finished jobs covers only the first {MESSAGE_BYTES} bytes of each message"
RECORDS = 100_000
BATCH_RECORDS = 500


@unittest.skipIf(PROGRAM is None, MISSING)
class HistoryTest(BrowserShopCase):
    def setUp(self):
        self.whole = self.enterContext(Whole(1))
        self.use(self.whole.cluster.addresses)
        orders.app._task_set.attach(self.client)
        self.page = self.enterContext(Browser()).open(self.whole.url)

    def run_jobs(self, *options):
        pool = self.pool("--burst", *options, target="tests.workers.history.orders:app")
        self.assertEqual(pool.wait(120), 0)

    def add_later_orders(self, left_out):
        """Record a mail for each order number, so that many numbers contain the searched one."""
        ended_ms = round(1000 * time.time())
        records = [
            record(
                1_000_000 + order,
                order,
                task="mail",
                ended_ms=ended_ms + order // 50,
                sent_ms=ended_ms - order % 997,
                duration_us=order % 4999,
            )
            for order in range(RECORDS + 1)
            if order != left_out
        ]
        for start in range(0, RECORDS, BATCH_RECORDS):
            append(self.client, records[start : start + BATCH_RECORDS])

    def search(self, text):
        self.page.click("text=Overview")
        # A click returns before the view changes, and the old view may be Tasks too.
        self.page.wait("document.querySelector('main h1')?.innerText !== 'Tasks'")
        self.page.click("text=Tasks")
        self.shows("main h1", "^Tasks$")
        self.page.type("#search", text)

    def test_finding_an_order(self):
        page = self.page
        orders.mail.enqueue(123)
        self.run_jobs()
        self.search("123")
        self.shows(".matches", "history of finished jobs is off or empty in shop.*--history 7d")

        order = orders.ship.enqueue(123)
        refused = orders.refuse.enqueue(f"{MARKUP}\x1b\u202e")
        self.run_jobs("--history", "7d")
        self.add_later_orders(left_out=123)

        began = time.monotonic()
        self.search("123")
        self.shows(".matches ol", rf"^#{order.id} ship done in shop, .*\s+ship\(123\)$")
        took_s = time.monotonic() - began
        at_most(f"a search of {RECORDS:,} records in the dashboard", took_s, 3, "s")
        self.shows(".matches", COVERED)
        self.check_layout("history-search")
        page.click(".matches a")
        self.shows(".job", r"This job is done.\s+Call\s+ship\(123\)\s+Outcome\s+done, after 1 att")
        self.shows(".timeline", r"step charge\s+done[^]*gather mails\s+2 children[^]*step pack")
        self.check_layout("history-job")

        self.search("order 66")
        self.shows(".matches", r"No job matches[^]*finished jobs in shop goes back \d+ (s|min)")
        self.shows(".matches", COVERED)
        self.check_layout("history-nothing")
        page.run("location.hash = '#/queues/shop/jobs/999'")
        self.shows(".job", "has no record either; the queue's history goes back")

        self.search("onerror")
        self.shows(".matches", r"^Matching jobs\s+#\d+ refuse dead in shop[^#]*$")
        self.client.queue("shop.dead").purge()
        self.search("onerror")
        self.shows(".matches", r"refuse failed in shop, .*\s+<img.*\\x1b\\u202e\s+refuse\(.<img")
        self.check_layout("history-markup")
        page.click(f".matches a[href$='/{refused.id}']")
        self.shows(".record", r"Reason\s+<img")
        self.check_layout("history-failed")

        page.click("text=Tasks")
        page.click("text=mail")
        self.shows(".group-finished", rf"^Finished\s+#{1_000_000 + RECORDS} mail done")
        self.check_layout("history-task")
        page.click("text=Show more finished jobs")
        self.shows(".group-finished", rf"mail\({RECORDS - 59}\)\s+Show more")
        self.assertEqual(page.errors, [])
