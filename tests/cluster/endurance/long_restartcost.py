"""The CPU time and memory of a restart with 500,000 keys, beside release 9d3394ca (0.3.0).

    RAFTNET_MEASURE=/dev/stdout python3 -m unittest tests.cluster.endurance.long_restartcost

Each version runs one node, which has all keys in a snapshot. The nodes restart in turns, and are
measured when they have served their first read.
"""

import statistics
import tempfile
import unittest
from typing import NamedTuple

from raftnet.client import Client
from tests.support import releases, timelimits
from tools.benchmarks.loads.benchcheckouts import cluster_of
from tools.benchmarks.loads.benchusage import MIB, cpu_s, memory_bytes
from tools.processes import ROOT

RELEASE = next(each for each in releases.RELEASES if each.commit.startswith("9d3394c"))
KEYS, BATCH, ROUNDS = 500_000, 500, 9
VALUE = "v" * 100
WAIT_S = 120.0  # only a guard against hanging


class Cost(NamedTuple):
    cpu_s: float
    memory_mib: float
    peak_memory_mib: float


RATIOS_MAX = Cost(0.8, 1.0, 1.0)


def fill(cluster):
    with Client(cluster.addresses, WAIT_S) as client:
        for first in range(0, KEYS, BATCH):
            client.execute(
                [{"put": f"key/{number}", "value": VALUE} for number in range(first, first + BATCH)]
            )
        client.snapshot()


def restart(cluster):
    cluster.stop(WAIT_S)
    (node,) = cluster.start(WAIT_S).nodes
    with Client(cluster.addresses, WAIT_S) as client:
        assert client.kv[f"key/{KEYS - 1}"] == VALUE
    return Cost(
        cpu_s(node.pid), memory_bytes(node.pid) / MIB, memory_bytes(node.pid, peak=True) / MIB
    )


@timelimits.only_measured
class RestartTest(unittest.TestCase):
    def test_many_keys(self):
        release = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(RELEASE, release)
        costs = {self.enterContext(cluster_of(root, 1)): [] for root in (ROOT, release)}
        for cluster in costs:
            fill(cluster.start(WAIT_S))
        for number in range(ROUNDS):
            for cluster in list(costs)[:: 1 if number % 2 else -1]:
                costs[cluster].append(restart(cluster))
        for name, limit in RATIOS_MAX._asdict().items():
            ours, theirs = ([getattr(cost, name) for cost in each] for each in costs.values())
            ratio = statistics.median(new / old for new, old in zip(ours, theirs, strict=True))
            figures = f"{statistics.median(ours):.2f}, relative to {statistics.median(theirs):.2f}"
            timelimits.at_most(f"restart with {KEYS:,} keys: {name} of {figures}", ratio, limit)
