"""The Overview's totals, its chart and the figures of its nodes, in a real browser.

`python3 -m unittest tests.web.dashboard.long_browser_flow`
"""

import os
import re
import shutil
import tempfile
import unittest
from collections import Counter

from raftnet.localcluster.processes import wait_until
from tests.support import forks
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole

setUpModule = forks.instead_of_starts

WAIT_S = 120
BURST = 5_000
BYTES = {"kB": 10**3, "MB": 10**6, "GB": 10**9, "TB": 10**12}


@unittest.skipIf(PROGRAM is None, MISSING)
class FlowTest(unittest.TestCase):
    def setUp(self):
        plots = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "plots")
        self.whole = self.enterContext(Whole(3, "--plots", plots))
        self.client = self.whole.client
        self.browser = self.enterContext(Browser())
        self.page = self.browser.open(self.whole.url)
        self.page.sees("0 enqueued")

    def figures(self, selector):
        """Return the texts of a description list, by their titles."""
        return dict(
            self.page.run(
                f"[...document.querySelectorAll('{selector} div')].map(each => "
                "[each.firstChild.innerText, each.lastChild.innerText])"
            )
        )

    def test_totals_by_state_and_the_time_axis(self):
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

        self.page.click("text=24 hours")
        self.page.sees("16 min average")
        axis = self.page.run("[...document.querySelector('.times').children].map(e => e.innerText)")
        for end in (axis[0], axis[-1]):
            self.assertRegex(end, r"^\d+ \w+, \d\d:\d\d$")
        self.assertEqual(self.page.errors, [])

    def test_the_tile_of_a_node_and_the_rates_during_outages(self):
        self.check_the_tile_of_a_node()
        self.check_that_no_rate_is_current_during_outages()

    def check_the_tile_of_a_node(self):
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
        return self.overview()[0]

    def overview(self):
        """Return the totals that the Overview shows, and whether it calls them incomplete."""
        text = self.page.wait("document.querySelector('.period')?.innerText").replace(",", "")
        found = re.findall(r"(\d+) (enqueued|finished|failed)", text)
        return {name: int(number) for number, name in found}, "Incomplete" in text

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
        for rate in self.drawn_rates():
            self.assertGreater(rate, 0)
            self.assertLessEqual(rate, expected["enqueued"])

    def drawn_rates(self):
        """Return the chart's rates, other than zeros and gaps."""
        plot = self.page.run("fetch('page/plot').then(response => response.json())")
        return [rate for line in ("in", "out", "failed") for rate in plot[line] if rate]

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
        self.assertTrue(self.overview()[1], "the totals are incomplete")

        def draws_a_rate():
            self.work_and_compare(expected)
            return self.drawn_rates()

        wait_until(draws_a_rate, WAIT_S, "a step without a gap has a rate")

    def burst(self):
        self.client.queue("burst").enqueue_many(["job"] * BURST)
        self.sent["enqueued"] += BURST

    def transfer(self):
        """Make a follower the leader, if possible the one that was killed last."""
        leader = self.whole.cluster.leader()
        candidates = [*self.killed[::-1], *self.whole.cluster.nodes]
        self.client.transfer(next(node for node in candidates if node is not leader).address)

    def kill_leader(self):
        cluster = self.whole.cluster
        leader = cluster.leader()
        leader.kill()
        cluster.leader()
        leader.start()
        cluster.wait_settled()
        self.killed.append(leader)

    def reject_and_redrive(self):
        """Send messages in all ways, of which 100 become dead letters and are redriven."""
        jobs = self.client.queue("jobs")
        jobs.enqueue_many(["job"] * 100)
        self.client.reject(jobs.lease(600, count=100))
        self.assertEqual(self.client.queue("jobs.dead").redrive(), 100)
        self.client.ack(jobs.lease(600, count=100))
        for name in ("copy 1", "copy 2"):
            self.client.queue(name).subscribe("topic")
        self.client.queue("topic").enqueue("news")
        jobs.schedule("leap day", "tick", cron="0 0 29 2 *")
        jobs.run_schedule("leap day")
        jobs.dequeue()
        self.sent.update(enqueued=103, finished=101, failed=100)

    def shown_after_all_traffic(self):
        """Return the result of `overview` once the Overview has seen all that was sent."""
        self.client.queue("marks").enqueue("mark", delay_s=3_600)
        self.sent["enqueued"] += 1
        delayed = str(self.client.queue("marks").describe().delayed)
        self.page.wait(f"document.querySelector('.total-delayed dd').innerText === '{delayed}'")
        self.page.click("text=3 hours")  # so that the totals are loaded now, and not in 3 s
        self.page.sees("2 min average")
        self.page.click("text=15 minutes")
        self.page.sees("10 s average")
        return self.overview()

    def assert_right_or_incomplete(self, what):
        totals, is_incomplete = self.shown_after_all_traffic()
        for name, sent in self.sent.items():
            self.assertLessEqual(totals[name], 1.02 * sent, f"{what}: {name}")
            if not is_incomplete:
                self.assertGreaterEqual(totals[name], 0.98 * sent, f"{what}: {name}")
        return is_incomplete

    def test_the_totals_are_what_clients_sent_or_say_that_they_are_incomplete(self):
        self.sent = Counter()
        self.killed = []
        self.reject_and_redrive()
        exact = self.sent, False
        wait_until(lambda: self.overview() == exact, WAIT_S, f"the Overview shows {exact}")

        # Nodes have equal counters only if they have run since the cluster began.
        for change in (self.transfer, self.kill_leader, self.kill_leader, self.transfer):
            self.reject_and_redrive()
            self.burst()
            change()
            is_incomplete = self.assert_right_or_incomplete(change.__name__)
        self.assertTrue(is_incomplete, "a restarted node has become the leader")

    def check_that_no_rate_is_current_during_outages(self):
        self.client.queue("jobs").enqueue("job")
        queue_page = self.browser.open(f"{self.whole.url}#/queues/jobs")
        table_rate = "document.querySelector('td.in')?.innerText"
        figure_rate = "document.querySelector('.figures div:nth-child(5) dt')?.innerText"
        caption = "document.querySelector('figcaption')?.innerText"

        def wait_for_rates(pattern):
            for page, texts in ((self.page, table_rate), (queue_page, figure_rate)):
                page.call("Page.bringToFront")
                page.wait(f"[{texts}, {caption}].every(text => {pattern}.test(text))")

        known, unknown = r"/^[^–]*\d[^–]*$/", "/–/"
        wait_for_rates(known)
        leader = self.whole.cluster.leader()
        followers = [node for node in self.whole.cluster.nodes if node is not leader]
        for node in followers:
            node.kill()
        wait_for_rates(unknown)
        self.assertTrue(self.overview()[1], "the totals are incomplete")
        followers[0].start()
        wait_for_rates(known)
        self.whole.web.kill()
        wait_for_rates(unknown)


if __name__ == "__main__":
    unittest.main()
