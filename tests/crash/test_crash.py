"""A short crash test of real processes; `python3 -m tests.crash` is the long one."""

import unittest
from types import SimpleNamespace

from tests.crash.run import CrashRun, logs_differ
from tests.support import forks
from tests.thorough import only_thorough

setUpModule = forks.instead_of_starts


class TestCrash(unittest.TestCase):
    """Two at once, and all; the leader alone is killed by tests.cluster.failover."""

    @only_thorough
    def test_two_and_all_at_once(self):
        run = CrashRun(seed=1)
        run.run(["two"])
        self.assertGreater(len(run.history.enqueues), 100)
        self.assertEqual(set(run.gaps_s), {"two", "all"})


class LogComparisonTest(unittest.TestCase):
    def test_only_entries_after_the_settled_index_may_be_missing(self):
        client = SimpleNamespace(log=lambda local: [
            SimpleNamespace(index=index, data=data) for index, data in enumerate(local, 1)])
        for logs, differ in (("ab ab", False), ("ab abc abcd", False), ("a ab", True),
                             ("ab xb", True), ("ab abc abx", True), ("abx abcd", True)):
            with self.subTest(logs):
                self.assertEqual(logs_differ(client, logs.split(), 2), differ)


if __name__ == "__main__":
    unittest.main()
