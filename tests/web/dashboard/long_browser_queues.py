"""The table of queues, a queue's figures, the plots and the schedules, in a real browser.

`python3 -m unittest tests.web.dashboard.long_browser_queues`
"""

import json
import os
import re
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from raftnet.localcluster.processes import wait_until
from raftnet.web.dashboard.rings import ALL, POINTS, STEPS, Point, Rings
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole

MARKUP = "<img src=x onerror=alert(1)>/%"
READOUT = "document.querySelector('.readout')"


@unittest.skipIf(PROGRAM is None, MISSING)
class QueuesTest(unittest.TestCase):
    """The plots begin with a history in which a point's values are its time."""

    @classmethod
    def setUpClass(cls):
        plots = os.path.join(cls.enterClassContext(tempfile.TemporaryDirectory()), "plots")
        now = int(time.time()) // STEPS[0] * STEPS[0]
        with Rings(plots) as rings:
            for at in range(now - POINTS * STEPS[0], now, STEPS[0]):
                point = Point(at % 3_600, at % 60, 5, 4)
                rings.add([(ALL, point), (b"plotted", point)], at, at + STEPS[0])
        cls.whole = cls.enterClassContext(Whole(1, "--plots", plots))
        cls.browser = cls.enterClassContext(Browser())

    def setUp(self):
        self.client = self.whole.client
        self.page = self.browser.open()
        self.addCleanup(self.page.close)
        self.page.call("Emulation.setTimezoneOverride", timezoneId="UTC")
        self.page.go(f"{self.whole.url}#/queues")
        self.page.wait(READOUT)

    def tearDown(self):
        self.assertEqual(self.page.errors, [])

    def cell(self, queue, column):
        return f"document.querySelector('tr:has(a[href=\"#/queues/{queue}\"]) {column}')"

    def shows(self, element, pattern):
        self.page.wait(f"new RegExp({json.dumps(pattern)}).test({element}?.innerText)")

    def point_at(self, element, share, touch=False):
        """Move the mouse to that share of the element's width, or tap there."""
        box = self.page.wait(f"{element}?.getBoundingClientRect().toJSON()")
        place = {"x": box["x"] + share * box["width"], "y": box["y"] + box["height"] / 2}
        if touch:
            self.page.call("Input.dispatchTouchEvent", type="touchStart", touchPoints=[place])
            self.page.call("Input.dispatchTouchEvent", type="touchEnd", touchPoints=[])
        else:
            self.page.call("Input.dispatchMouseEvent", type="mouseMoved", **place)

    def marked(self):
        """Check that the readout is inside its plot and has the values of its time; return that."""
        text = self.page.wait(f"{READOUT}.checkVisibility() && {READOUT}.innerText")
        minute, second, ready, running = map(
            int,
            re.search(
                r":(\d\d):(\d\d)\nready (\d+)\nrunning (\d+)$", text.replace(",", "")
            ).groups(),
        )
        self.assertEqual((ready, running), (60 * minute + second, second))
        inner, outer = self.page.run(
            f"[{READOUT}, {READOUT}.parentNode].map(each => each.getBoundingClientRect().toJSON())"
        )
        self.assertTrue(
            outer["left"] < inner["left"]
            and inner["right"] < outer["right"]
            and inner["bottom"] < outer["bottom"],
            (inner, outer),
        )
        return int(self.page.run(f"{READOUT}.parentNode.ariaValueNow"))

    def test_consumers_age_and_totals(self):
        mail, page = self.client.queue("mail"), self.page
        mail.configure(delivery_limit=1)
        mail.enqueue_many(["x"] * 9)
        *done, failed, _running = mail.lease(3_600, count=5)
        for message in done:
            message.ack()
        failed.nack(0)
        self.client.queue("forgotten").enqueue("x")
        with ThreadPoolExecutor() as pool:
            pool.submit(self.client.queue("quiet").dequeue, 60)
            try:
                self.shows(self.cell("quiet", ".waiting"), "^idle$")
            finally:
                self.client.queue("quiet").enqueue("stop")
        self.shows(self.cell("forgotten", ".pool-none"), "^none$")
        for column, pattern in (
            (".waiting", "^busy$"),
            (".oldest_ready_ms", r"^\d+ s$"),
            (".acknowledged", "^3\n0/s$"),
            (".returned", "^1\n0/s$"),
            (".dead_letters a[href$=dead]", "^1$"),
        ):
            self.shows(self.cell("mail", column), pattern)
        self.assertNotIn("mail.dead", page.text)
        page.sees("Totals are since the cluster was created")
        page.click("text=Failed")
        page.wait("document.querySelector('.queues tbody th').innerText === 'mail'")
        page.resize(390, 800)
        self.assertEqual(page.run("document.documentElement.scrollWidth"), 390)
        page.click(".queues .leased a[href='#/queues/mail/running']")
        self.shows(
            "document.querySelector('.figures')",
            r"^ready\n4\noldest ready\n\d+ s\n"
            r"consumers\nbusy\n[^]*acknowledged, .*\n3\nfailed, .*\n1$",
        )

    def test_a_pause_survives_the_settings_form(self):
        queue, page = self.client.queue("held"), self.page
        queue.enqueue("x")
        page.click("a[href='#/queues/held']")
        page.click("text=Settings")
        page.type("#setting-delivery-limit", "7")
        page.click("text=Pause")
        page.sees("This queue is paused")
        self.assertNotIn("limit is holding back", page.text)
        page.run(
            "document.querySelector('.pause').dispatchEvent(new MouseEvent('click', {detail: 2}))"
        )
        page.click("text=Save settings")
        page.sees("The settings were saved.")
        settings = queue.describe().settings
        self.assertEqual((settings["paused"], settings["delivery_limit"]), (True, 7))
        page.click("text=Overview")
        self.shows(self.cell("held", ".paused"), "^paused$")
        page.click(".queues a[href='#/queues/held']")
        page.click("text=Unpause")
        page.sees("The queue was unpaused.")
        self.assertEqual(queue.dequeue().text, "x")

    def test_a_long_queue_is_purged_with_its_later_messages(self):
        queue, page = self.client.queue("long"), self.page
        queue.enqueue_batch(["x"] * 10_001)
        page.run("location.hash = '#/queues/long'")
        page.click("text=Purge messages")
        page.sees("10,001 messages will be deleted, and also all messages that arrive")
        queue.enqueue("later")
        page.confirm()
        page.sees("Deleted 10,002 messages.")
        self.assertEqual(queue.size().messages, 0)

    def test_the_view_says_what_a_pause_and_an_enqueue_do(self):
        queue, page = self.client.queue("mixed"), self.page
        queue.configure(max_messages=9, overflow="dead-letter")
        queue.enqueue("x")
        (message,) = queue.lease(3_600)
        queue.pause()
        page.run("location.hash = '#/queues/mixed'")
        page.sees("The pause does not stop 1 message in flight.")
        page.sees("its oldest messages become dead letters")
        page.wait_disabled("text=Delete queue")
        message.ack()
        reader = self.client.queue("reader")
        reader.subscribe("mixed")
        page.type("textarea[name=message]", "copied")
        page.click("text=Enqueue")
        page.sees("Enqueued a copy for each subscriber: 1 queue.")
        page.sees("This topic is paused, which has no effect.")
        self.assertEqual(reader.dequeue().text, "copied")

    def test_a_deleted_queue_leaves_the_table(self):
        queue, page = self.client.queue("emptied"), self.page
        queue.enqueue("x")
        queue.dequeue()
        page.click("a[href='#/queues/emptied']")
        page.click("text=Delete queue")
        page.type("dialog input", "emptied")
        page.click("text=Delete")
        page.sees("The queue was unused, and is no longer listed.")
        page.wait(f"document.querySelector('.total') && !{self.cell('emptied', 'th')}")
        self.assertRegex(page.errors.pop(), "404.*/queues/emptied$")

    def test_a_schedule_is_found_and_its_message_enqueued(self):
        queue, page = self.client.queue(f"to {MARKUP}"), self.page
        for number in range(100):
            self.client.queue("many").schedule(f"{number:03}", "x", cron="0 0 29 2 *")
        queue.schedule(MARKUP, b"\xff {tick}", cron="0 0 29 2 *")
        planned = wait_until(lambda: self.client.schedules(queue.name)[0].next, 30, "a plan")
        page.resize(390, 800)
        page.click("text=Schedules")
        page.sees("101 schedules")
        page.click("text=Next")
        page.sees("101 to 101")
        self.shows(
            "document.querySelector('.schedules tbody')",
            r"^<img[^]*to <img[^]*0 0 29 2 \* UTC\s+29 Feb[^]*none yet",
        )
        self.assertEqual(
            page.run(
                "[document.documentElement, document.querySelector('#bar nav')]"
                ".map(each => each.scrollWidth - each.clientWidth)"
            ),
            [0, 0],
        )
        page.type("#search", "TO <")
        page.sees("1 schedule\n")
        for answer in ("Cancel", "Enqueue"):
            page.click("text=Enqueue now")
            page.sees(f"The message of {MARKUP} goes to to {MARKUP}.")
            page.click(f"text={answer}")
        page.sees("Enqueued message")
        (message,) = queue.dequeue_many(9)
        self.assertRegex(message.data, rb"\A\xff \d{10}\Z")
        self.assertEqual(self.client.schedules(queue.name)[0][-2:], (planned, None))

    def test_the_mouse_and_the_keyboard_move_the_marker(self):
        page, area = self.page, "document.querySelector('.area')"
        self.assertFalse(page.run(f"{READOUT}.checkVisibility()"))
        self.point_at(area, 0.75)
        self.assertEqual(self.marked(), 67)
        state = "document.querySelector('.state').innerText"
        page.wait(f"{state} !== {json.dumps(page.run(state))}")  # a redraw
        self.assertEqual(self.marked(), 67)
        self.point_at(area, -0.02)
        page.wait(f"!{READOUT}.checkVisibility()")
        page.run(f"{area}.focus()")
        for key, at in (("Home", 0), ("ArrowLeft", 0), ("PageUp", 10), ("ArrowRight", 11)):
            page.press(key)
            self.assertEqual(self.marked(), at)
        page.press("Escape")
        page.wait(f"!{READOUT}.checkVisibility()")

    def test_a_tap_on_a_phone(self):
        self.page.resize(390, 800)
        self.page.call("Emulation.setTouchEmulationEnabled", enabled=True)
        for share, at in ((0.495, 44), (0.505, 45)):
            self.point_at("document.querySelector('.area')", share, touch=True)
            self.page.wait(f"{READOUT}.parentNode.ariaValueNow === '{at}'")
            self.assertEqual(self.marked(), at)

    def test_the_line_in_the_table(self):
        self.client.queue("plotted").enqueue("x")
        spark = self.cell("plotted", ".line .spark")
        self.point_at(spark, 0.5)
        self.page.wait(f"{spark}.dataset.readout")
        text = self.page.run(f"getComputedStyle({spark}, '::after').content")
        minute, second, ready = map(
            int, re.search(r":(\d\d):(\d\d) ready (\d+)", text.replace(",", "")).groups()
        )
        self.assertEqual(ready, 60 * minute + second)
        throughput = self.cell("plotted", ".out_line .spark")
        self.point_at(throughput, 0.5)
        self.assertRegex(self.page.wait(f"{throughput}.dataset.readout"), r":\d\d 4/s$")


if __name__ == "__main__":
    unittest.main()
