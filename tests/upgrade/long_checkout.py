"""Nodes and a web process of the newest release keep working after their checkout is replaced by
this one, and are then restarted one by one. They import modules and start child processes by name,
so this test fails if one of those has moved. long_pools.py does the same for a worker pool.

0.2.0 is tested too, because it has an older state version: its shard must not get a move from a
shard that is already upgraded."""

import tempfile
import unittest

from raftnet.client import Client
from raftnet.client.admin import shards
from raftnet.errors import RefusedError
from raftnet.security.credentials import read_url
from raftnet.wire.operations import STATE_VERSION
from tests.security.usercase import ask_web
from tests.sharding.stores import WAIT_S, clusters_of
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.upgrade import programs
from tests.web.sqs.signing import Peer
from tools.processes import wait_until

PAGES = (
    "/",
    "/status",
    "/metrics",
    "/openapi.json",
    "/queues",
    "/shards",
    "/schedules",
    "/page/events",
)


@programs.for_each([programs.VERSION_0_2_0, programs.RELEASES[-1]])
class ReplacedCheckoutTest(unittest.TestCase):
    """Two secured shards of two nodes."""

    def setUp(self):
        self.root = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(self.release, self.root)
        self.enterContext(forks.none())
        self.enterContext(programs.nodes_of(self.root))
        self.clusters = self.enterContext(clusters_of(2, 2, (), secret=secret_file()))
        self.nodes = [node for cluster in self.clusters for node in cluster.nodes]
        self.client = self.enterContext(Client(self.clusters[0].endpoint, WAIT_S))
        shards.add(self.client, self.clusters[1].addresses)
        self.web = self.enterContext(launch.Web(self.clusters[0], root=self.root)).start()
        self.token = read_url(self.client.create_token("operator", "admin"))[1].token

    def test_they_keep_working(self):
        queue = self.client.queue("orders")
        queue.enqueue("0")
        shards.move(self.client, [b"orders"], 2)  # so it is there when shard 1 has been upgraded
        programs.put_todays(self.root)

        for number, node in enumerate([None, *self.nodes], 1):
            if node is not None:
                self.assertNotIn("Traceback", node.log_text())
                self.assertEqual(node.interrupt(WAIT_S), 0)
                node.start().wait_ready(WAIT_S)
            self.take_snapshots()
            self.move(number)
            self.assertEqual(self.ask("/queues/orders", str(number).encode()), 201)
            if node is None:
                self.assertIn("started the mover", "".join(each.log_text() for each in self.nodes))
                self.use_the_web_process()
        self.assertEqual([each.text for each in queue.dequeue_many(9)], list("012345"))
        self.assertNotIn("Traceback", self.web.log_text())

    def move(self, number):
        """Move the queue to the other shard, unless only its own shard is upgraded."""
        upgraded = self.clusters[: (number - 1) // 2]
        for cluster in upgraded:
            wait_until(
                lambda each=cluster: each.leader(WAIT_S).status().state_version == STATE_VERSION,
                WAIT_S,
                "the shard raises its state version",
            )
        (owner,) = shards.where(self.client, [b"orders"])
        if owner == 1 == len(upgraded) and self.release.state_version < STATE_VERSION:
            self.assertRaisesRegex(
                RefusedError, "finish the upgrade", shards.move, self.client, [b"orders"], 2
            )
        else:
            self.assertEqual(shards.move(self.client, [b"orders"], 3 - owner), [])
            self.assertEqual(shards.where(self.client, [b"orders"]), [3 - owner])

    def take_snapshots(self):
        """A node exits if its snapshot process arrives at another state than its own."""
        for cluster in self.clusters:
            with Client(cluster.endpoint, WAIT_S) as client:
                client.queues_page()  # waits for a leader
                for address, status in cluster.wait_settled(WAIT_S).items():
                    self.assertGreaterEqual(client.snapshot(address).index, status.applied_index)

    def ask(self, path, body=None):
        return ask_web(self.web.address, path, self.token, body)[0]

    def use_the_web_process(self):
        self.assertEqual({path: self.ask(path) for path in PAGES}, dict.fromkeys(PAGES, 200))
        peer = Peer(self.web.address, self.token)
        self.addCleanup(peer.http.close)
        # The first schedule imports the rules of cron.
        self.assertLess(
            peer.plain(
                "PUT",
                "/queues/reports/schedules/daily?cron=@daily",
                "x",
                Authorization=f"Bearer {self.token}",
            ).status,
            300,
        )
        peer.ok("CreateQueue", QueueName="sqs")
        peer.ok("SendMessage", "sqs", MessageBody="hello")
        self.assertEqual(peer.ok("ReceiveMessage", "sqs")["Messages"][0]["Body"], "hello")


if __name__ == "__main__":
    unittest.main()
