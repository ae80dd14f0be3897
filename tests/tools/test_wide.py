"""tools/wide.py: its order of runs, its table and its limits. `.ci/measure wide` runs the loads."""

import contextlib
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tests.support import timelimits
from tests.tools.long_wide import judge
from tools.benchmarks.uses import pairs
from tools.benchmarks.uses.pairs import Row
from tools.benchmarks.uses.table import line_of


def figures(seconds, **more):
    return {"wall_s": seconds, "cpu_s": 2 * seconds, "nodes_cpu_s": seconds, **more}


class FakeProbe:
    """A load with the rows `a` and `b`, which notes each row that it times in `order`."""

    def __init__(self, side, order):
        self.has_ended = False
        self._pauses = self._run(side, order)

    def _run(self, side, order):
        for row in "ab":
            yield None
            order.append(f"{side} {row}")
            yield row, figures(len(order))
        self.has_ended = True

    def wait(self):
        return next(self._pauses, None)

    def resume(self):
        pass


class WideTest(unittest.TestCase):
    def measure(self, load):
        order = []

        def probe(_load, _scale, checkout, system):
            side = "other" if checkout == "other" else system
            return contextlib.nullcontext(FakeProbe(side, order))

        with mock.patch.object(pairs, "_probe", probe):
            return pairs.measure(load, "other", 2, 1), order

    def test_the_sides_take_turns_for_each_row_and_change_places(self):
        rows, order = self.measure("keys")
        self.assertEqual(order[:4], ["raftnet a", "other a", "raftnet b", "other b"])
        self.assertEqual(order[4:], ["other a", "raftnet a", "other b", "raftnet b"])
        self.assertEqual(rows["a"].ratios("wall_s"), [1 / 2, 6 / 5])

    def test_etcd_replaces_the_other_checkout(self):
        self.assertEqual(self.measure("etcd")[1][:2], ["raftnet a", "etcd a"])

    def test_a_ratio_is_the_median_of_the_pairs(self):
        row = Row([*map(figures, (1e-6, 2e-6, 9e-6))], [*map(figures, (2e-6, 1e-6, 3e-6))])
        self.assertEqual(line_of("x", row).split()[:5], ["x", "2.0", "2.0", "2.00", "1.25-2.50"])

    def test_each_kind_of_limit(self):
        waits = {"median_wait_s": 1, "longest_wait_s": 4}
        rows = {
            "lock: 1 contending": Row([figures(1.1)], [figures(1)]),
            "lock beside etcd: 8 contending": Row([figures(9)], [figures(1)]),
            "lock beside etcd: 32 contending": Row([figures(1, **waits)], [figures(2)]),
            "keys: kv.update": Row([figures(2.2)], [figures(9)]),
            "keys: transactions of 1,000 puts": Row([figures(1.1)], [figures(1)]),
        }
        report = Path(self.enterContext(tempfile.TemporaryDirectory()), "figures")
        with mock.patch.dict(os.environ, {timelimits.VARIABLE: str(report)}):
            judge(rows)
        self.assertEqual(
            [(line.split()[0], line.split(": ")[-1]) for line in report.read_text().splitlines()],
            [
                ("met", "1.1 (at most 1.11)"),
                ("met", "2 (at least 1)"),
                ("MISSED", "4 (at most 3)"),
                ("met", "0.244 (at most 1.05)"),
                ("MISSED", "1.1 (at most 1.05)"),
                ("MISSED", "2 (at most 1.5)"),
            ],
        )
