"""The Overview's totals, its chart and the figures of its nodes, in a real browser.

`python3 -m unittest tests.web.page.long_browser_flow`
"""

import os
import re
import shutil
import tempfile
import unittest

from raftnet.localcluster.processes import wait_until
from tests.support import forks
from tests.web.page.browser import MISSING, PROGRAM, Browser
from tests.web.page.whole import Whole

setUpModule = forks.instead_of_starts

WAIT_S = 120
BYTES = {"kB": 10**3, "MB": 10**6, "GB": 10**9, "TB": 10**12}


@unittest.skipIf(PROGRAM is None, MISSING)
class FlowTest(unittest.TestCase):
    def setUp(self):
        plots = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "plots")
        self.whole = self.enterContext(Whole(3, "--plots", plots))
        self.client = self.whole.client
        self.page = self.enterContext(Browser()).open(self.whole.url)
        self.page.sees("In this period")

    def figures(self, selector):
        """Return the texts of a description list, by their titles."""
        return dict(
            self.page.run(
                f"[...document.querySelectorAll('{selector} div')].map(each => "
                "[each.firstChild.innerText, each.lastChild.innerText])"
            )
        )

    def test_totals_by_state(self):
        mail, calls = self.client.queue("mail"), self.client.queue("calls")
        calls.configure(dead_letter="graveyard")
        for queue in mail, calls:
            queue.enqueue_many(["job"] * 4)
            queue.lease(600)[0].reject()
        mail.lease(600)
        for _ in range(3):
            calls.enqueue("later", delay_s=600)
        expected = {"ready": "5", "running": "1", "delayed": "3", "dead": "2"}
        wait_until(lambda: self.figures(".flow dl") == expected, WAIT_S, "the totals are shown")
        self.page.sees("Messages in all queues")
        self.assertNotIn("Celery", self.page.text)

        calls.enqueue_many(["in turn"] * 8, group="ada")
        expected |= {"ready": "6", "behind in a group": "7"}
        wait_until(lambda: self.figures(".flow dl") == expected, WAIT_S, "the group is shown")
        self.assertEqual(self.page.errors, [])

    def test_the_tile_of_a_node(self):
        follower = ".tile:not(.leads)"
        self.page.wait(f"/0 entries/.test(document.querySelector('{follower}')?.innerText)")
        vitals = self.figures(f"{follower} dl")
        self.assertRegex(vitals["memory"], r"^\d+ MB of [\d.]+ [MGT]B$")
        number, unit = vitals["free disk"].split()
        free = shutil.disk_usage(self.whole.cluster.directory).free
        self.assertAlmostEqual(float(number) * BYTES[unit] / free, 1, delta=0.2)

    def counters(self):
        sums = self.client.statistics(queues=1).all_queues
        return {
            "enqueued": sums["enqueued"],
            "finished": sums["acknowledged"],
            "failed": sums["returned"],
        }

    def chart_totals(self):
        text = self.page.wait("document.querySelector('.period b')?.innerText").replace(",", "")
        return {name: int(number) for number, name in re.findall(r"(\d+) (\w+)", text)}

    def wait_until_watched(self):
        """Wait until the web process has read the counters of the current leader."""
        marks = self.client.queue("marks")
        marks.enqueue("mark", delay_s=3_600)
        delayed = str(marks.describe().delayed)
        wait_until(
            lambda: self.figures(".flow dl").get("delayed") == delayed,
            WAIT_S,
            "the Overview shows the mark",
        )

    def work_and_compare(self, expected):
        """Run jobs, add the change of the counters to `expected`, and compare the chart with it."""
        self.wait_until_watched()
        before = self.counters()
        jobs = self.client.queue("jobs")
        jobs.enqueue_many(["job"] * 300)
        for message in jobs.lease(600, count=60):
            message.nack(delay_s=0)
        jobs.dequeue_many(200)
        for name, count in self.counters().items():
            self.assertGreaterEqual(count - before[name], 60)
            expected[name] += count - before[name]

        def has_counted_all():
            return all(self.chart_totals()[name] >= 0.98 * expected[name] for name in expected)

        wait_until(has_counted_all, WAIT_S, f"the chart counts {expected}")
        for name, count in self.chart_totals().items():
            self.assertAlmostEqual(count / expected[name], 1, delta=0.02, msg=name)
        plot = self.page.run("fetch('page/plot').then(response => response.json())")
        rates = [rate for line in ("in", "out", "failed") for rate in plot[line] if rate]
        self.assertGreater(min(rates), 0)
        self.assertLessEqual(max(rates), expected["enqueued"])

    def test_the_chart_follows_the_counters_across_leaders_and_a_restart(self):
        # The chart must never count this backlog, which only some nodes have in their counters.
        self.whole.web.kill()
        self.client.queue("old").enqueue_many(["old"] * 20_000)
        leader = self.whole.cluster.leader()
        restarted = next(node for node in self.whole.cluster.nodes if node is not leader)
        self.whole.cluster.wait_settled()
        self.client.snapshot(restarted.address)
        restarted.kill()
        restarted.start()
        self.whole.cluster.wait_settled()
        self.whole.web.start()

        expected = {"enqueued": 0, "finished": 0, "failed": 0}
        self.work_and_compare(expected)
        self.client.transfer(restarted.address)
        self.assertLess(self.counters()["enqueued"], 20_000)
        self.work_and_compare(expected)
        self.client.transfer(leader.address)
        self.work_and_compare(expected)
        self.whole.web.kill()
        self.whole.web.start()
        self.work_and_compare(expected)


if __name__ == "__main__":
    unittest.main()
