"""A bulk action of several batches, while the cluster loses its leader.

`python3 -m unittest tests.web.dashboard.long_browser_failover`
"""

import re
import unittest

from raftnet.wire.queueresults import Reason
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.failures import bury, ids_in
from tests.web.dashboard.whole import Whole

CONFIRMED = 1_200  # in batches of 500
# Makes the second write wait until `window.release()` is called.
HOLD_SECOND_BATCH = """{
    const original = fetch;
    let writes = 0;
    window.release = null;
    window.fetch = async (url, options) => {
        if (options?.method && ++writes === 2) {
            window.fetch = original;
            await new Promise(resolve => { window.release = resolve; });
        }
        return original(url, options);
    };
}"""
NOTICE = (
    "[...document.querySelectorAll('#notices span')].map(each => each.innerText)"
    ".find(text => /^(Retried|Deleted)/.test(text))"
)


def number_in(notice, pattern):
    match = re.search(pattern.replace("N", r"([\d,]*\d)"), notice)
    return int(match[1].replace(",", "")) if match else 0


@unittest.skipIf(PROGRAM is None, MISSING)
class FailoverTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        whole = cls.enterClassContext(Whole(3))
        cls.cluster, cls.client = whole.cluster, whole.client
        cls.page = cls.enterClassContext(Browser()).open(whole.url)

    def begin(self, name, verb):
        """Confirm the action, and return when its second batch is about to be sent."""
        page = self.page
        self.name = name
        self.confirmed = bury(self.client, name, ["boom"] * CONFIRMED)
        self.unconfirmed = bury(self.client, name, ["other"])
        page.run("document.querySelectorAll('#notices button').forEach(each => each.click())")
        page.run(f"location.hash = '#/queues/{name}/dead?reason=text:boom'")
        page.click(f"text={verb} all {CONFIRMED:,}")
        page.wait("document.querySelector('dialog[open] form')")
        self.unconfirmed += bury(self.client, name, ["boom"])
        page.run(HOLD_SECOND_BATCH)
        page.confirm()
        page.wait("Boolean(window.release)")
        self.cluster.wait_settled()
        self.leader = self.cluster.leader()
        self.followers = [node for node in self.cluster.nodes if node is not self.leader]

    def send_without_a_quorum(self):
        for node in self.followers:
            node.suspend()
        self.page.run("window.release()")
        self.page.sees("waiting for the cluster")

    def kill_leader(self):
        self.leader.kill()
        self.addCleanup(self.leader.start)
        for node in self.followers:
            node.resume()

    def check_notice(self):
        """Compare the notice's numbers with the cluster. Return the ids that have changed."""
        notice = self.page.wait(NOTICE)
        done = number_in(notice, "^[A-Za-z]+ N dead letters")
        unknown = number_in(notice, "The outcome is unknown for N")
        unsent = number_in(notice, "Stopped before the other N")
        self.assertEqual(done + unknown + unsent, CONFIRMED, notice)
        left = set(ids_in(self.client, f"{self.name}.dead"))
        self.assertLessEqual(set(self.unconfirmed), left)
        changed = [id for id in self.confirmed if id not in left]
        self.assertIn(len(changed), (done, done + unknown), notice)
        return changed

    def check_retried_once(self, ids):
        _, ready = self.client.queue(self.name).inspect(2 * CONFIRMED, state="ready")
        self.assertEqual([message.id for message in ready], ids)
        histories = {tuple(event.reason for event in message.history) for message in ready}
        self.assertEqual(histories, {(Reason.REJECTED, Reason.REDRIVEN)})

    def test_the_leader_dies_between_batches(self):
        self.begin("between", "Delete")
        self.kill_leader()
        self.page.run("window.release()")
        self.check_notice()

    def test_the_leader_dies_during_a_batch(self):
        self.begin("during", "Retry")
        self.send_without_a_quorum()
        self.kill_leader()
        self.check_retried_once(self.check_notice())

    def test_no_leader_follows_in_time(self):
        self.begin("late", "Retry")
        self.send_without_a_quorum()
        notice = self.page.wait(NOTICE)
        self.kill_leader()
        self.assertRegex(notice, r"^Retried 500 dead letters\. Stopped before the other")
        self.check_retried_once(self.check_notice())


if __name__ == "__main__":
    unittest.main()
