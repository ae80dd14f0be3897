"""Converting a value costs time in proportion to its size, at any depth."""

import cProfile
import dataclasses
import gc
import statistics
import time
import unittest
from typing import Any
from uuid import UUID

from tests.support import timelimits
from tests.tasks.randomvalues import nested, travelled


@dataclasses.dataclass
class Tree:
    items: "list[UUID | str | Tree | list[int]]"


def tree(depth, items):
    return Tree(items if depth <= 2 else [tree(depth - 2, items)])


SHAPES = {
    "plain JSON": lambda depth, size: (nested(depth, [1] * 10 * size), Any),
    "unions": lambda depth, size: (tree(depth, [[n] for n in range(size)]), Tree),
    "subclasses": lambda depth, size: (tree(depth, [[True] for _ in range(size)]), Tree),
}


def cpu_s(case):
    gc.collect()
    began = time.process_time()
    travelled(*case)
    return time.process_time() - began


class CostTest(unittest.TestCase):
    def test_depth_adds_no_work_for_each_item(self):
        def calls(depth, size):
            case, profile = make(depth, size), cProfile.Profile()
            profile.runcall(travelled, *case)
            return sum(each.callcount for each in profile.getstats())

        for name, make in SHAPES.items():
            travelled(*make(8, 1))  # builds the converters
            self.assertLess(
                calls(96, 400) - calls(96, 200), 1.1 * (calls(8, 400) - calls(8, 200)), name
            )

    @timelimits.only_measured
    def test_ten_times_the_size_or_depth(self):
        for name, make in SHAPES.items():
            small = make(9, 1500)
            for what, large, limit in (("size", make(9, 15_000), 12), ("depth", make(90, 1500), 2)):
                ratio = statistics.median(
                    cpu_s(large) / statistics.mean(map(cpu_s, [small] * 5)) for _ in range(9)
                )
                timelimits.at_most(
                    f"CPU time for {name} of ten times the {what}", ratio, limit, "times"
                )

    @timelimits.only_measured
    def test_no_single_depth_is_slow(self):
        for name, make in SHAPES.items():
            times = [min(cpu_s(make(depth, 500)) for _ in range(2)) for depth in range(2, 99)]
            timelimits.at_most(
                f"CPU time for {name} at the slowest depth",
                max(times) / statistics.median(times),
                5,
                "times the median",
            )
