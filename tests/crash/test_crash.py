"""A short crash test of real processes; `python3 -m tests.crash` is the long one."""

import unittest

from tests.crash.run import CrashRun
from tests.support import forks
from tests.thorough import only_thorough

setUpModule = forks.instead_of_starts


class TestCrash(unittest.TestCase):
    """Two at once, and all; the leader alone is killed by tests.failover."""

    @only_thorough
    def test_two_and_all_at_once(self):
        run = CrashRun(seed=1)
        run.run(["two"])
        self.assertGreater(len(run.history.enqueues), 100)
        self.assertEqual(set(run.gaps_s), {"two", "all"})


if __name__ == "__main__":
    unittest.main()
