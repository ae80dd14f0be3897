"""The memory, disk space and times of 1,000,000 waiting messages of 1 KiB.

    .ci/measure backlog

The limits for single messages in a paged queue are in
tests/cluster/endurance/long_singlemessages.py.
"""

import unittest

from tests.support import timelimits
from tests.tools.long_workers_bench import COMMIT, bench_against_release

PEAKS_MIB = {"plain": (250, 150), "ttl": (500, 400)}  # of a node, and of its snapshot process
RATIOS = {"restart_s": 1.0, "drain_s": 1.6}
DRAINED_MIB = 200
DRAINED_RESTART_S = 1


class BacklogTest(unittest.TestCase):
    def test_with_and_without_a_time_to_live(self):
        lines = bench_against_release(self, "--work", "backlog")
        for kind, (node_mib, snapshot_mib) in PEAKS_MIB.items():
            line = lines[kind]
            self.assertGreater(line["peak_snapshot_memory_mib"], 0)
            for name, limit in {
                "peak_memory_mib": node_mib,
                "peak_snapshot_memory_mib": snapshot_mib,
                "drained_memory_mib": DRAINED_MIB,
                "drained_files_mib": DRAINED_MIB,
                "drained_restart_s": DRAINED_RESTART_S,
            }.items():
                timelimits.at_most(f"{kind}: {name}", line[name], limit)
            for name, limit in RATIOS.items():
                timelimits.at_most(
                    f"{kind}: {name}, relative to {COMMIT}", line["ratios"][name], limit
                )


if __name__ == "__main__":
    unittest.main()
