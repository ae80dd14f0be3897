"""Short forms of the long tests of what lasts (`python3 -m tests.cluster.endurance`), with real
processes."""

import unittest

from tests.cluster.endurance import damage, failing
from tests.cluster.endurance.failing import FailingRun, SlowRun
from tests.support import forks
from tests.thorough import only_thorough

setUpModule = forks.instead_of_starts


class TestLasting(unittest.TestCase):
    """Quick cases, and one that has no long form."""

    def test_a_damaged_snapshot_of_a_lone_node_is_refused(self):
        damage.refuse_alone("snapshot", damage.flip)

    def test_a_sync_that_fails(self):
        why = failing.unavailable()
        if why:
            self.skipTest(why)
        run = FailingRun()
        run.run(failing.LOG_SYNC, "EIO", 10)      # of one thread: two share the 30 writes
        self.assertEqual(run.ends, {"ended": 1})

    @only_thorough
    def test_a_slow_sync_costs_no_leader(self):
        why = failing.unavailable()
        if why:
            self.skipTest(why)
        SlowRun().run()


if __name__ == "__main__":
    unittest.main()
