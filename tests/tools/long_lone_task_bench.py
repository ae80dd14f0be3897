"""One task at a time, beside version 0.2.0, Celery and dramatiq: `.ci/measure pools`."""

import unittest

from tests.support import timelimits
from tests.tools.long_workers_bench import bench_against_release

COMMIT = "b5e1337"


class LoneTaskTest(unittest.TestCase):
    def test_its_log_entries_and_its_time(self):
        lines = bench_against_release(
            self,
            "--work",
            "tasks",
            "--runs",
            "15",
            "--kinds",
            "lone,lone:celery,lone:dramatiq",
            commit=COMMIT,
        )
        lone = lines["lone"]
        timelimits.at_most("log entries of a lone task", lone["log_entries_per_call"], 2.1)
        timelimits.at_most(
            f"its time, relative to {COMMIT}", 1 / lone["ratios"]["calls_per_s"], 0.8
        )
        for peer in "celery", "dramatiq":
            ratio = lines[f"lone:{peer}"]["calls_per_s"] / lone["calls_per_s"]
            timelimits.at_most(f"its time, relative to {peer}", ratio, 1)
