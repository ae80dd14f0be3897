"""When messages were sent: exact, told by leases and INSPECT, and next to nothing in memory."""

import sys
import unittest
from array import array

from raftnet.machine.contents import senttimes
from raftnet.wire import commands, queuecommands, queueresults, requests
from raftnet.wire.commands import Status
from tests.machine.driver import A, B
from tests.machine.operations.test_leases import QueueCase


class FinderTest(unittest.TestCase):
    def test_it_is_right_whatever_it_was_asked_before(self):
        arrays = [array("Q", (0, 0, 3, 10, 5, 20, 9, 30)), array("Q", (2, 7, 6, 8))]
        asked = [(times, place) for times in arrays for place in range(11)]
        finder = senttimes.Finder()
        for before in asked:
            for now in asked:
                finder.time_of(*before)
                self.assertEqual(finder.time_of(*now), senttimes.time_of(*now))


class SentCase(QueueCase):
    """With the newer forms."""

    def lease_with(self, count: int = 9, queue: bytes = b"q", at: int | None = None) -> list[tuple]:
        """(id, when it was sent) of each."""
        lease = queuecommands.newest_form(queuecommands.encode_lease(queue, 100, count))
        now_ms, found = queueresults.decode_lease_with_result(self.fine(lease, at))
        self.assertEqual(now_ms, self.machine.time_ms)
        return [(leased.id, leased.sent_ms) for leased in found]

    def sent(self, queue: bytes = b"q") -> dict[int, int]:
        """Of all that are ready: when, by id."""
        command = queuecommands.newest_form(queuecommands.encode_inspect(queue, 100))
        _, found = queueresults.decode_inspect_with_result(self.fine(command))
        return {message.id: message.sent_ms for message in found}


class SentTest(SentCase):
    def test_it_stays_whatever_becomes_of_the_message(self) -> None:
        self.configure(delivery_limit=2)
        for at in (5, 9):
            self.fine(commands.encode_enqueue(b"q", [b"m"] * 2), at=at)
        self.put(b"high", b"high", priority=3)
        self.put(b"late", delay_ms=20)
        self.clock(40)
        times = {1: 5, 2: 5, 3: 9, 4: 9, 5: 9, 6: 9, 7: 9}
        self.assertEqual(self.sent(), times)
        for leased in self.lease(7):
            self.nack(leased, (0, 10)[leased.id % 2])
        self.clock(60)
        self.assertEqual(self.sent(), times)
        for leased in self.lease(7):
            self.nack(leased)
        self.assertEqual(self.sent(b"q.dead"), times)
        self.fine(queuecommands.encode_redrive(b"q.dead"), at=70)
        self.assertEqual(dict(self.lease_with()), times)

    def test_a_lease_that_waits_tells_it_too(self) -> None:
        """In the form in which it was asked for."""
        lease = queuecommands.encode_lease(b"q", 50, 1, 1_000)
        self.assertIsNone(self.ask(A, 1, queuecommands.newest_form(lease), at=3))
        self.assertIsNone(self.ask(B, 1, lease))
        applied = self.apply(
            requests.encode_request(
                requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"q", [b"1", b"2"])]
            ),
            at=7,
        )
        newer, older = [
            requests.decode_reply(reply).results[0][1] for _, _, reply in applied.completions
        ]
        now_ms, (leased,) = queueresults.decode_lease_with_result(newer)
        self.assertEqual((now_ms, leased.id, leased.sent_ms), (7, 1, 7))
        self.assertEqual(queueresults.decode_lease_result(older)[0].id, 2)

    def test_what_a_list_took_back_leaves_no_time(self) -> None:
        self.fine(commands.encode_enqueue(b"q", [b"1"]), at=5)
        self.put(b"high", priority=3)
        stale = queuecommands.encode_ack([(99, 99)])
        for first in (
            commands.encode_dequeue(b"q", 9),
            commands.encode_enqueue(b"q", [b"x"] * 9),
            queuecommands.encode_enqueue_with(b"q", [b"x"] * 9, 3),
        ):
            more = commands.encode_enqueue(b"q", [b"y"])
            status, _ = self.one(commands.encode_execute([first, more, stale]), at=8)
            self.assertEqual(status, Status.ABORTED)
        self.fine(commands.encode_enqueue(b"q", [b"3"]), at=9)
        self.put(b"high", priority=3)
        self.assertEqual(self.sent(), {1: 5, 2: 5, 3: 9, 4: 9})

    def test_room_for_what_is_told(self) -> None:
        self.start(result_bytes_max=80)
        self.enqueue(b"q", b"1234", b"1234", b"1234")
        self.assertEqual(len(self.lease_with()), 2, "40 bytes each")


class SizeTest(SentCase):
    def held(self, queue: bytes = b"q") -> int:
        """How many times are noted besides the newest."""
        return len(self.machine.executor.queues.by_name[queue].sent) // 2 - 1

    def test_batches_and_queues_that_are_kept_empty_cost_nothing(self) -> None:
        enqueue, dequeue = commands.encode_enqueue(b"q", [b"m"]), commands.encode_dequeue(b"q")
        for at in range(1_000):
            self.fine(enqueue, at=at)
            self.assertLess(self.held(), 70)
            self.fine(dequeue)
        before = self.held() if b"q" in self.machine.executor.queues.by_name else 0
        for at in (2_000, 2_001):
            self.fine(commands.encode_enqueue(b"q", [b"m"] * 10_000), at=at)
        self.assertLess(self.held() - before, 70)

    def test_a_time_for_each_message_costs_two_numbers(self) -> None:
        times, held = senttimes.no_times(), range(1, 10_001)
        for place in held:
            times.extend((place, 10 * place))
        self.assertLess(sys.getsizeof(times), 20 * 10_000)
        self.assertEqual(
            [senttimes.time_of(times, place) for place in (1, 500, 10_000)], [10, 5_000, 100_000]
        )
        self.assertEqual(list(senttimes.runs(times, held)), [(1, 10 * place) for place in held])

    def test_a_queue_that_is_never_empty_forgets_the_old_ones(self) -> None:
        enqueue, dequeue = commands.encode_enqueue(b"q", [b"m"]), commands.encode_dequeue(b"q")
        for at in range(100):
            self.fine(enqueue, at=at)
        for at in range(100, 2_000):
            self.fine(enqueue, at=at)
            self.fine(dequeue)
        self.assertLess(self.held(), 300)
        self.assertEqual(list(self.sent().values()), list(range(1_900, 2_000)))
