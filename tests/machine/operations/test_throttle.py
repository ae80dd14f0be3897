"""The throttle in the replicated state: leases and expiries cost credits, and acks return them."""

from raftnet.wire import commands, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Bound
from raftnet.wire.throttle import Allowance, encode_throttle
from tests.machine.jobcase import JobCase
from tests.machine.snapshot.test_state import copy_of

LEASE = queuecommands.encode_lease(b"q", 60_000, 100)
WAITING_LEASE = queuecommands.encode_lease(b"q", 60_000, 1, 500)


class ThrottleTest(JobCase):
    def throttle(self, spare=0, few=2, queues=9):
        return self.internal(encode_throttle(Allowance(spare, few, queues, 1 << 30)))[0]

    def fill(self, count=20, queue=b"q", **options):
        self.put(*[b"%d" % number for number in range(count)], queue=queue, **options)

    def test_a_queue_whose_jobs_fail_stops_until_the_next_allowance(self):
        self.fill()
        for end in (
            queuecommands.encode_nack,
            queuecommands.encode_reject,
            queuecommands.encode_release,
        ):
            self.throttle()
            leased = self.lease(100)
            self.assertEqual(len(leased), 2)
            self.fine(end([each[:2] for each in leased]))
            self.assertEqual(self.one(LEASE)[0], Status.EMPTY)
            self.assertEqual(self.details().bound, Bound.MEMORY)
        self.throttle(few=0)
        self.assertEqual(len(self.lease(100)), 18)

    def test_a_queue_whose_jobs_succeed_drains_beside_one_that_has_stopped(self):
        self.fill()
        self.fill(queue=b"healthy")
        self.throttle()
        self.lease(100)
        for _ in range(10):
            self.assertEqual(self.ack(*self.lease(100, b"healthy")), [0, 0])
        self.assertEqual((self.described(b"healthy").ready, self.described().ready), (0, 18))

    def test_queues_draw_a_quarter_of_the_rest_until_no_more_may(self):
        names = (b"a", b"b", b"c", b"d")
        for name in names:
            self.fill(queue=name)
        self.throttle(spare=16, few=3, queues=3)
        self.assertEqual([len(self.lease(100, name)) for name in names[:3]], [4, 3, 3])
        self.assertEqual(self.one(queuecommands.encode_lease(b"d", 100))[0], Status.EMPTY)

    def test_plain_dequeues_need_no_credit(self):
        self.fill(5)
        self.throttle()
        self.lease(100, lease_ms=60_000)
        self.wait(1, WAITING_LEASE)
        self.assertEqual(self.take(), "2 3 4")

    def test_a_dequeue_behind_a_throttled_lease_is_served_when_that_gives_up(self):
        self.throttle(queues=0)
        self.wait(1, WAITING_LEASE)
        self.wait(2)
        self.fill()
        self.assertEqual(self.machine.next_deadline_ms(), 500)
        self.assertEqual(self.served(at=500), [1, 2])

    def test_waiters_are_served_by_an_ack_and_by_an_allowance_also_after_a_restart(self):
        self.fill()
        self.throttle(few=1)
        (leased,) = self.lease(100, lease_ms=60_000)
        for number in (1, 2, 3):
            self.wait(number, WAITING_LEASE)
        self.assertEqual(self.machine.next_deadline_ms(), 500)  # so the leader does not spin
        self.assertEqual(self.served(queuecommands.encode_ack([leased[:2]])), [1])
        self.machine = copy_of(self.machine)
        self.assertEqual(self.served(), [])
        self.throttle(few=1)
        self.assertEqual(self.served(), [2])

    def test_expiry_into_dead_letters_waits_and_no_expired_message_is_delivered(self):
        self.configure(dead_letter=b"late")
        self.fill(5, ttl_ms=10)
        self.fill(5, queue=b"dropped", ttl_ms=10)
        self.put(b"fresh")
        self.throttle()
        self.clock(10)
        self.assertEqual(
            (self.ready(b"late"), self.ready(b"dropped"), self.take()), ("0 1", "", "")
        )
        self.assertIsNone(self.machine.executor.deliveries.earliest_ms())
        self.throttle(few=9)
        self.clock(10)
        self.assertEqual((self.ready(b"late"), self.take()), ("0 1 2 3 4", "fresh"))

    def test_an_aborted_transaction_keeps_the_credits(self):
        self.fill()
        leased = self.lease(1)
        self.throttle(spare=40)
        self.assert_undone(LEASE)
        self.assert_undone(queuecommands.encode_ack([leased[0][:2]]), LEASE)

    def test_only_the_leader_sets_it_and_only_since_version_5(self):
        command = encode_throttle(Allowance(0, 1, 1, 0))
        self.assertEqual(self.one(command)[0], Status.UNKNOWN)
        self.assertEqual(self.one(commands.encode_execute([command]))[0], Status.UNKNOWN)
        self.machine.state_version = 4
        self.assertEqual(self.throttle(), [Status.UNKNOWN])
        self.assertFalse(self.machine.executor.throttle.is_on)
