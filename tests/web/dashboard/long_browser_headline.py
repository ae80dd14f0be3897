"""The headline's colours and links in a real browser.

`python3 -m unittest tests.web.dashboard.long_browser_headline`
"""

import unittest

from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole

HEADLINE = "document.querySelector('.sentence h1')?.innerText"
GREEN, AMBER, RED = "rgb(18, 112, 60)", "rgb(138, 90, 0)", "rgb(179, 38, 30)"
# Keeps each state of the headline and the tiles in the set `drawn`.
RECORD = """{
  window.drawn = new Set();
  const text = () => [...document.querySelectorAll("h1, .tile")].map(each => each.innerText);
  const changes = {subtree: true, childList: true, characterData: true};
  new MutationObserver(() => drawn.add(text().join("\\n"))).observe(document.body, changes);
}"""
# The text of a member's tile, if only the leader has reported on it.
UNANSWERED_TILE = """(async () => {
  const load = name => import(new URL(name, document.querySelector("script[src]").src));
  const [{draw}, {nodeTiles}] = await Promise.all([load("dom.js"), load("nodes.js")]);
  const unknown = {term: null, lag: null, memory: null, disk_free: null};
  const node = {address: "a:1", member: true, error: "no reply", rtt_ms: 9, ...unknown};
  const parent = document.createElement("div");
  draw(parent, nodeTiles({term: 3, nodes: [node]}));
  return parent.textContent;
})()"""
NAME = "<img src=x>/é"


@unittest.skipIf(PROGRAM is None, MISSING)
class HeadlineTest(unittest.TestCase):
    def setUp(self):
        self.whole = self.enterContext(Whole(3))
        self.page = self.enterContext(Browser()).open(self.whole.url)

    def colour(self, selector):
        return self.page.run(f"getComputedStyle(document.querySelector('{selector}')).color")

    def test_from_green_through_amber_to_red(self):
        page, client, cluster = self.page, self.whole.client, self.whole.cluster
        page.wait(f"{HEADLINE} === 'All is well.'")
        self.assertEqual(self.colour("h1"), GREEN)

        client.queue(NAME).enqueue("job")
        client.queue(NAME).lease(60)[0].reject(reason="<b>KeyError</b>")
        page.wait(f"{HEADLINE} === 'Queue \"{NAME}\" has new dead letters.'")
        page.sees('("<b>KeyError</b>")')
        page.sees("The cluster itself is healthy.")
        self.assertEqual(self.colour("h1 a"), AMBER)
        self.assertEqual(
            page.run("document.querySelector('h1 a').hash"),
            "#/queues/%3Cimg%20src%3Dx%3E%2F%C3%A9/dead",
        )
        client.queue(f"{NAME}.dead").redrive()
        page.wait(f"{HEADLINE} === 'All is well.'")
        self.assertEqual(page.errors, [])

        self.assertEqual(
            page.run(UNANSWERED_TILE), "a:1 unreachable from the web processlag–memory–free disk–"
        )
        first = cluster.leader()
        second = next(node for node in cluster.nodes if node is not first)
        page.run(RECORD)
        first.kill()
        page.wait(f"{HEADLINE} === '{first.address} is unreachable. The cluster is still serving.'")
        self.assertEqual([self.colour("h1"), self.colour(".tile.dead .role")], [AMBER, AMBER])
        self.assertEqual(page.run("document.title"), "(1) raftnet")
        second.kill()
        page.wait(f"{HEADLINE}.startsWith('No quorum')")
        self.assertEqual([self.colour("h1"), self.colour(".tile.dead .role")], [RED, RED])
        for text in page.run("[...drawn]"):
            self.assertNotRegex(text, "null|undefined")
            self.assertNotRegex(text, "(?s)All is well.*(unreachable|down)")


if __name__ == "__main__":
    unittest.main()
