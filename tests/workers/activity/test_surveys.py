"""SURVEY frames at a real node."""

import unittest

from raftnet.client import Client, RefusedError
from raftnet.client.internal.running import perform
from raftnet.wire.surveys import Subject, Survey
from raftnet.workers.activity.figures import surveys
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, clusters_of


class SurveysTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        (cls.cluster,) = cls.enterClassContext(clusters_of(1, secret=secret_file()))
        cls.root = cls.enterClassContext(Client(cls.cluster.endpoint, WAIT_S))
        cls.own = cls.enterClassContext(Client(cls.root.create_token("own", "read", "own"), WAIT_S))

    def ask(self, client, *survey):
        return perform(client, lambda _: surveys._ask(self.cluster.addresses[0], Survey(*survey)))

    def test_a_token_sees_only_its_prefix(self):
        for name in "own", "other":
            self.root.kv_put(f"{name}/raftnet.pools/0123abcd", "", "1h")
            self.root.queue(name).enqueue("x")
            self.root.queue(name).lease(3600, consumer=name)
        self.assertEqual(len(self.ask(self.root, Subject.POOLS).rows("pools")), 2)
        told = self.ask(self.own, Subject.POOLS)
        self.assertEqual(
            [name for table in told.tables for name, _ in table.rows],
            [b"full", b"own/raftnet.pools/0123abcd", b"own"],
        )
        for subject in Subject:
            self.assertRaisesRegex(RefusedError, "may not", self.ask, self.own, subject, b"other")
        self.assertRaisesRegex(RefusedError, "unknown subject", self.ask, self.own, 9)

    def test_counts_are_exact_among_very_many_groups(self):
        queue = self.root.queue("many")
        for part in range(24):
            queue.enqueue_batch(["x"] * 3, group="large", delay_s=3600 * (part % 2))
            self.root.execute(
                [
                    {"enqueue": "many", "messages": ["x"], "group": f"{part}.{number}"}
                    for number in range(1000)
                ]
            )
        queue.lease(3600)
        rows = self.ask(self.root, Subject.GROUPS, b"many").rows("groups")
        self.assertEqual([row["messages"] for row in rows.values()], [72] + [1] * 49)
