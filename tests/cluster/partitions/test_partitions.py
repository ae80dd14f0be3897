"""A short partition of real nodes; `python3 -m tests.cluster.partitions` is the long form, with
all."""

import unittest

from tests.cluster.partitions.run import NEAR_PROFILE, PartitionRun
from tests.support import forks
from tests.thorough import only_thorough
from tools.netem import unavailable

setUpModule = forks.instead_of_starts

HOLD_S = 1.6                # longer than a caller's timeout


@unittest.skipIf(unavailable(), f"no emulated network: {unavailable()}")
class TestPartitions(unittest.TestCase):
    """Three nodes under load."""

    @classmethod
    def setUpClass(cls):
        cls.run_ = cls.enterClassContext(PartitionRun(
            3, NEAR_PROFILE, 1, hold_s=HOLD_S, steady_s=0.0))

    @only_thorough
    def test_a_leader_that_only_clients_reach_answers_no_more(self):
        figures = self.run_.fault("isolated leader, clients reach it")
        self.assertGreaterEqual(figures.elections, 1)
        self.assertGreater(self.run_.known.reads, 50)


if __name__ == "__main__":
    unittest.main()
