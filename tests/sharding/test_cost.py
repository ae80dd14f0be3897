"""A sharded call costs about as many Python calls as an unsharded one."""

import math
import unittest
from unittest.mock import patch

from raftnet.client.blocking import connection
from tests.sharding import costs
from tests.support import forks

MORE_CALLS_MAX = {"ack": 6, "transaction": 14}      # than an unsharded call; for the others, 3


def setUpModule():
    forks.instead_of_starts()


class CostTest(unittest.TestCase):
    @patch.object(connection, "_CHECK_S", math.inf)     # so that no count depends on a time
    def test_a_call_whose_owner_is_known_is_sent_directly(self):
        for title, (plain, sharded) in costs.compare(costs.python_calls, 1, 12).items():
            with self.subTest(title, plain=plain):
                self.assertLessEqual(sharded - plain,
                                     MORE_CALLS_MAX.get(title.partition(" ")[2], 3))


if __name__ == "__main__":
    unittest.main()
