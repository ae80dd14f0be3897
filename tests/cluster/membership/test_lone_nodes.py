"""Clients of real nodes that were started without --cluster, each a cluster of its own."""

import unittest
import urllib.error
import urllib.request

from raftnet import Client, RefusedError
from raftnet.client.blocking.connection import Connection
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.report.clusterview import ClusterView
from raftnet.report.why import look_around
from raftnet.wire.greeting import Sharding
from tests.client import test_dialling
from tests.support.launch import WAIT_S, Web, mqclient
from tests.support.secretfiles import secret_file
from tools.processes import LocalCluster

REFUSAL = "the servers belong to different clusters"


class LoneNodesTest(unittest.TestCase):
    name = test_dialling.DiallingCase.name

    def start(self, count, secret=None):
        cluster = self.enterContext(LocalCluster(count, founders=False, secret=secret))
        for address in cluster.addresses:
            cluster.add(address, [address]).start()
        for node in cluster.nodes:
            node.wait_ready()
            with Client(node.endpoint) as client:
                client.queue().size()
        return cluster

    def kind_of(self, node):
        connection = Connection(node.endpoint, clock() + WAIT_S)
        connection.close()
        return connection.sharding

    def test_they_are_refused_until_they_are_joined(self):
        cluster = self.start(3)
        servers = first, second, third = cluster.addresses
        self.assertEqual(list(map(self.kind_of, cluster.nodes)), [Sharding.UNUSED] * 3)
        for words in (["enqueue", "a"], ["work", "--burst", "builtins:print"]):
            done = mqclient(servers, *words)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertIn(f"{REFUSAL}: {first} (cluster ", done.stderr)
        with Web(cluster).start() as web:
            request = urllib.request.Request(f"http://{web.address}/queues/a", b"a")
            with self.assertRaises(urllib.error.HTTPError) as caught:
                urllib.request.urlopen(request, timeout=WAIT_S)
            with caught.exception as answer:
                self.assertEqual(answer.code, 502)
                self.assertIn(REFUSAL.encode(), answer.read())

        self.assertEqual(mqclient(servers, "add", second).returncode, 0)
        self.assertEqual(self.kind_of(cluster.nodes[0]), Sharding.NO)
        self.assertEqual(mqclient([third, second], "enqueue", "a").stdout, "1\n")
        self.assertEqual(mqclient([third, first], "add", third).returncode, 0)
        self.assertEqual(mqclient([third], "dequeue").stdout, "a\n")

    def test_why_sees_them_behind_a_host_name_and_members_set_joins_them(self):
        cluster = self.start(2)
        servers = cluster.addresses
        name = self.name(*cluster.nodes)
        look = look_around(Endpoint((name,)), WAIT_S)
        self.assertRegex(ClusterView(look).split_text, f"2 different.*{name}.*{servers[1]}")

        done = mqclient(servers, "members", "--set", ",".join(servers))
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_token_and_the_secret_file_pass_over_an_empty_node(self):
        cluster = self.start(2, secret_file())
        empty, used = cluster.nodes
        with Client(used.endpoint) as owner:
            url = owner.create_token("shop", prefix="shop/")
        self.assertEqual(self.kind_of(used), Sharding.LONE)
        with Client(url.replace("@", f"@{empty.address},")) as client:
            client.queue("shop/mail").enqueue("a")
        with Client(cluster.endpoint) as owner:
            self.assertEqual(owner.queue("shop/mail").size().messages, 1)
        with (
            Client(url.replace(used.address, empty.address)) as client,
            self.assertRaisesRegex(RefusedError, "unknown to this cluster.*check the address"),
        ):
            client.queue("shop/mail").size()

    def test_an_empty_node_is_passed_over_after_its_restart(self):
        cluster = self.start(2)
        first, second = cluster.nodes
        with Client(second.address) as client:
            client.queue().enqueue("a")
        first.kill()
        first.start().wait_ready()
        self.assertEqual(mqclient(cluster.addresses, "dequeue").stdout, "a\n")
