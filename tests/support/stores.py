"""Real clusters as the shards of one store."""

import contextlib
import unittest

from raftnet import shards
from raftnet.client import Client
from raftnet.localcluster.shards import form_store
from tests.support import launch
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import LocalCluster

WAIT_S = 120.0  # only a guard against hanging


@contextlib.contextmanager
def clusters_of(count, nodes=1, arguments=STEADY_LEADER, **options):
    """Start separate clusters."""
    with contextlib.ExitStack() as stack:
        clusters = [
            stack.enter_context(
                LocalCluster(nodes, arguments=arguments, status_s=WAIT_S, **options)
            )
            for _ in range(count)
        ]
        for node in (node for cluster in clusters for node in cluster.nodes):
            node.start()
        yield [cluster.start(WAIT_S) for cluster in clusters]


@contextlib.contextmanager
def store_of(count, nodes=1, **options):
    """Start clusters, and deal the slots evenly."""
    with clusters_of(count, nodes, **options) as clusters:
        form_store(clusters)
        yield clusters


class StoreCase(unittest.TestCase):
    """A subclass sets `clusters`. `client` was given shard 1, and `operator` makes the moves."""

    def setUp(self):
        self.client, self.operator = self.new_client(), self.new_client()

    def new_client(self, number=1, timeout_s=WAIT_S):
        return self.enterContext(Client(self.clusters[number - 1].endpoint, timeout_s))

    def where(self, name):
        return shards.where(self.operator, [name.encode()])[0]

    def put(self, number, *names):
        self.assertEqual(shards.move(self.operator, [name.encode() for name in names], number), [])

    def move(self, *names):
        """Move names to the next shard."""
        self.put(self.where(names[0]) % len(self.clusters) + 1, *names)

    def succeeds(self, *words, shard=1, **options):
        done = launch.mqclient(self.clusters[shard - 1].addresses, *words, **options)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def fails(self, status, text, *words, shard=1, **options):
        """Check that a command fails with one line that has this text, and return that line."""
        done = launch.mqclient(self.clusters[shard - 1].addresses, *words, **options)
        self.assertEqual((done.returncode, done.stderr.count("\n")), (status, 1), done.stderr)
        self.assertRegex(done.stderr, text)
        return done.stderr
