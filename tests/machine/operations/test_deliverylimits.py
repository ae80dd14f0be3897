"""The settings max-leased and rate, and the bound on the waiters that one entry serves."""

from raftnet.wire import commands
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import (
    REFUND,
    Setting,
    encode_ack,
    encode_configure,
    encode_lease,
    encode_release,
)
from raftnet.wire.queueresults import Bound
from tests.machine.jobcase import JobCase

PER_SECOND = 86_400


class LeasedMaxTest(JobCase):
    def setUp(self):
        super().setUp()
        self.configure(leased_max=3)
        self.put(*[b"%d" % number for number in range(9)])

    def test_it_binds_leases_and_dequeues(self):
        self.lease()
        self.assertEqual((self.details().bound, self.take()), (Bound.NONE, "1 2"))
        self.assertEqual(len(self.lease(10)), 2)
        self.assertEqual(self.one(encode_lease(b"q", 100))[0], Status.EMPTY)
        self.assertEqual((self.details().bound, self.take()), (Bound.LEASED_MAX, ""))

    def test_waiters_get_the_places_that_become_free(self):
        leased = self.lease(3)
        for number in range(1, 7):
            self.wait(number, encode_lease(b"q", 500, 1, 10_000))
        self.assertEqual(self.machine.next_deadline_ms(), 100)
        self.assertEqual(self.served(encode_ack([leased[0][:2]])), [1])
        self.assertEqual(self.served(at=100), [2, 3])
        self.assertEqual(self.served(encode_configure(b"q", {Setting.LEASED_MAX: 4})), [4])
        self.assertEqual(self.served(encode_configure(b"q", {Setting.LEASED_MAX: 0})), [5, 6])


class RateTest(JobCase):
    def setUp(self):
        super().setUp()
        self.put(*[b"m"] * 2_000)

    def test_deliveries_are_spread_evenly_and_idle_time_saves_nothing(self):
        self.configure(rate_per_day=100 * PER_SECOND)
        self.assertEqual(self.take(at=5_000).count("m"), 11)
        self.assertEqual((self.details().bound, self.take(at=5_009)), (Bound.RATE, ""))
        self.assertEqual(sum(self.take(at=at).count("m") for at in range(5_010, 15_001, 30)), 1_000)
        self.assertEqual(self.take(at=99_000).count("m"), 11)

    def test_a_waiter_is_woken_when_the_rate_allows(self):
        self.configure(rate_per_day=5 * 24)
        self.lease(lease_ms=1_000_000)
        self.wait(1)
        self.wait(2)
        self.assertEqual(self.machine.executor.deliveries.earliest_ms(), 719_900)
        self.assertEqual([self.served(at=at) for at in (719_899, 719_900)], [[], [1]])
        self.assertEqual(self.served(at=1_439_900), [2])

    def test_the_next_delivery_is_due_one_new_interval_after_the_last(self):
        self.configure(rate_per_day=PER_SECOND)
        self.assertEqual(self.take(at=1_000), "m")
        self.assert_undone(encode_configure(b"q", {Setting.RATE_PER_DAY: 2}))
        for rate in (PER_SECOND, 1, PER_SECOND // 4, PER_SECOND // 4):
            self.configure(rate_per_day=rate)
            self.assertEqual(self.take(), "")
        self.assertEqual([self.take(at=4_899), self.take(at=4_900)], ["", "m"])  # 100 ms early

    def test_a_waiter_follows_a_changed_rate(self):
        self.configure(rate_per_day=PER_SECOND)
        self.take(at=1_000)
        self.wait(1)
        for seconds in (8, 2):
            self.configure(rate_per_day=PER_SECOND // seconds)
            self.assertEqual(self.machine.next_deadline_ms(), 900 + 1_000 * seconds)
        self.assertEqual([self.served(at=2_899), self.served(at=2_900)], [[], [1]])

    def test_a_refund_serves_the_next_waiter_at_once(self):
        self.configure(rate_per_day=24)
        receipt = self.lease(lease_ms=1_000_000)[0][:2]
        self.assert_undone(encode_release([receipt], REFUND))
        self.wait(1)
        self.wait(2)
        self.assertEqual(self.served(encode_release([receipt] * 2, REFUND), at=200), [1])
        self.assertEqual(self.machine.executor.deliveries.earliest_ms(), 3_600_100)

    def test_only_the_last_delivery_is_refunded_and_only_on_request(self):
        self.configure(rate_per_day=PER_SECOND)
        first, second = (self.lease(lease_ms=9_000, at=at)[0][:2] for at in (1_000, 2_000))
        self.fine(encode_release([first], REFUND))
        self.fine(encode_release([second]))
        self.assertEqual(self.take(), "")
        self.machine.state_version = 4
        self.assertEqual(self.one(encode_release([first], REFUND)), (Status.LIMIT, b"delay_ms_max"))

    def test_a_rate_that_was_removed_starts_with_one_delivery(self):
        self.configure(rate_per_day=1)
        self.take()
        for rate in (0, 1, 2):
            self.configure(rate_per_day=rate)
        self.assertEqual([self.take(), self.take()], ["m", ""])

    def test_a_new_rate_resets_the_state_before_state_version_5(self):
        self.machine.state_version = 4
        self.configure(rate_per_day=1)
        self.take()
        self.configure(rate_per_day=1, backoff_ms=5)
        self.assert_undone(
            encode_configure(b"q", {Setting.RATE_PER_DAY: 2}), commands.encode_dequeue(b"q")
        )
        self.assertEqual(self.take(), "")
        self.configure(rate_per_day=2)
        self.assertEqual(self.take(), "m")


class ManyWaitersTest(JobCase):
    def test_later_entries_serve_the_rest_in_order(self):
        self.start(served_per_entry_max=4)
        self.send(*[b"m"] * 20, group=b"g")
        (first,) = self.lease()
        for number in range(10):
            self.wait(number)
        enqueue = commands.encode_enqueue(b"q", [b"m"])
        self.assertEqual(self.served(encode_ack([first[:2]]), enqueue, enqueue), [0, 1, 2, 3])
        self.assertEqual(self.machine.next_deadline_ms(), 0)
        self.check_invariants()
        self.assertEqual([self.served(), self.served()], [[4, 5, 6, 7], [8, 9]])
        self.assertGreater(self.machine.next_deadline_ms(), 0)

    def test_all_queues_share_the_bound_also_when_leases_expire(self):
        self.start(served_per_entry_max=4)
        for number in range(3):
            self.send(*[b"m"] * 9, queue=b"%d" % number, group=b"g")
            self.lease(queue=b"%d" % number)
            self.wait(number, commands.encode_dequeue(b"%d" % number, 9, 1_000))
        self.assertEqual([self.served(at=100) for _ in range(3)], [[0], [1], [2]])

    def test_a_new_dequeue_does_not_lengthen_a_line_that_is_due(self):
        """A line that never ends would use up the bound of every entry."""
        self.start(served_per_entry_max=1)
        self.send(*[b"m"] * 9, group=b"g")
        (first,) = self.lease()
        for number in range(4):
            self.wait(number)
        self.ack(first)
        self.assertIsNotNone(self.ask(b"s" * 16, 1, commands.encode_dequeue(b"q", 1, 1_000)))
        self.assertEqual([self.served() for _ in range(3)], [[2], [3], []])
