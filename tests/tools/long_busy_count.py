"""tools/count.py gives the same counts beside a busy process, and says where bytecodes go.

The suite leaves this out, .ci/measure calls it: `python3 -m unittest tests.tools.long_busy_count`.
"""

import subprocess
import sys
import unittest
from unittest import mock

from tests.support import timelimits
from tests.tools.test_count import SERIES
from tools import count
from tools.benchmarks.loads import countruns
from tools.benchmarks.loads.countsteps import MeasuredCluster
from tools.processes import ROOT


class BusyCountTest(unittest.TestCase):
    """Real nodes."""

    def test_counts_agree_beside_a_busy_process(self):
        names = ("enqueue", "enqueue-64", "enqueue-pipelined")

        def measure() -> list[tuple[int, int, int]]:
            found = []
            for name in names:
                counts, operations = countruns._run_series(cluster, SERIES[name])
                found.append(
                    (
                        operations,
                        sum(each["turns"] for each in counts),
                        sum(each["count"] for each in counts),
                    )
                )
            return found

        with MeasuredCluster(ROOT, "calls") as cluster:
            cluster.begin()
            alone = measure()
            with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as busy:
                try:
                    beside = measure()
                finally:
                    busy.kill()
            cluster.free()
            cluster.check_leader()
        self.assertEqual([each[0] for each in alone], [5, 5 * 64, 5 * 250])
        for name, (operations, turns, calls), other in zip(names, alone, beside):
            self.assertGreater(turns, 0)
            self.assertGreater(calls, operations)
            self.assertEqual(other[:2], (operations, turns))
            timelimits.at_most(
                f"change in the calls of {name} beside a busy process",
                100 * abs(other[2] - calls) / calls,
                3,
                "%",
            )

    def test_bytecodes_and_where_they_are(self):
        series = [SERIES["enqueue"]]
        with (
            mock.patch.object(countruns, "SERIES", series),
            mock.patch.object(count, "SERIES", series),
        ):
            lines = count.functions(ROOT, 5).splitlines()
        title, total = lines[0].split(": ")
        self.assertEqual((title, len(lines)), ("enqueue, one client", 6))
        shares = [float(line.split()[0]) for line in lines[1:]]
        self.assertEqual(shares, sorted(shares, reverse=True))
        self.assertTrue(0 < sum(shares) < float(total))
        self.assertTrue(any("raftnet/" in line for line in lines))


if __name__ == "__main__":
    unittest.main()
