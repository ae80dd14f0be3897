"""Partitions in a row, in network namespaces: writes continue while a majority is connected.

    python3 -m unittest tests.cluster.partitions.long_series

.ci/measure runs 50 partitions of 1 to 10 s, and judges the gaps.
"""

import random
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

from raftnet.client import Client
from tests.support.timelimits import at_most, only_measured
from tools.netem import Network, unavailable
from tools.processes import LocalCluster, wait_until

LIMIT_S = 60


@unittest.skipIf(unavailable(), f"no emulated network: {unavailable()}")
class TestSeries(unittest.TestCase):
    def setUp(self):
        self.network = self.enterContext(Network(4, "delay 1ms", seed=1))
        *self.hosts, self.outside = self.network.hosts
        self.enterContext(self.outside.inside())
        self.cluster = self.enterContext(LocalCluster(3, hosts=self.hosts, ask_inside=True))
        self.cluster.start(LIMIT_S)

    def cut_off(self, node, from_client=False):
        host = self.hosts[self.cluster.nodes.index(node)]
        for other in self.network.hosts if from_client else self.hosts:
            if other is not host:
                self.network.cut(host, other)

    def write(self, stop):
        times = []
        with self.outside.inside(), Client(self.cluster.addresses, LIMIT_S) as client:
            while not stop.wait(0.01):
                client.queue("q").enqueue(str(len(times)))
                times.append(time.monotonic())
            self.assertEqual(client.queue("q").size().messages, len(times))
        return times

    def test_a_healed_link_is_dialled_again_and_the_timeouts_stay_short(self):
        node = self.cluster.leader(LIMIT_S)
        self.cut_off(node)
        time.sleep(5)  # the length of the partition
        self.network.heal()
        wait_until(
            lambda: any(
                "the network was interrupted" in each.log_text() for each in self.cluster.nodes
            ),
            LIMIT_S,
            "a node dials again",
        )
        for status in self.cluster.wait_settled(LIMIT_S).values():
            self.assertLess(status.election_timeout_ms, 4_000)

    @only_measured
    def test_fifty_partitions(self):
        chosen, stop = random.Random(), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self.write, stop)
            try:
                for _ in range(50):
                    node = chosen.choice([self.cluster.leader(LIMIT_S)] * 3 + self.cluster.nodes)
                    self.network.heal()
                    time.sleep(chosen.choice((0, 0.1, 0.5, 1)))
                    self.cut_off(node, from_client=chosen.random() < 0.5)
                    time.sleep(chosen.uniform(1, 10))
            finally:
                stop.set()
        gaps = sorted(after - before for before, after in pairwise(writing.result()))
        at_most("the longest gap between two writes", gaps[-1], 2.0, "s")


if __name__ == "__main__":
    unittest.main()
