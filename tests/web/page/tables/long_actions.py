"""Each action of the dashboard, and its effect in the cluster.

`python3 -m unittest tests.web.page.tables.long_actions`; add `-k ROW` for one row.
"""

from raftnet.client.admin import shards
from raftnet.localcluster.shards import form_store
from tests.sharding.stores import clusters_of
from tests.web.page.browser import Browser
from tests.web.page.tables.cases import TableCase
from tests.web.page.tables.rows import Action, rows_of, with_tests
from tests.web.page.whole import Whole

ROWS = rows_of(Action)
OF_DATA = [row for row in ROWS if row.role == "write"]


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


@with_tests(ROWS, "disabled")
class ReadOnlyTest(_OneTab):
    @classmethod
    def setUpClass(cls):
        cls.start(cls.enterClassContext(Whole(3, "--read-only")))
