"""The table of shards, and each shard's dashboard, in a real browser.

`python3 -m unittest tests.web.dashboard.long_browser_shards`
"""

import unittest

from raftnet import shards
from raftnet.localcluster.shards import form_store
from tests.support.stores import clusters_of
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole

ROWS = "[...document.querySelectorAll('.shards tbody tr')].map(row => row.cells[1].innerText)"
SECOND_ROW = (  # its cells Leader, Slots and Moving
    "[...document.querySelectorAll('.shards tbody tr:nth-child(2) td')]"
    ".slice(0, 3).map(cell => cell.innerText).join()"
)


@unittest.skipIf(PROGRAM is None, MISSING)
class ShardsTest(unittest.TestCase):
    def test_each_shard_shows_its_own_nodes_and_queues(self):
        whole, (other,) = self.enterContext(Whole(1)), self.enterContext(clusters_of(1))
        page = self.enterContext(Browser()).open(whole.url)
        page.sees("All is well.")
        self.assertEqual(page.run(ROWS), [])
        form_store([whole.cluster, other])
        for number, name in ((1, "on the first"), (2, "on the second")):
            shards.move(whole.client, [name.encode()], number)
            whole.client.queue(name).enqueue("job")
            whole.client.queue(name).schedule(f"leap {number}", "timed", cron="0 0 29 2 *")
        page.wait(f"{ROWS}.length === 2")
        for number, shown, hidden in ((2, "second", "first"), (1, "first", "second")):
            page.click(f'.shards a[href^="?shard={number}"]')
            page.sees(f"raftnet shard {number}")
            page.sees(f"Messages in shard {number} only")
            page.wait("document.querySelector('.total-ready dd').innerText === '1'")
            page.sees(f"on the {shown}")
            self.assertNotIn(f"on the {hidden}", page.run("document.body.innerText"))
        self.assertEqual(page.errors, [])
        page.click("text=Schedules")
        page.sees("2 schedules")
        page.click('.schedules a[href^="?shard=2#"]')
        page.sees("raftnet shard 2")
        page.click("text=Schedules")
        page.sees("2 schedules")
        other.nodes[0].kill()
        page.sees("Shard 2 is unavailable")
        self.assertNotIn("leap 2", page.text)
        page.click("text=Enqueue now")
        page.click("text=Enqueue")
        page.sees("Enqueued message")
        self.assertEqual(
            [each.text for each in whole.client.queue("on the first").peek(9)], ["job", "timed"]
        )
        page.go(f"{whole.url}?shard=1#/")
        page.sees("Shard 2 needs attention.")
        page.wait(rf"/^none responds,\d+,–$/.test({SECOND_ROW})")


if __name__ == "__main__":
    unittest.main()
