"""Connections between real nodes: slow links, damaged frames, IPv6, host names."""

import re
import socket
import unittest

from raftnet.client import Client
from tests.support import forks, timelimits
from tests.support.proxies import ProxiedCluster
from tests.support.steadyleader import STEADY_LEADER
from tests.thorough import only_thorough
from tools.processes import LocalCluster, free_ports, wait_until

setUpModule = forks.instead_of_starts

LIMIT_S = 20.0
PRE_VOTE = "whether this node could win an election"


class ProxiedCase(unittest.TestCase):
    """Three nodes, and a proxy before each."""

    arguments = ()

    def setUp(self):
        self.cluster = ProxiedCluster(*self.arguments)
        self.addCleanup(self.cluster.close)
        self.cluster.start()
        self.leader = self.cluster.leader()
        self.cluster.wait_settled()
        self.follower = next(node for node in self.cluster.nodes if node is not self.leader)
        self.term = self.leader.wait_ready().term
        self.asked = self.pre_votes()

    def pre_votes(self):
        """How often each node has asked for one: the first election may have had two candidates."""
        return [node.log_text().count(PRE_VOTE) for node in self.cluster.nodes]

    def settle_and_report_elections(self, cause: str):
        term = max(status.term for status in self.cluster.wait_settled().values())
        timelimits.at_most(f"elections {cause}", term - self.term, 0)
        timelimits.at_most(f"pre-votes {cause}", sum(self.pre_votes()) - sum(self.asked), 0)


class TestSlowLink(ProxiedCase):
    """A follower behind a link that needs seconds for one append."""

    @only_thorough
    def test_large_appends_through_a_slow_link(self):
        proxy = self.cluster.proxy(self.follower)
        opened = proxy.opened
        proxy.rate = 900_000
        count = 2
        with Client(self.cluster.addresses, timeout_s=LIMIT_S) as client:
            queue = client.queue("large")
            for _ in range(count):
                queue.enqueue(bytes(1_000_000))     # 1.1 s each; a timeout is 0.5 to 1 s
            last = self.leader.wait_ready().last_index
        timelimits.at_least("entries that the follower on a slow link is behind",
                            last - self.follower.wait_ready().last_index, 1)
        wait_until(lambda: self.follower.wait_ready().last_index >= last, LIMIT_S,
                   "the follower has both")
        proxy.rate = 0          # for what was sent twice meanwhile
        self.settle_and_report_elections("caused by a slow link")
        # The status questions of this test are connections too: the leader's is not new.
        timelimits.at_most("connections ended by a slow link", self.leader.log_text().count(
            f"disconnected from {self.follower.address}"), 0)
        self.assertGreaterEqual(proxy.opened, opened)


class TestDamage(ProxiedCase):
    """One flipped bit costs one connection."""

    arguments = STEADY_LEADER

    def test_a_flipped_bit(self):
        proxy = self.cluster.proxy(self.follower)
        for number, bit in enumerate((0, 32 + 5, 64, 75, 8 * 20 + 3), 1):
            proxy.damaged.clear()
            proxy.damage = bit
            self.assertTrue(proxy.damaged.wait(LIMIT_S))
            text = f"damaged frame number {number} since the start"
            log = wait_until(lambda text=text: text in self.follower.log_text()
                             and self.follower.log_text(), LIMIT_S, text)
            self.assertNotIn("is down", log)
            wait_until(lambda number=number: len(re.findall(
                re.escape(f"connected to {self.follower.address}"),
                self.leader.log_text())) == 1 + number, LIMIT_S, "connected again")
        self.assertEqual(self.leader.log_text().count(
            f"disconnected from {self.follower.address}"), 5)
        self.settle_and_report_elections("caused by damaged frames")


def has_ipv6() -> bool:
    """Whether this machine has a loopback address of IPv6."""
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return True
    except OSError:
        return False


class TestAddresses(unittest.TestCase):
    """A whole cluster at other addresses than 127.0.0.1; one for each test, which begin together,
    because each election takes its time."""

    @classmethod
    def setUpClass(cls):
        ports = iter(free_ports(6))
        cls.clusters = {host: cls.begin([f"{host}:{next(ports)}" for _ in range(3)])
                        for host in ("localhost", *(["[::1]"] if has_ipv6() else []))}

    @classmethod
    def begin(cls, addresses: list[str]) -> LocalCluster:
        cluster = LocalCluster(founders=False)
        cls.addClassCleanup(cluster.close)
        cluster.addresses = addresses
        for address in addresses:
            cluster.add(address, [address, "--cluster", ",".join(addresses)]).start()
        return cluster

    def assert_works(self, host: str):
        cluster = self.clusters[host].start()
        with Client(cluster.addresses, timeout_s=LIMIT_S) as client:
            queue = client.queue("works")
            message_id = queue.enqueue(b"hello")
            cluster.leader().kill()
            self.assertEqual(queue.dequeue().id, message_id)
        cluster.start()
        self.assertEqual(set(cluster.wait_settled()), set(cluster.addresses))
        wait_until(lambda: {node.wait_ready().leader for node in cluster.nodes}
                   == {cluster.leader().address}, LIMIT_S, "all nodes name the same leader")

    @unittest.skipUnless(has_ipv6(), "this machine has no IPv6 loopback")
    def test_ipv6(self):
        self.assert_works("[::1]")

    def test_host_names(self):
        self.assert_works("localhost")


if __name__ == "__main__":
    unittest.main()
