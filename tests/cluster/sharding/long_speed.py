"""The pauses of moves, and the cost and capacity of shards. `.ci/measure shards` runs this.

python3 -m unittest tests.cluster.sharding.long_speed
"""

import contextlib
import itertools
import json
import operator
import statistics
import subprocess
import sys
import time
import unittest

from raftnet import shards
from raftnet.client import Client, RefusedError
from raftnet.errors import ErrorCode
from raftnet.localcluster.shards import form_store
from raftnet.wire.slots import slot_of
from tests.cluster.sharding import costs
from tests.support import timelimits
from tests.support.load import LoadThread
from tests.support.stores import WAIT_S, StoreCase, clusters_of
from tools.benchmarks.loads import countruns
from tools.benchmarks.loads.countsteps import MeasuredCluster
from tools.processes import ROOT

VALUE = "v" * 100
MOVES = 3
_BATCH = 1_000


class Prober(LoadThread):
    """A client that writes one key again and again, and keeps its longest wait."""

    def __init__(self, cluster, key):
        super().__init__(f"prober of {key}")
        self._cluster, self._key = cluster, key
        self.longest_s = 0.0

    def work(self):
        with Client(self._cluster.endpoint, WAIT_S) as client:
            while not self._stop_event.wait(0.005):
                began = time.monotonic()
                client.kv_put(self._key, "x")
                self.longest_s = max(self.longest_s, time.monotonic() - began)


@contextlib.contextmanager
def probing(cluster, *keys):
    probers = [Prober(cluster, key) for key in keys]
    with contextlib.ExitStack() as stack:
        for prober in probers:
            prober.start()
            stack.callback(prober.end)
        yield probers
    assert not any(prober.error for prober in probers), [prober.error for prober in probers]


def put_all(client, keys):
    """Set keys that are on one shard."""
    for some in itertools.batched(keys, _BATCH):
        client.execute([{"put": key, "value": VALUE} for key in some])


class PauseTest(StoreCase):
    def setUp(self):
        self.clusters = self.enterContext(clusters_of(2, 3, arguments=()))
        super().setUp()
        shards.add(self.operator, self.clusters[1].addresses)
        self.put(2, "stays on 2")

    def measure(self, what, limit_s):
        pauses, waits = [], []
        for _ in range(MOVES):
            with probing(self.clusters[0], "q/probe", "stays on 1", "stays on 2") as probers:
                self.move("q")
            pauses.append(probers[0].longest_s)
            waits.append(max(prober.longest_s for prober in probers[1:]))
        timelimits.at_most(f"the pause of {what}", statistics.median(pauses), limit_s, "s")
        timelimits.at_most("  the longest wait of a name that stays", max(waits), limit_s, "s")

    def test_a_nearly_empty_queue(self):
        self.client.queue("q").enqueue(VALUE)
        self.measure("a nearly empty queue", 1)

    def test_messages(self):
        self.client.queue("q").enqueue_many([VALUE] * 100_000)
        self.measure("100,000 messages of 100 bytes", 2)
        self.assertEqual(self.client.queue("q").size().messages, 100_000)

    def test_keys(self):
        put_all(self.client, (f"q/{number}" for number in range(100_000)))
        self.measure("100,000 keys", 5)
        self.assertEqual(sum(1 for _ in self.client.kv_list("q/")), 100_001)


class StoreTest(unittest.TestCase):
    def test_rebalancing_a_million_keys_causes_no_election(self):
        stays = next(key for key in map(str, itertools.count()) if slot_of(key.encode()) == 0)
        with (
            clusters_of(3, 3, arguments=()) as clusters,
            Client(clusters[0].endpoint, WAIT_S) as client,
        ):
            put_all(client, (f"user:{number}" for number in range(1_000_000)))
            terms, began = self.terms(clusters), time.monotonic()
            with probing(clusters[0], stays) as (prober,):
                form_store(clusters)
            timelimits.at_most("rebalancing 1,000,000 keys", time.monotonic() - began, 300, "s")
            timelimits.at_most("  the longest wait of a name that stays", prober.longest_s, 10, "s")
            timelimits.at_most("  elections", self.terms(clusters) - terms, 0)
            self.assertEqual(sum(1 for _ in client.kv_list("user:")), 1_000_000)

    def terms(self, clusters):
        return sum(
            max(status.term for status in cluster.statuses().values()) for cluster in clusters
        )

    def test_memory_adds_up(self):
        one, three = map(self.keys_until_full, (1, 3))
        timelimits.at_least(
            f"three shards of 200M accept {three:,} keys, and one {one:,}",
            three / one,
            2.5,
            "times",
        )

    def keys_until_full(self, count):
        """Return how many keys of 1,000 bytes a store takes until any shard refuses one."""
        with (
            clusters_of(count, arguments=("--memory", "200M")) as clusters,
            Client(clusters[0].endpoint, WAIT_S) as client,
        ):
            if count > 1:
                form_store(clusters)
            for root in itertools.count():
                try:
                    client.execute(
                        [{"put": f"user:{root}/{each}", "value": VALUE * 10} for each in range(50)]
                    )
                except RefusedError as error:
                    self.assertEqual(error.code, ErrorCode.FULL)
                    return 50 * root

    def test_cpu_per_operation(self):
        found = json.loads(
            subprocess.check_output(
                [sys.executable, f"{ROOT}/tools/bench.py", "--local=3", "--shards=3", "--runs=5"]
            )
        )
        timelimits.at_most(
            f"a leader's CPU time per enqueue, {found['leader_cpu_us_per_op']} us, "
            f"beside {found['single_leader_cpu_us_per_op']} us",
            max(found["cpu_ratios"]),
            1.2,
            "times",
        )

    def test_cpu_of_a_client(self):
        for title, (plain, sharded) in costs.compare(costs.cpu_s, 10, 200).items():
            ratio = statistics.median(map(operator.truediv, sharded, plain))
            timelimits.at_most(f"a sharded client's CPU time: {title}", ratio, 1.15, "times")

    def test_bytecodes_of_an_enqueue(self):
        with MeasuredCluster(ROOT, "bytecodes") as cluster, clusters_of(1) as (other,):
            cluster.begin()
            before = self.bytecodes(cluster)
            cluster.free()
            with Client(cluster.endpoint, WAIT_S) as client:
                shards.add(client, other.addresses)
                shards.move(client, [b"another name"], 2)
            for title, count in self.bytecodes(cluster).items():
                timelimits.at_most(
                    f"the leader's bytecodes, sharded: {title}", count / before[title], 1.1, "times"
                )

    def bytecodes(self, cluster):
        return {
            series.title: max(node["count"] for node in countruns._run_series(cluster, series)[0])
            for series in countruns.SERIES
            if series.work == "enq"
        }


if __name__ == "__main__":
    unittest.main()
