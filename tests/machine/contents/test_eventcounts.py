"""Event counts of queues: each thing that can happen, and that nothing is forgotten."""

from unittest import mock

from raftnet.machine.contents import queues
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations import transactions
from raftnet.node.serving.queuepages import QueuePage
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.statistics import ALL_QUEUES, EVENT_COLUMNS, Page, Statistics
from tests.machine.driver import A, B
from tests.machine.histories import HistoryCase, Work
from tests.machine.operations.test_leases import QueueCase
from tests.machine.snapshot.test_state import copy_of
from tests.thorough import runs


def told(machine) -> Statistics:
    """What a node tells of that machine's queues."""
    made = QueuePage(Page(1_000), 1_000, machine.time_ms)
    while made.go_on(machine):
        pass
    return Statistics("", "", made.tables(machine))


def events_of(machine, name: bytes = b"q") -> dict[str, int]:
    """Those that happened in a queue."""
    row = told(machine).rows("queues").get(name, {})
    return {column: row[column] for column in EVENT_COLUMNS if row.get(column)}


class EventsTest(QueueCase):
    def assert_events(self, queue: bytes = b"q", **events: int) -> None:
        self.assertEqual(events_of(self.machine, queue), events)

    def test_enqueued_and_taken_in_all_ways(self):
        single = requests.encode_request
        one = commands.encode_dequeue(b"q")
        for number in range(3):
            for first, command in enumerate(
                (commands.encode_enqueue(b"q", [b"1"]), one), 2 * number + 1
            ):
                self.apply(single(A, first, first - 1, [command]))
        self.assert_events(enqueued=3, delivered=3, acknowledged=3)
        self.enqueue(b"q", b"1", b"2", b"3")
        self.put(b"4", priority=3)
        self.put(b"5", delay_ms=50)
        self.fine(commands.encode_dequeue(b"q", 2))
        self.fine(commands.encode_execute([one, one]))
        self.assert_events(enqueued=8, delivered=7, acknowledged=7)
        self.assertIsNone(self.ask(B, 1, commands.encode_dequeue(b"q", 1, 1_000)))
        self.clock(50)
        self.assert_events(enqueued=8, delivered=8, acknowledged=8)

    def test_leases_end_in_all_ways(self):
        self.configure(delivery_limit=2)
        self.enqueue(b"q", b"1", b"2", b"3", b"4", b"5")
        first, second, *_ = self.lease(4)
        self.assert_events(enqueued=5, delivered=4)
        self.ack(first)
        self.nack(second)
        self.clock(100)
        self.assert_events(
            enqueued=5,
            delivered=4,
            acknowledged=1,
            returned=3,
            returned_nack=1,
            returned_lease_expired=2,
        )
        again, other = self.lease(2)
        self.outcomes(queuecommands.encode_nack([again[:2], other[:2]]))
        self.assert_events(
            enqueued=5,
            delivered=6,
            acknowledged=1,
            returned=5,
            returned_nack=3,
            returned_lease_expired=2,
            dead_lettered=2,
            dead_lettered_delivery_limit=2,
        )
        self.assert_events(b"q.dead", enqueued=2)
        self.fine(queuecommands.encode_redrive(b"q.dead", b"", 1))
        self.assert_events(b"q.dead", enqueued=2, redriven=1)
        self.fine(queuecommands.encode_redrive_with(b"q.dead", b"", 1))
        self.assert_events(b"q.dead", enqueued=2, redriven=2)
        self.assertEqual(events_of(self.machine)["enqueued"], 7)

    def test_dropped_and_dead_for_other_reasons(self):
        self.put(b"1", ttl_ms=10)
        self.put(b"2", delay_ms=5)
        self.enqueue(b"q", b"3", b"4")
        self.clock(10)
        self.assert_events(enqueued=4, dropped=1, dropped_ttl=1)
        self.lease()
        self.fine(queuecommands.encode_purge_with(b"q", 10, True))
        self.assert_events(enqueued=4, delivered=1, dropped=4, dropped_ttl=1, dropped_purge=3)
        self.configure(b"full", messages_max=2, overflow=1)
        self.configure(b"short", ttl_ms=5, dead_letter=b"late")
        for _ in range(3):
            self.fine(commands.encode_enqueue(b"full", [b"1"]))
        self.fine(commands.encode_enqueue(b"short", [b"1"]))
        self.clock(20)
        self.assert_events(b"full", enqueued=3, dead_lettered=1, dead_lettered_overflow=1)
        self.assert_events(b"short", enqueued=1, dead_lettered=1, dead_lettered_ttl=1)

    def test_a_list_that_is_undone_counts_nothing(self):
        self.enqueue(b"q", b"1", b"2", b"3", b"4")
        first, second = self.lease(2)
        before = told(self.machine).rows("queues")
        done = [
            queuecommands.encode_ack([first[:2]]),
            queuecommands.encode_nack([second[:2]]),
            commands.encode_dequeue(b"q"),
            queuecommands.encode_purge(b"q", 1),
            commands.encode_enqueue(b"new", [b"1"]),
            commands.encode_dequeue(b"new"),
        ]
        self.assertEqual(
            self.one(commands.encode_execute([*done, queuecommands.encode_ack([(9, 9)])]))[0],
            Status.ABORTED,
        )
        self.assertEqual(told(self.machine).rows("queues"), before)
        self.fine(commands.encode_execute(done))
        self.assert_events(
            enqueued=4,
            delivered=3,
            acknowledged=2,
            returned=1,
            returned_nack=1,
            dropped=1,
            dropped_purge=1,
        )
        self.assert_events(b"new", enqueued=1, delivered=1, acknowledged=1)

    def test_counts_begin_anew_whatever_there_is(self):
        self.enqueue(b"q", b"1", b"2", b"3")
        self.enqueue(b"gone", b"1")
        self.fine(commands.encode_dequeue(b"gone"))
        (leased,) = self.lease()
        for machine in (self.machine, copy_of(self.machine)):
            list(machine.executor.queues.begin_counting())
            self.assertEqual((events_of(machine), events_of(machine, b"gone")), ({}, {}))
        self.ack(leased)
        self.fine(commands.encode_dequeue(b"q"))
        self.assert_events(delivered=1, acknowledged=2)
        self.fine(commands.encode_dequeue(b"q"))
        self.enqueue(b"q", b"4")
        self.assert_events(enqueued=1, delivered=2, acknowledged=3)


class GoneTest(QueueCase):
    """Queues that are emptied do not exist any more."""

    def come_and_go(self, *names: bytes) -> None:
        for name in names:
            self.enqueue(name, b"1")
            self.fine(commands.encode_dequeue(name))

    def test_the_latest_are_remembered_and_all_are_in_the_sums(self):
        names = [b"%d" % number for number in range(3 * queues.GONE_MAX)]
        self.come_and_go(b"first", *names, b"first", b"first")
        self.assertEqual(self.machine.executor.queues.by_name, {})
        self.fine(commands.encode_queues())
        found = told(self.machine)
        self.assertEqual(len(found.rows("queues")), queues.GONE_MAX)
        self.assertEqual(events_of(self.machine, names[-1])["enqueued"], 1)
        self.assertEqual(events_of(self.machine, b"first")["enqueued"], 2)
        everything = found.rows(ALL_QUEUES)[b""]
        self.assertEqual(
            (everything["queues"], everything["enqueued"], everything["acknowledged"]),
            (queues.GONE_MAX, len(names) + 3, len(names) + 3),
        )

    def test_queues_in_which_nothing_happened_drive_none_out(self):
        self.come_and_go(b"q")
        for number in range(2 * queues.GONE_MAX):
            self.assertEqual(self.one(queuecommands.encode_purge(b"%d" % number, 1))[0], Status.OK)
            self.machine.executor.queues.make(b"%d" % number)
            self.machine.executor.queues.settle(b"%d" % number)
        self.assertEqual(list(told(self.machine).rows("queues")), [b"q"])

    def test_one_that_was_more_is_as_good_as_new(self):
        self.put(b"1", b"2", priority=2, ttl_ms=50, dedup_ids=[b"a", b"b"])
        self.lease(1)
        self.fine(queuecommands.encode_purge_with(b"q", 10, True))
        self.fine(queuecommands.encode_delete_queue(b"q"))
        queue, new = self.machine.executor.queues.gone[b"q"], Queue()
        self.assertTrue(queue.plain())
        for name in set(Queue.__slots__) - {"sent", "done", "events"}:
            self.assertEqual(getattr(queue, name), getattr(new, name), name)


class OldestTest(QueueCase):
    """The age of the oldest ready message."""

    def assert_oldest(self, age_ms: int | None) -> None:
        (row,) = told(self.machine).rows("queues").values()
        self.assertEqual(row["oldest_ready_ms"], age_ms)

    def test_of_all_that_may_be_next(self):
        for sent_ms, how in ((10, {"delay_ms": 50}), (20, {}), (30, {"priority": 2}), (40, {})):
            self.clock(sent_ms)
            self.put(b"1", **how)
        self.assert_oldest(20)
        self.clock(60)
        self.assert_oldest(40)
        self.fine(commands.encode_dequeue(b"q", 2))
        self.assert_oldest(20)
        self.fine(commands.encode_dequeue(b"q", 2))
        self.assert_oldest(0)

    def test_one_that_came_back(self):
        self.clock(10)
        self.enqueue(b"q", b"1", b"2")
        (leased,) = self.lease()
        self.clock(30)
        self.nack(leased)
        self.assert_oldest(20)

    def test_a_delay_does_not_count(self):
        self.clock(10)
        self.put(b"1", delay_ms=1_000)
        self.clock(1_015)
        self.assert_oldest(5)
        (leased,) = self.lease()
        self.nack(leased)
        self.assert_oldest(5)
        (leased,) = self.lease()
        self.nack(leased, delay_ms=500)
        self.clock(1_522)
        self.assert_oldest(7)

    def test_a_delay_does_not_count_after_a_snapshot(self):
        self.clock(10)
        self.put(b"1", delay_ms=1_000)
        self.clock(1_015)
        self.machine = copy_of(self.machine)
        self.clock(1_020)
        self.assert_oldest(5)

    def test_a_redriven_message_starts_again(self):
        self.configure(delivery_limit=1)
        self.clock(10)
        self.put(b"1", delay_ms=1_000)
        self.clock(1_015)
        self.nack(*self.lease())
        self.clock(2_000)
        self.fine(queuecommands.encode_redrive(b"q.dead", b"", 1))
        self.clock(2_003)
        self.assertEqual(told(self.machine).rows("queues")[b"q"]["oldest_ready_ms"], 3)

    def test_messages_from_before_that_was_known(self):
        self.machine.state_version = 2
        self.enqueue(b"q", b"1")
        self.machine.state_version = 3
        self.clock(10)
        self.enqueue(b"q", b"1")
        self.assert_oldest(None)


class LeasingWork(Work):
    """Nothing is taken but by leases, so that all deliveries are numbered."""

    def _dequeue(self, queue):
        return self._lease(queue)

    def waiting(self, queue):
        return queuecommands.encode_lease(queue, 30, 2, 90, b"me")


class RandomEventsTest(HistoryCase):
    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        work = super().begin(seed, result_bytes_max)
        self.do(
            queuecommands.encode_configure(b"a", {4: 4, 6: 1}),
            queuecommands.encode_configure(b"b", {1: b"c", 2: 3, 3: 60}),
        )
        return LeasingWork(seed, work.look)

    def test_every_message_and_delivery_is_counted_once(self):
        """Each coming of a message takes a number, and so does each new place after a delay."""
        moved = set()
        at, end = Message.at, transactions.end

        def counted(message, place, *rest):
            moved.add(place)
            return at(message, place, *rest)

        def undone(executor, counters, undo):
            end(executor, counters, undo)
            moved.difference_update([place for place in moved if place >= executor.next_message_id])

        with (
            mock.patch.object(Message, "at", counted),
            mock.patch.object(transactions, "end", undone),
        ):
            for seed in range(runs(3, 40)):
                work, last = self.begin(seed), {}
                moved.clear()
                for _ in range(250):
                    self.step(work)
                    found = told(self.machine)
                    everything = found.rows(ALL_QUEUES)[b""]
                    executor = self.machine.executor
                    self.assertEqual(
                        everything["enqueued"], executor.next_message_id - 1 - len(moved)
                    )
                    self.assertEqual(everything["delivered"], executor.leases.next_delivery - 1)
                    rows = found.rows("queues")
                    for name, row in last.items():
                        for column in EVENT_COLUMNS:
                            self.assertGreaterEqual(rows[name][column], row[column], column)
                    last = {
                        name: row
                        for name, row in rows.items()
                        if any(row[column] for column in EVENT_COLUMNS)
                    }
