"""Six incidents in a real browser: `python3 -m unittest tests.workers.activity.long_browser`.

With RAFTNET_PICTURES=FOLDER, it saves a screenshot of each answer at two widths.
"""

import json
import unittest

from raftnet import shards
from raftnet.wire.reservedkeys import OwnKey
from tests.support import launch
from tests.support.stores import store_of
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole
from tests.workers.activity import shop
from tests.workers.activity.cases import BrowserShopCase

IMAGE = "<img src=x onerror=alert(1)>"
TYPE_AND_ENTER = """{
    const field = document.getElementById("search");
    field.value = %s;
    field.dispatchEvent(new Event("input", {bubbles: true}));
    field.dispatchEvent(new KeyboardEvent("keydown", {key: "Enter", bubbles: true}));
}"""


@unittest.skipIf(PROGRAM is None, MISSING)
class IncidentsTest(BrowserShopCase):
    def test_each_question_has_its_answer(self):
        self.whole = self.enterContext(Whole(1))
        self.use(self.whole.cluster.addresses)
        self.page = page = self.enterContext(Browser()).open(self.whole.url)
        page.sees("All is well.")
        self.until(lambda: 0 in self.whole.ask("page/plot")[1]["failed"])
        self.stage()
        for check in (
            self.wrong,
            self.slow,
            self.workflow,
            self.sleep,
            self.search,
            self.enter,
            self.flood,
            self.task,
            self.event,
            self.running,
        ):
            page.click("text=Overview")
            check(page)
        self.assertEqual(page.errors, [])

    def test_a_task_fails_on_another_shard(self):
        first, _ = self.enterContext(store_of(2))
        self.use(first.addresses)
        shards.move(self.client, [b"shop"], 2)
        job, *_ = shop.app.enqueue([shop.invoice.bind(order) for order in range(8)])
        receiving = shop.approve.enqueue()
        self.pool()
        (web := self.enterContext(launch.Web(first))).start()
        self.page = page = self.enterContext(Browser()).open(f"http://{web.address}/")
        self.shows(".sentence.soon", r"^Shard 2 needs attention.\s+Task invoice .* is failing")
        self.check_layout("other-shard")
        page.click("text=Tasks")
        self.shows("main h1", "^Tasks$")
        page.click("text=invoice")
        self.shows("body", r"raftnet shard 2[^]*invoice\(0\)")
        page.click("text=Tasks")
        page.type("#search", "OSError")
        page.click(".matches a")
        self.shows("body", f"raftnet shard 2[^]*Job {job.id}[^]*OSError: rare")
        page.go(f"http://{web.address}/#/queues/shop/jobs/{receiving.id}")  # from shard 1
        page.click("text=Send event")
        self.shows(".job", "This job is done")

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
        cells = page.run(
            "[...document.querySelectorAll('.tasks td:last-child')]"
            ".map(each => each.innerText.split(' '))"
        )
        times = [float(each[0]) * {"ms": 1, "s": 1000}[each[1]] for each in cells if each[1:]]
        self.assertEqual((len(times), times), (9, sorted(times, reverse=True)))
        page.click("text=Failed")
        self.shows(
            ".tasks tbody", r"^invoice failing\s+KeyError.*\s+shop(\s+\d+){3}\s+8\s.*\s+.unkn"
        )
        page.sees(IMAGE)
        self.shows(".tasks td .error", "^8$")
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
            self.assertNotIn("matched by job id", page.text)
            self.check_layout(f"search-{title}")
            page.type("#search", str(self.done.id))
            self.shows(".matches li", r'done in shop matched by job id\s+"resized"')
            self.check_layout(f"id-{title}")
        page.click(".matches a")
        self.shows(".job", r'This job is done.\s+Result: "resized"')

    def enter(self, page):
        """The rows of the previous search are still shown when the key is pressed."""
        for view, previous, shown, text, address in (
            ("tasks", "invoice", "invoice failing", "resize", "tasks/shop/resize"),
            ("tasks", "ada", "remind waiting", "owl", None),
            ("queues/shop/waiting", "ada", "grace period", "approve", self.receiving.id),
            ("queues/shop/waiting", "approve", "approval", "onerror", self.dead.id),
        ):
            page.run(f"location.hash = '#/{view}'")
            self.shows("main h1", "^(Tasks|shop)$")
            page.type("#search", previous)
            self.shows("main", shown)
            page.run(TYPE_AND_ENTER % json.dumps(text))
            page.wait("!document.getElementById('search')")
            if address is None:
                self.shows(".job", '"owl"')
            elif isinstance(address, int):
                self.assertEqual(page.run("location.hash"), f"#/queues/shop/jobs/{address}")
            else:
                self.assertEqual(page.run("location.hash"), f"#/{address}")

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

    def task(self, page):
        later = shop.invoice.using(delay="1d")
        shop.app.enqueue([later.bind(order) for order in range(100, 112)])
        self.queue.enqueue(json={"task": "invoice_all", "args": ["invoice"]}, delay_s=3600)
        page.click("text=Tasks")
        page.click("text=invoice")
        self.assertEqual(page.run("location.hash"), "#/tasks/shop/invoice")
        self.shows(".group-running", "None")
        self.shows(".group-failed", r"retrying in shop\s+KeyError.*\s+invoice\(7\)")
        self.assertEqual(page.run("document.querySelectorAll('.group-waiting li').length"), 10)
        self.check_layout("task")
        page.click("text=Show more waiting jobs")
        self.shows(".group-waiting", r"invoice\(111\)\s*$")
        self.assertNotIn("invoice_all", page.text)
        page.click("text=Tasks")
        page.wait("document.querySelector('.tasks a[href*=img]')")
        page.run("document.querySelector('.tasks a[href*=img]').click()")  # it has two lines
        self.shows(".group-failed", "<img.* dead in shop")
        self.check_layout("task-hostile")

    def event(self, page):
        page.run(f"location.hash = '#/queues/shop/jobs/{self.receiving.id}'")
        page.type(".send textarea", IMAGE)
        page.click("text=Send event")
        self.shows(".send [role=alert]", "The value is not valid JSON")
        self.check_layout("event")
        page.type(".send textarea", "[9007199254740993]")
        self.client.kv_put(OwnKey(f"shop/progress/{self.receiving.id}"), json={"value": "redrawn"})
        page.sees("redrawn")
        self.assertEqual(page.run("document.activeElement.value"), "[9007199254740993]")
        page.click("text=Send event")
        page.sees('Sent the event "approval"')
        self.shows(".job", r"This job is done.\s+Result: \[9007199254740993\]$")

    def running(self, page):
        page.click("text=Tasks")
        self.shows(".running-jobs [data-label=Arguments]", '^"<img')
        self.check_layout("running")
        self.client.queue("shop/slow").purge(leased=True)
        page.click("text=Workers")
        self.shows(".consumers", rf"Busy[^]*#{self.export.id}\s+export")
        page.click("text=Tasks")
        self.shows(".running-jobs", rf"export[^]*:{self.process.pid}\s+\d+ (s|min)\s+.<img")
        page.click(f"[aria-label='Stop: job {self.export.id}']")
        page.click("text=Stop message")
        self.wait_for(cancelled=1)
        self.until(lambda: not shop.app.workers()[0].busy)

        job = shop.export.enqueue("again")
        page.run(f"location.hash = '#/queues/shop%2Fslow/jobs/{job.id}'")
        page.click("text=Stop")
        page.confirm()
        self.shows(".job", r"^This job was cancelled\.(?![^]*(fail|Reason))")
        self.check_layout("stopped")
