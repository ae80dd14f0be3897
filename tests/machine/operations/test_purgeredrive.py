"""PURGE_WITH and REDRIVE_WITH: leased messages too, chosen ones, and past any number of others."""

import random

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.queue import Queue
from raftnet.wire import commands, queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Outcome
from tests.machine.driver import contents_of
from tests.machine.operations.test_leases import QueueCase

STALE = commands.encode_execute([queuecommands.encode_ack([(10**6, 10**6)])])[9:]


class MovesCase(QueueCase):
    """With words for the newer forms."""

    def purge(self, limit: int = 100, leased: bool = True) -> tuple[int, int]:
        return queueresults.decode_purge_result(
            self.fine(queuecommands.encode_purge_with(b"q", limit, leased))
        )

    def redrive(self, **how: object) -> tuple[int, int, bytes]:
        """Of the queue `d`."""
        return queueresults.decode_redrive_with_result(
            self.fine(queuecommands.encode_redrive_with(b"d", **how))
        )

    def dead(self, count: int) -> list[int]:
        """So many dead letters of `q` are in `d` now; their ids."""
        self.configure(delivery_limit=1, dead_letter=b"d")
        first = self.machine.executor.next_message_id
        self.enqueue(b"q", *[b"dead"] * count)
        for leased in self.lease(count):
            self.nack(leased)
        return list(range(first, first + count))


class PurgeTest(MovesCase):
    def test_leased_ones_go_last_and_their_receipts_are_stale(self) -> None:
        self.enqueue(b"q", b"1", b"2", b"3", b"4")
        self.put(b"late", delay_ms=50)
        first, second = self.lease(2)
        self.assertEqual(self.purge(leased=False), (3, 0))
        self.assertEqual(self.purge(1), (1, 1))
        self.assertEqual(self.ack(first, second), [Outcome.STALE, Outcome.DONE])
        self.enqueue(b"q", b"5")
        (last,) = self.lease()
        self.assertEqual(self.purge(), (1, 0))
        self.assertNotIn(b"q", self.machine.executor.queues.by_name)
        self.assertEqual(self.nack(last), Outcome.STALE)
        self.assertIsNone(self.machine.next_deadline_ms())

    def test_an_undone_purge_ends_no_lease(self) -> None:
        self.enqueue(b"q", b"1", b"2", b"3")
        (leased,) = self.lease()
        before = contents_of(self.machine)
        status, _ = self.one(
            commands.encode_execute([queuecommands.encode_purge_with(b"q", 9, True), STALE])
        )
        self.assertEqual((status, contents_of(self.machine)), (Status.ABORTED, before))
        self.assertEqual(self.ack(leased), [Outcome.DONE])


class RedriveTest(MovesCase):
    def test_any_number_of_others_may_be_in_front(self) -> None:
        self.enqueue(b"d", *[b"plain"] * 10_500)
        ids = self.dead(3)
        _, payload = self.one(queuecommands.encode_redrive(b"d"))
        moved, _ = queueresults.decode_redrive_result(payload)
        self.assertEqual(moved, 0, "the older form gives up")
        self.assertEqual(self.redrive(), (3, 10_500, b""))
        self.assertEqual([message.id for message in self.inspected()], ids)

    def test_it_goes_on_where_it_stopped(self) -> None:
        self.start(purge_count_max=4)
        for at in range(3):  # looked at, and no dead letters
            self.put(b"%d" % at, b"high", queue=b"d", ttl_ms=900, priority=at)
        ids = self.dead(3)
        moved, after, asked = 0, b"", 0
        while after or not asked:
            found, _, after = self.redrive(limit=2, after=after)
            moved, asked = moved + found, asked + 1
        self.assertEqual((moved, asked), (3, 3))
        self.assertEqual([message.id for message in self.inspected()], ids)

    def test_chosen_ones_alone(self) -> None:
        plain = self.put(b"plain", b"plain", b"plain", queue=b"d")[1][0]
        first, second, third = self.dead(3)
        self.assertEqual(self.redrive(ids=[third, first, plain, 999]), (2, 4, b""))
        self.assertEqual([message.id for message in self.inspected()], [first, third])
        self.assertEqual(self.redrive(to=b"other", ids=[second, plain, first])[:2], (2, 2))
        self.assertEqual([message.id for message in self.inspected(b"other")], [plain, second])
        self.assertEqual(self.redrive(to=b"other")[:2], (0, 2), "without ids dead letters alone")
        self.assertEqual(
            self.one(queuecommands.encode_redrive_with(b"d", limit=1, ids=[1, 2])),
            (Status.LIMIT, b"ids: as many as the limit"),
        )

    def test_since_version_4_chosen_ones_are_found_without_a_scan(self) -> None:
        for version, moved in ((3, 0), (4, 2)):
            self.start(purge_count_max=4)
            self.machine.state_version = version
            ids = [each for _ in range(4) for each in self.dead(3)]
            found, _, after = self.redrive(ids=[ids[-1], ids[-3], 999])
            self.assertEqual((found, bool(after)), (moved, not moved))
        self.assertEqual([message.id for message in self.inspected()], [ids[-3], ids[-1]])

    def test_an_undone_choice_is_where_it_was(self) -> None:
        """In the middle of plain messages of several priorities."""
        for priority in (0, 3, 0, 7):
            self.put(*[b"%d" % at for at in range(20)], queue=b"d", priority=priority)
        self.dead(5)
        before = contents_of(self.machine)
        for ids in ([1, 2, 20, 41], [30, 60, 61, 80, 83], list(range(1, 86))):
            status, _ = self.one(
                commands.encode_execute(
                    [queuecommands.encode_redrive_with(b"d", b"r", 100, b"", ids), STALE]
                )
            )
            self.assertEqual((status, contents_of(self.machine)), (Status.ABORTED, before))


class MiddleTest(MovesCase):
    def test_out_and_back(self) -> None:
        chance = random.Random(4)
        for _ in range(300):
            queue, model = Queue(), {}
            for place in range(1, chance.randrange(2, 30)):
                priority = chance.choice((0, 0, 2))
                queue.put(place, b"%d" % place, priority)
                model[place] = priority
            ids = sorted(chance.sample(range(1, 40), chance.randrange(12)))
            taken = plainbyid.take_out(queue, ids)
            self.assertEqual(sorted(place for place, _, _ in taken), [i for i in ids if i in model])
            left = [item[0] for item in queue.items()]
            in_order = sorted(model, key=lambda place: (-model[place], place))
            self.assertEqual(left, [place for place in in_order if place not in ids])
            self.assertEqual(queue.size_bytes, sum(len(b"%d" % place) for place in left))
            plainbyid.put_back(queue, taken)
            self.assertEqual([item[0] for item in queue.items()], in_order)
