"""The slots of names, receipts, commands and sessions."""

import unittest
from zlib import crc32

from raftnet.wire import commands, kvcommands, queuecommands, slots, transactions
from raftnet.wire.operations import Operation, ServedBy
from raftnet.wire.slots import EVERY_SLOT, FIRST_SHARD, slot_of, subjects_of
from tests.security.tokennodes import samples


class SlotsTest(unittest.TestCase):
    def test_roots(self):
        for name, root in (
            (b"shop", b"shop"),
            (b"shop/orders.dead", b"shop"),
            (b"a.dead", b"a"),
            (b"a.dead/job/1", b"a"),
            (b"/zatt/x", b"/zatt"),
            (b"user:1", b"user:1"),
            (b"a.dead.dead", b"a.dead"),
            (b".dead", b""),
        ):
            self.assertEqual(slot_of(name), crc32(root) % 1_024, name)

    def test_every_operation_has_its_slots(self):
        name, second = b"name/", b"name/second"
        receipt = 1, slots.first_delivery(name) + 1
        found = samples(name, receipt, second)
        self.assertEqual(set(found), set(Operation))
        for operation, command in found.items():
            expected = {
                ServedBy.OWNER: {slot_of(name)},
                ServedBy.FIRST: {FIRST_SHARD},
                ServedBy.ALL: {EVERY_SLOT},
                ServedBy.ANY: set(),
            }[operation.row.served_by]
            with self.subTest(operation.name):
                self.assertEqual(set(map(slot_of, subjects_of(command[4:]))), expected)
                self.assertEqual(second in subjects_of(command[4:]), second in command)

    def test_a_list_has_the_subjects_of_its_conditions_and_commands(self):
        command = transactions.encode_transact(
            [transactions.QueueCondition(b"q", 0, 1), transactions.LeasedCondition(1, 8 << 48)],
            [kvcommands.encode_kv_list(b"p"), queuecommands.encode_ack([(1, 5), (1, 0)])],
        )
        self.assertEqual(subjects_of(command[4:]), [b"q", 7, EVERY_SLOT, FIRST_SHARD])

    def test_a_malformed_command_raises_nothing(self):
        for command in samples(b"name", (1, 1), b"second").values():
            for end in range(4, len(command)):
                self.assertIsInstance(subjects_of(command[4:end]), list)
        self.assertEqual(subjects_of(commands.encode_size(b"name")[4:-1]), [])

    def test_homes_of_sessions(self):
        for session, slot, shard in (
            (slots.slot_session(1_023, bytes(10)), 1_023, 0),
            (slots.shard_session(255, bytes(10)), None, 255),
            (bytes(16), None, 0),
        ):
            self.assertEqual(
                (len(session), slots.slot_of_session(session), slots.shard_of_session(session)),
                (16, slot, shard),
            )


if __name__ == "__main__":
    unittest.main()
