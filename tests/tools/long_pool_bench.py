"""Empty tasks and workflows in the default pool, beside version 0.3.0: `.ci/measure pools`."""

import unittest

from tests.support import timelimits
from tests.tools.long_workers_bench import bench_against_release

COMMIT = "9d3394ca"
KINDS = ("empty", "flows")


class DefaultPoolTest(unittest.TestCase):
    def test_its_rates(self):
        lines = bench_against_release(
            self, "--work", "tasks", "--runs", "9", "--kinds", ",".join(KINDS), commit=COMMIT
        )
        for kind in KINDS:
            timelimits.at_least(
                f"{kind}: calls per second, relative to {COMMIT}",
                lines[kind]["ratios"]["calls_per_s"],
                1,
            )
