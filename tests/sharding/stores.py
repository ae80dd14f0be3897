"""Real clusters as the shards of one store."""

import contextlib
import os
import subprocess
import sys
import unittest

from raftnet.client import Client
from raftnet.client.admin import shards
from raftnet.localcluster.shards import form_store
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import ROOT, LocalCluster, own_environment

WAIT_S = 120.0          # only a guard against hanging


@contextlib.contextmanager
def clusters_of(count, nodes=1, arguments=STEADY_LEADER, **options):
    """Start separate clusters."""
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(LocalCluster(nodes, arguments=arguments, status_s=WAIT_S,
                                                     **options)) for _ in range(count)]
        for node in (node for cluster in clusters for node in cluster.nodes):
            node.start()
        yield [cluster.start(WAIT_S) for cluster in clusters]


@contextlib.contextmanager
def store_of(count, nodes=1, **options):
    """Start clusters, and deal the slots evenly."""
    with clusters_of(count, nodes, **options) as clusters:
        form_store(clusters)
        yield clusters


def command(cluster, *words, program=ROOT):
    """Return the command line of mqclient for a cluster."""
    return [sys.executable, os.path.join(program, "mqclient.py"), "-s",
            ",".join(cluster.addresses), *map(str, words)]


def mqclient(cluster, *words, given="", program=ROOT):
    """Return the exit status, stdout and stderr."""
    done = subprocess.run(command(cluster, *words, program=program), input=given, text=True,
                          capture_output=True, timeout=WAIT_S, env=own_environment(), check=False)
    return done.returncode, done.stdout, done.stderr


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
        status, out, err = mqclient(self.clusters[shard - 1], *words, **options)
        self.assertEqual(status, 0, out + err)
        return out

    def fails(self, status, text, *words, shard=1, **options):
        """Check that a command fails with one line that has this text, and return that line."""
        found, _, err = mqclient(self.clusters[shard - 1], *words, **options)
        self.assertEqual((found, err.count("\n")), (status, 1), err)
        self.assertRegex(err, text)
        return err
