"""RELEASE returns a message without counting the delivery, and REJECT makes it a dead letter."""

from raftnet.machine.snapshot.state import encode_state
from raftnet.wire import commands
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import (
    QUEUE_BACKOFF,
    encode_lease,
    encode_reject,
    encode_release,
)
from raftnet.wire.queueresults import Reason, decode_lease_result
from tests.machine.contents.test_eventcounts import events_of
from tests.machine.driver import A
from tests.machine.operations.test_leases import DEAD_LETTERED, DONE, STALE, QueueCase
from tests.machine.snapshot.test_state import copy_of


def receipts(leased):
    return [each[:2] for each in leased]


class ReleaseTest(QueueCase):
    def release(self, leased, delay_ms=0, at=None):
        return self.outcomes(encode_release(receipts(leased), delay_ms), at)

    def test_the_delivery_is_not_counted_even_at_the_limit(self):
        self.configure(delivery_limit=2)
        self.put(b"1")
        self.nack(*self.lease(), reason=b"no")
        before = self.inspected()
        for _ in range(3):
            leased = self.lease()
            self.assertEqual(leased[0].deliveries, 2)
            self.assertEqual(self.release(leased * 2), [DONE, STALE])
            self.assertEqual(self.inspected(), before)
        self.assertEqual(self.nack(*self.lease()), DEAD_LETTERED)

    def test_messages_keep_their_places_in_a_snapshot_too(self):
        self.enqueue(b"q", b"1", b"2", b"3", b"4")
        self.put(b"urgent", priority=3, ttl_ms=500)
        self.clock(7)
        before = self.inspected()
        *first, last = self.lease(4)
        self.assertEqual(self.release(first[::-1]), [DONE] * 3)
        live, self.machine = self.machine, copy_of(self.machine)
        self.assertEqual(list(encode_state(self.machine)), list(encode_state(live)))
        self.assertEqual(self.release([last]), [DONE])
        self.assertEqual(self.inspected(), before)

    def test_a_delay_moves_the_message_to_the_tail(self):
        self.put(b"1", b"2")
        self.release(self.lease(), 50)
        self.clock(49)
        self.assertEqual(self.bodies(), [b"2"])
        self.clock(50)
        self.assertEqual(
            [(each.message, each.deliveries) for each in self.lease(2)], [(b"2", 1), (b"1", 1)]
        )
        self.assertEqual(
            self.one(encode_release([(1, 1)], QUEUE_BACKOFF)), (Status.LIMIT, b"delay_ms_max")
        )

    def test_the_time_to_live_still_applies(self):
        self.configure(dead_letter=b"d")
        self.put(b"1", ttl_ms=20)
        self.assertEqual(self.release(self.lease(), at=20), [DONE])
        (dead,) = self.inspected(b"d")
        self.assertEqual(
            [(event.reason, event.deliveries) for event in dead.history], [(Reason.TTL_EXPIRED, 0)]
        )

    def test_a_waiting_consumer_gets_the_message(self):
        self.put(b"1")
        leased = self.lease()
        self.ask(A, 1, encode_lease(b"q", 100, 1, 1_000))
        self.release(leased)
        ((status, payload),) = self.ask(A, 1, encode_lease(b"q", 100, 1, 1_000)).results
        self.assertEqual((status, decode_lease_result(payload)), (Status.OK, [(1, 2, 1, b"1")]))

    def test_it_is_not_counted_as_a_failure(self):
        self.put(b"1")
        self.release(self.lease())
        self.assertEqual(events_of(self.machine, b"q"), {"enqueued": 1, "delivered": 1})


class RejectTest(QueueCase):
    def test_the_messages_are_dead_letters_at_once(self):
        self.configure(delivery_limit=0)
        self.put(b"1", b"2", b"3", priority=2)
        first, *others = receipts(self.lease(3))
        self.assertEqual(self.outcomes(encode_reject([first], b"bad")), [DEAD_LETTERED])
        self.assertEqual(
            self.outcomes(encode_reject([first, *others], b"bad")),
            [STALE, DEAD_LETTERED, DEAD_LETTERED],
        )
        self.assertEqual(
            events_of(self.machine, b"q"),
            {
                "enqueued": 3,
                "delivered": 3,
                "returned": 3,
                "returned_nack": 3,
                "dead_lettered": 3,
                "dead_lettered_delivery_limit": 3,
            },
        )
        self.machine = copy_of(self.machine)
        self.assertEqual(self.bodies(b"q.dead"), [b"1", b"2", b"3"])
        for dead in self.inspected(b"q.dead"):
            (event,) = dead.history
            self.assertEqual(
                (dead.origin, dead.priority, event.reason, event.consumer, event.text),
                (b"q", 2, Reason.REJECTED, b"me", b"bad"),
            )

    def test_without_a_dead_letter_queue_the_message_returns_after_the_backoff(self):
        self.put(b"1", queue=b"q.dead")
        self.assertEqual(self.outcomes(encode_reject(receipts(self.lease(1, b"q.dead")))), [DONE])
        self.clock(999)
        self.assertEqual(self.bodies(b"q.dead"), [])
        self.clock(1_000)
        self.assertEqual(self.bodies(b"q.dead"), [b"1"])


class BothTest(QueueCase):
    def test_a_stale_receipt_rolls_a_transaction_back(self):
        self.put(b"1", b"2", b"3")
        held = receipts(self.lease(3))

        def state():
            return self.described(), self.described(b"q.dead"), events_of(self.machine, b"q")

        before = state()
        for encode in (encode_release, encode_reject):
            status, _ = self.one(
                commands.encode_execute([encode(held[:1]), encode([*held[1:], (9, 9)])])
            )
            self.assertEqual((status, state()), (Status.ABORTED, before))
        self.fine(commands.encode_execute([encode_release(held[:1]), encode_reject(held[1:])]))
        self.assertEqual((self.bodies(), self.bodies(b"q.dead")), ([b"1"], [b"2", b"3"]))

    def test_they_are_unknown_before_state_version_4(self):
        self.machine.state_version = 3
        self.put(b"1")
        leased = self.lease()
        for command in (encode_release(receipts(leased)), encode_reject(receipts(leased))):
            self.assertEqual(self.one(command)[0], Status.UNKNOWN)
            self.assertEqual(self.one(commands.encode_execute([command]))[0], Status.UNKNOWN)
        self.assertEqual(self.ack(*leased), [DONE])
