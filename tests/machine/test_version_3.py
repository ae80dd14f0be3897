"""A state of version 2 goes to version 3: nothing is lost, old clients notice nothing, and what
came before has no time."""

import unittest

from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.raft.membership import Membership, encode_membership
from raftnet.wire import commands, queuecommands, queueresults, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Expired, Setting
from tests.machine.driver import A, B, contents_of
from tests.machine.operations.test_leases import QueueCase
from tests.machine.snapshot.test_state import copy_of

EVERYTHING = [b"q", b"q.dead", b"high", b"late"]


def begin_version(machine: Machine, version: int) -> None:
    membership = Membership(b"c" * 16, (), state_version=version)
    machine.apply(
        encode_entry(
            machine.applied_index + 1, 1, EntryKind.MEMBERSHIP, encode_membership(membership)
        )
    )


class MigrationTest(QueueCase):
    def setUp(self) -> None:
        """Plain, delayed, leased and dead messages, and requests that wait."""
        super().setUp()
        self.machine.state_version = 2
        self.clock(1_000)
        self.configure(delivery_limit=2)
        self.enqueue(b"q", *[b"%d" % number for number in range(9)])
        self.put(b"high", b"high", queue=b"high", priority=5)
        self.put(b"late", queue=b"late", delay_ms=500, ttl_ms=10_000)
        for _ in range(2):  # the second time it is dead
            self.nack(self.lease()[0], reason=b"r" * 255)
        self.nack(self.lease()[0], 700)
        self.out = self.lease(2, lease_ms=5_000)
        self.assertIsNone(self.ask(A, 1, queuecommands.encode_lease(b"w", 50, 1, 9_000)))
        self.assertIsNone(self.ask(B, 1, commands.encode_dequeue(b"w", 1, 9_000)))

    def sent(self) -> dict[int, int]:
        """When, by id, of all that is ready."""
        found = {}
        for name in EVERYTHING:
            status, payload = self.one(
                queuecommands.newest_form(queuecommands.encode_inspect(name, 100))
            )
            if status == Status.OK:
                found |= {
                    message.id: message.sent_ms
                    for message in queueresults.decode_inspect_with_result(payload)[1]
                }
        return found

    def test_old_messages_have_no_time_and_new_ones_have(self) -> None:
        loaded = copy_of(self.machine)
        for machine in (self.machine, loaded):
            self.machine = machine
            begin_version(machine, 3)
            old = self.sent()
            self.assertGreater(len(old), 6)
            self.assertEqual(set(old.values()), {0})
            self.clock(1_200)
            self.enqueue(b"q", b"new", b"new")
            self.put(b"new", queue=b"high", priority=5)
            self.clock(2_000)  # the delays are over
            self.assertEqual(sorted(self.sent().values())[-4:], [0, 1_200, 1_200, 1_200])
            self.assertEqual([self.nack(leased) for leased in self.out], [0, 0])
            self.assertEqual({self.sent()[leased.id] for leased in self.out}, {0})
            self.check_invariants()
        first, second = self.machine, copy_of(self.machine)
        self.assertEqual(list(encode_state(first)), list(encode_state(second)))
        self.assertEqual(contents_of(first), contents_of(second))

    def test_old_clients_get_the_old_replies(self) -> None:
        """All that happens after the change, on a state that stays behind and on one that goes."""
        stays, goes = copy_of(self.machine), self.machine
        begin_version(stays, 2)
        begin_version(goes, 3)
        receipts = [leased[:2] for leased in self.out]
        pieces = [
            commands.encode_enqueue(b"q", [b"x", b"y"]),
            commands.encode_enqueue(b"w", [b"1", b"2"]),
            queuecommands.encode_enqueue_with(b"high", [b"z"], 5),
            queuecommands.encode_nack(receipts),
            queuecommands.encode_lease(b"q", 100, 4),
            queuecommands.encode_lease(b"high", 100, 9),
            *[
                encode(name, 100)
                for name in EVERYTHING
                for encode in (
                    queuecommands.encode_inspect,
                    queuecommands.encode_leases,
                    commands.encode_peek,
                )
            ],
            *[queuecommands.encode_describe(name) for name in EVERYTHING],
            queuecommands.encode_redrive(b"q.dead"),
            queuecommands.encode_purge(b"q", 100),
            commands.encode_dequeue(b"q", 100),
        ]
        for at, piece in enumerate(pieces, 1):
            body = requests.encode_request(requests.NO_SESSION, 1, 0, [piece])
            entry = encode_entry(
                stays.applied_index + 1,
                1,
                EntryKind.BATCH,
                commands.encode_batch(1_000 + 200 * at, [body]),
            )
            told, other = stays.apply(entry), goes.apply(entry)
            with self.subTest(Operation(piece[4])):
                self.assertEqual(
                    (told.replies, told.completions), (other.replies, other.completions)
                )


class SettingTest(QueueCase):
    def test_what_expires_is_dropped_where_that_was_said(self) -> None:
        self.configure(ttl_ms=10, dead_letter=b"late")
        for expired, ids in ((Expired.AUTO, [1]), (Expired.DROP, [1])):
            self.configure(expired=int(expired))
            self.enqueue(b"q", b"m")
            self.clock(self.machine.time_ms + 10)
            self.assertEqual([message.id for message in self.inspected(b"late")], ids)

    def test_below_version_3_it_is_malformed(self) -> None:
        """As it is to a program that does not know it, alone and in a list."""
        command = queuecommands.encode_configure(b"q", {Setting.TTL_MS: 5, Setting.EXPIRED: 1})
        listed = commands.encode_execute([commands.encode_enqueue(b"q", [b"x"]), command])
        for version, status in ((2, Status.MALFORMED), (3, Status.OK)):
            self.machine.state_version = version
            self.assertEqual([self.one(piece)[0] for piece in (command, listed)], [status] * 2)


class HistoryTest(QueueCase):
    def give_up(self, count: int) -> list[queueresults.Event]:
        """So many deliveries end with a long reason; the history."""
        self.configure(delivery_limit=0)
        self.enqueue(b"q", b"m")
        for number in range(count):
            (leased,) = self.lease(consumer=b"c" * 255)
            self.nack(leased, reason=b"%03d" % number + b"r" * 252)
        return list(self.inspected()[0].history)

    def test_the_first_reason_and_the_newest_stay(self) -> None:
        history = self.give_up(40)
        self.assertEqual([event.text[:3] for event in history], [b"000", b"039"])
        self.assertLess(len(queueresults.encode_history(tuple(history))), 1_200)

    def test_short_ones_are_bounded_by_their_number(self) -> None:
        self.configure(delivery_limit=0)
        self.enqueue(b"q", b"m")
        for number in range(40):
            self.nack(self.lease()[0], reason=b"%d" % number)
        self.assertEqual(
            [event.text for event in self.inspected()[0].history],
            [b"0", *[b"%d" % number for number in range(25, 40)]],
        )

    def test_a_longer_one_of_version_2_opens_whole(self) -> None:
        self.machine.state_version = 2
        self.assertEqual(len(self.give_up(40)), 16)
        begin_version(self.machine, 3)
        self.machine = copy_of(self.machine)
        self.assertEqual(len(self.inspected()[0].history), 16)
        self.nack(self.lease()[0], reason=b"short")
        self.assertEqual(
            [event.text[:3] for event in self.inspected()[0].history], [b"024", b"sho"]
        )


if __name__ == "__main__":
    unittest.main()
