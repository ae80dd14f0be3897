"""Each action of the dashboard, and its effect in the cluster.

`python3 -m unittest tests.web.dashboard.tables.long_actions`; add `-k ROW` for one row.
"""

from raftnet import shards
from raftnet.localcluster.shards import form_store
from tests.support.steadyleader import STEADY_LEADER
from tests.support.stores import clusters_of
from tests.web.dashboard.browser import Browser
from tests.web.dashboard.tables.cases import TableCase
from tests.web.dashboard.tables.node_actions import followers
from tests.web.dashboard.tables.rows import Action, rows_of, with_tests
from tests.web.dashboard.whole import Whole
from tests.web.secured import Secured

ROWS = rows_of(Action)
OF_DATA = [row for row in ROWS if row.role == "write"]
OF_NODES = [row for row in ROWS if row.role == "admin"]
ONE_OF_EACH = {row.name: row for row in ROWS if not row.is_variant}.values()
# Answers the next write as the web process does after it has waited in vain.
_TIME_OUT_WRITE = """{
    const original = fetch;
    window.fetch = async (url, options) => {
        if (!options?.method) return original(url, options);
        window.fetch = original;
        return Response.json({detail: "an Idempotency-Key makes retries safe"}, {status: 504});
    };
}"""


class _OneTab(TableCase):
    @classmethod
    def start(cls, whole, query=""):
        cls.cluster, cls.client = whole.cluster, whole.client
        cls.page = cls.enterClassContext(Browser()).open(whole.url + query)
        cls.page.sees("live, ")


@with_tests(OF_DATA, "effect", "interference")
class DataTest(_OneTab):
    @classmethod
    def setUpClass(cls):
        cls.start(cls.enterClassContext(Whole(1)))


@with_tests([row for row in OF_DATA if row.is_for_shards], "effect")
class ShardsTest(_OneTab):
    """The web process was started for shard 1, and the rows' queues and keys are on shard 2."""

    @classmethod
    def setUpClass(cls):
        whole = cls.enterClassContext(Whole(1))
        (second,) = cls.enterClassContext(clusters_of(1))
        form_store([whole.cluster, second])
        cls.start(whole, "?shard=2")
        cls.cluster = second

    def place(self, name):
        shards.move(self.client, [name.encode()], 2)


@with_tests(OF_NODES, "effect", "interference")
class NodesTest(_OneTab):
    @classmethod
    def setUpClass(cls):
        cls.start(cls.enterClassContext(Whole(3, node_arguments=STEADY_LEADER)))

    def test_without_a_quorum(self):
        page = self.page
        first, second = (self.cluster.node(each) for each in followers(self.client))
        page.run("location.hash = '#/cluster'")
        first.kill()
        self.addCleanup(first.start)
        page.wait_disabled(f"[aria-label='Remove: {second.address}']")
        page.wait_enabled(f"[aria-label='Remove: {first.address}']")
        page.run("location.hash = '#/queues/jobs'")
        page.type("textarea[name=message]", "kept")
        second.kill()
        page.click("text=Enqueue")
        page.sees("Enqueue: waiting for the cluster")
        second.start()
        page.sees("Enqueued message")
        self.assertNotIn("waiting for the cluster", page.text)
        self.assertEqual([each.text for each in self.client.queue("jobs").peek(9)], ["kept"])

    def test_unknown_outcome(self):
        page = self.page
        page.run("location.hash = '#/queues/jobs'")
        page.type("textarea[name=message]", "kept")
        page.run(_TIME_OUT_WRITE)
        page.click("text=Enqueue")
        page.sees("Enqueue: no response from the cluster. The action may have succeeded")
        self.assertNotIn("Idempotency-Key", page.text)
        self.assertEqual(page.run("document.querySelector('textarea').value"), "kept")


@with_tests(ROWS, "disabled")
class ReadOnlyTest(_OneTab):
    @classmethod
    def setUpClass(cls):
        cls.start(cls.enterClassContext(Whole(2, "--read-only", node_arguments=STEADY_LEADER)))


@with_tests(ONE_OF_EACH, "disabled")
class ReadTokenTest(TableCase):
    @classmethod
    def setUpClass(cls):
        cls.web = cls.enterClassContext(Secured(2))
        cls.cluster, cls.client = cls.web.cluster, cls.web.root
        cls.browser = cls.enterClassContext(Browser(cls.web.trusting_flag()))
        cls.page = cls.browser.open()
        cls.page.log_in(cls.web.url, cls.web.token("reader", "read"))
        cls.page.sees("reader (read)")

    def test_only_an_admin_changes_nodes(self):
        for role, is_disabled in ("write", True), ("admin", False):
            page = self.browser.open(own_logins=True, window=True)
            self.addCleanup(page.close)
            page.log_in(f"{self.web.url}/#/cluster", self.web.token(role, role))
            wait = page.wait_disabled if is_disabled else page.wait_enabled
            for label in "Make leader", "Take snapshot", "Remove":
                wait(f"text={label}")
            self.assertEqual("The actions here need the admin role." in page.text, is_disabled)
