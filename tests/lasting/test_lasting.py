"""Short forms of the long tests of what lasts (`python3 -m tests.lasting`), with real processes."""

import unittest
from unittest import mock

from tests import forks
from tests.lasting import damage, failing, smalldisk
from tests.lasting.bounded import BoundedRun
from tests.lasting.failing import FailingRun, SlowRun
from tests.lasting.fulldisk import FullDiskRun
from tests.lasting.lines import LinesRun
from tests.lasting.measures import AVAILABLE
from tests.thorough import only_thorough

setUpModule = forks.instead_of_starts


class TestLasting(unittest.TestCase):
    """Each part once, with small numbers."""

    @only_thorough
    def test_disk_and_memory_stay_bounded_and_idle_writes_nothing(self):
        with forks.none():              # a fork has the tests' memory
            BoundedRun(14_000, idle_s=0.5).run()

    @only_thorough
    def test_a_damaged_log_is_healed_by_the_others(self):
        with mock.patch.object(damage, "_REST_S", 0.04):    # of the load, which needs no hurry
            damage.DamageRun([("log", damage.flip)]).run()

    def test_a_damaged_snapshot_of_a_lone_node_is_refused(self):
        damage.refuse_alone("snapshot", damage.flip)

    @only_thorough
    def test_many_lines(self):
        if not AVAILABLE:
            self.skipTest("what a process takes is read from /proc")
        LinesRun(100_000).run()

    @only_thorough
    def test_a_full_disk(self):
        why = smalldisk.unavailable()
        if why:
            self.skipTest(why)
        FullDiskRun().alone()

    def test_a_sync_that_fails(self):
        why = failing.unavailable()
        if why:
            self.skipTest(why)
        run = FailingRun()
        with mock.patch.object(failing, "_CALL_S", 0.4):
            run.run("pwritev2", "EIO", 10)      # of one thread: two share the 30 writes
        self.assertEqual(run.ends, {"ended": 1})

    @only_thorough
    def test_a_slow_sync_costs_no_leader(self):
        why = failing.unavailable()
        if why:
            self.skipTest(why)
        SlowRun().run()


if __name__ == "__main__":
    unittest.main()
