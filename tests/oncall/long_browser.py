"""Six incidents in a real browser: `python3 -m unittest tests.oncall.long_browser`.

With RAFTNET_PICTURES=FOLDER, it saves a screenshot of each answer at two widths.
"""

import os
import unittest

from raftnet.client.admin import shards
from tests.oncall import shop
from tests.oncall.cases import ShopCase
from tests.sharding.stores import store_of
from tests.support import launch
from tests.web.page.browser import MISSING, PROGRAM, Browser
from tests.web.page.whole import Whole

IMAGE = "<img src=x onerror=alert(1)>"


@unittest.skipIf(PROGRAM is None, MISSING)
class IncidentsTest(ShopCase):
    def test_each_question_has_its_answer(self):
        self.whole = self.enterContext(Whole(1))
        self.use(self.whole.cluster.addresses)
        self.page = page = self.enterContext(Browser()).open(self.whole.url)
        page.sees("All is well.")
        self.until(lambda: 0 in self.whole.ask("page/plot")[1]["failed"])
        self.stage()
        for check in (self.wrong, self.slow, self.workflow, self.sleep, self.search, self.flood,
                      self.running):
            page.click("text=Overview")
            check(page)
        self.assertEqual(page.errors, [])

    def test_a_task_fails_on_another_shard(self):
        first, _ = self.enterContext(store_of(2))
        self.use(first.addresses)
        shards.move(self.client, [b"shop"], 2)
        job, *_ = shop.app.enqueue([shop.invoice.bind(order) for order in range(8)])
        self.pool()
        (web := self.enterContext(launch.Web(first))).start()
        self.page = page = self.enterContext(Browser()).open(f"http://{web.address}/")
        self.shows(".shards", "Tasks are failing on shard 2")
        page.click(".shards p a")
        self.shows("main h1", "^Tasks$")
        page.type("#search", "OSError")
        page.click(".matches a")
        self.shows("body", f"raftnet shard 2[^]*Job {job.id}[^]*OSError: rare")

    def shows(self, selector, pattern):
        self.page.wait(f"/{pattern}/.test(document.querySelector({selector!r})?.innerText)", 120)

    def check_layout(self, name):
        page = self.page
        self.assertEqual(page.run("document.querySelectorAll('main img').length"), 0)
        for width in 390, 1440:
            page.resize(width, 900)
            if folder := os.environ.get("RAFTNET_PICTURES"):
                page.picture(f"{folder}/{name}-{width}.png", whole=True)
            self.assertLessEqual(page.run("document.documentElement.scrollWidth"), width, name)

    def wrong(self, page):
        self.shows(".sentence", r"^Task invoice in queue shop is failing.\s+. of . att.*KeyError")
        self.assertNotIn("All is well", page.text)
        self.check_layout("wrong")
        self.until(lambda: any(self.whole.ask("page/plot")[1]["failed"]))
        page.click("text=Queues")
        self.shows(".plots", "failed")

    def slow(self, page):
        page.click("text=Tasks")
        self.shows(".tasks", "take[^]*TimeoutError")
        page.click("text=95th percentile")
        self.shows(".tasks [aria-sort=descending]", "95th")
        cells = page.run("[...document.querySelectorAll('.tasks td:last-child')]"
                         ".map(each => each.innerText.split(' '))")
        times = [float(each[0]) * {"ms": 1, "s": 1000}[each[1]] for each in cells if each[1:]]
        self.assertEqual((len(times), times), (9, sorted(times, reverse=True)))
        page.click("text=Failed")
        self.shows(".tasks tbody",
                   r"^invoice failing\s+KeyError.*\s+shop(\s+\d+){3}\s+8\s.*\s+.unkn")
        page.sees(IMAGE)
        self.check_layout("tasks")

    def workflow(self, page):
        page.click("text=Tasks")
        self.shows("main h1", "^Tasks$")
        page.type("#search", str(self.stuck.id))
        page.click(f".matches a[href='#/queues/shop/jobs/{self.stuck.id}']")
        page.sees('This job waits for the children of "reserve-stock".')
        self.shows(".timeline", r"step charge[^]*<img[^]*3 children: 2 done, 1 retrying")
        self.check_layout("workflow")
        page.click(".children a")
        self.shows(".status", "the warehouse does not answer")
        page.click("text=Traceback")
        page.sees("raise TimeoutError")
        page.click(".parent a")
        self.shows("main h1", f"^Job {self.stuck.id}$")

    def sleep(self, page):
        page.click("a[href='#/queues/shop']")
        page.click(".tab-waiting")
        page.sees('waits for the sleep "grace period" (ends in ')
        page.sees('waits for the event "approval"')
        page.sees("this worker has no task 'gone'")
        self.assertNotRegex(page.text, "Run now|Run all|due in")
        self.check_layout("waiting")

    def search(self, page):
        for view, title in ("text=Tasks", "Tasks"), ("a[href='#/queues/shop']", "shop"):
            page.click("text=Overview")
            page.click(view)
            self.shows("main h1", f"^{title}$")
            page.type("#search", "ada")
            self.shows(".matches", "remind waiting in shop[^]*<img.* dead in shop")
            self.check_layout(f"search-{title}")
            page.type("#search", str(self.done.id))
            self.shows(".matches li", r'done in shop\s+"resized"')
        page.click(".matches a")
        self.shows(".job", r'This job is done.\s+Result: "resized"')

    def flood(self, page):
        page.click("a[href='#/queues/shop%2Fmail']")
        page.click(".tab-groups")
        self.shows(".reasons", r"Largest groups\s+<img.*\s+60\s+bob\s+2")
        page.sees("1 to 25 of 60")
        self.check_layout("groups")
        page.click("text=Cancel all 60")
        page.type("dialog input", "shop/mail")
        page.click("text=Cancel 60")
        page.sees("Cancelled 60 messages.")
        self.assertEqual([each.text for each in self.flooded.dequeue_many(99)], ["letter"] * 2)

    def running(self, page):
        self.client.queue("shop/slow").purge(leased=True)
        page.click("text=Workers")
        self.shows(".consumers", rf"Busy[^]*#{self.export.id}\s+export")
        page.click("text=Tasks")
        self.shows(".running-jobs", rf"export[^]*:{self.process.pid}\s+\d+ (s|min)\s+.<img")
        page.click(f"[aria-label='Stop: job {self.export.id}']")
        page.click("text=Stop message")
        self.wait_for(cancelled=1)
        self.until(lambda: not shop.app.workers()[0].busy)
