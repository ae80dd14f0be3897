"""A sharded call costs about as many Python calls as an unsharded one."""

import math
import unittest
from unittest.mock import patch

from raftnet.client.blocking import connection
from raftnet.wire import commands, kvcommands, queuecommands, slots, transactions
from tests.cluster.sharding import costs
from tests.support import forks

MORE_CALLS_MAX = {"ack": 6}  # than an unsharded call; for the others, 4


def setUpModule():
    forks.instead_of_starts()


class CostTest(unittest.TestCase):
    @patch.object(connection, "_CHECK_S", math.inf)  # so that no count depends on a time
    def test_a_call_whose_owner_is_known_is_sent_directly(self):
        for title, (plain, sharded) in costs.compare(costs.python_calls, 1, 12).items():
            with self.subTest(title):  # a probe adds calls to some rounds
                self.assertLessEqual(
                    min(sharded) - min(plain), MORE_CALLS_MAX.get(title.partition(" ")[2], 4)
                )

    def test_the_direct_way_finds_the_same_slot(self):
        size, delivery = commands.encode_size(b"q"), slots.first_delivery(b"q") + 1
        ack, condition = queuecommands.encode_ack, transactions.QueueCondition(b"q", 0, 1)
        for command in (
            *(kvcommands.encode_kv_get(name) for name in (b"q", b"q.dead", b"q.dead/a/b")),
            ack([(1, delivery)]),
            ack([(1, delivery), (2, delivery + 1)]),
            commands.encode_execute([size]),
            transactions.encode_transact([], [size]),
            transactions.encode_transact([condition] * 2, [ack([(1, delivery)]), size]),
        ):
            self.assertEqual(slots.single_slot(command, 4), slots.slot_of(b"q"), command)
        self.assertEqual(slots.single_slot(commands.encode_size(b"/q/a"), 4), slots.slot_of(b"/q"))
        for command in (
            ack([(1, delivery), (1, slots.first_delivery(b"r") + 1)]),
            ack([(1, 0)]),
            commands.encode_execute([]),
            transactions.encode_transact([condition], []),
        ):
            self.assertIsNone(slots.single_slot(command, 4), command)


if __name__ == "__main__":
    unittest.main()
