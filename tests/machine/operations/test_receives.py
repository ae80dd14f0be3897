"""RECEIVE and SETTLE: late receipts, postponed dead letters, and batches of one group."""

from raftnet.config import WireConfig
from raftnet.machine.snapshot.state import StateLoader, encode_state
from raftnet.wire import queuecommands, queueresults, receives, requests
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Outcome, Reason
from raftnet.wire.receives import BATCH, LATE, Settle
from tests.machine.driver import A, B, contents_of
from tests.machine.jobcase import JobCase

DONE, STALE = Outcome.DONE, Outcome.STALE
ACK = None


def receive_command(options, count=10, queue=b"q", wait_ms=0):
    return receives.encode_receive(queue, count, wait_ms, 100, b"me", options)


def settle_command(lease_ms, *leased, queue=b"q"):
    return receives.encode_settle(Settle(queue, [each[:2] for each in leased], lease_ms))


def names(leased):
    return b" ".join(each.message for each in leased).decode()


class ReceiveCase(JobCase):
    def receive(self, options, count=10, queue=b"q"):
        status, payload = self.one(receive_command(options, count, queue))
        self.assertIn(status, (Status.OK, Status.EMPTY))
        return queueresults.decode_lease_with_result(payload)[1] if payload else []

    def settle(self, lease_ms, *leased, queue=b"q"):
        return self.outcomes(settle_command(lease_ms, *leased, queue=queue))

    def expire(self):
        self.clock(self.machine.time_ms + 100)

    def restart(self):
        """Continue with a machine that has loaded a snapshot of this one."""
        loader = StateLoader(self.machine.executor.config, WireConfig())
        for piece in encode_state(self.machine):
            loader.feed(piece)
        before, self.machine = contents_of(self.machine), loader.finish()
        self.assertEqual(contents_of(self.machine), before)


class LateTest(ReceiveCase):
    def test_a_late_receipt_works_only_with_settle_and_only_in_its_queue(self):
        self.put(b"x")
        self.put(b"y", queue=b"other")
        (x,) = self.receive(LATE)
        self.assertEqual(self.settle(ACK, x, queue=b"other"), [STALE])
        self.expire()
        self.restart()
        self.assertEqual(self.ack(x) + self.settle(ACK, x, queue=b"other"), [STALE, STALE])
        self.assertEqual(
            self.settle(ACK, (x.id, x.delivery + 1), (x.id, 0), x, x), [STALE, STALE, DONE, STALE]
        )
        self.assertEqual((self.ready(), self.ready(b"other")), ("", "y"))

    def test_the_next_delivery_of_any_kind_ends_it(self):
        self.put(b"x")
        for deliver in (self.lease, lambda: self.receive(LATE)):
            (first,) = self.receive(LATE)
            self.expire()
            deliver()
            self.assertEqual(self.settle(ACK, first), [STALE])
            self.expire()
            self.assertEqual((self.settle(ACK, first), self.ready()), ([STALE], "x"))

    def test_other_leases_and_a_nack_leave_none(self):
        self.put(b"x", b"y", b"z")
        leased = self.lease() + self.receive(BATCH, 1) + self.receive(LATE)
        self.nack(leased[2])
        self.expire()
        self.assertEqual((self.settle(ACK, *leased), self.ready()), ([STALE] * 3, "x y z"))

    def test_an_extension_resumes_the_same_delivery(self):
        self.put(b"x")
        (x,) = self.receive(LATE)
        self.assertEqual(self.settle(0, x, x), [DONE, DONE])
        self.assertEqual([event.reason for event in self.inspected()[0].history], [Reason.NACKED])
        self.assert_undone(settle_command(50, x), settle_command(ACK, x))
        self.assertEqual((self.settle(100, x), self.ready()), ([DONE], ""))
        self.restart()
        self.expire()
        ((event,),) = [each.history for each in self.inspected()]
        self.assertEqual(
            (event.reason, event.deliveries, event.consumer), (Reason.LEASE_EXPIRED, 1, b"me")
        )

    def test_an_extension_respects_the_limit_of_leases(self):
        self.configure(leased_max=1)
        self.put(b"x")
        (x,) = self.receive(LATE)
        self.put(b"y", priority=1)
        self.expire()
        self.lease()
        self.assertEqual(self.settle(100, x) + self.settle(ACK, x), [STALE, DONE])

    def test_only_the_next_receive_makes_a_dead_letter(self):
        self.configure(delivery_limit=1)
        self.put(b"x", b"y")
        x, y = self.receive(LATE)
        self.expire()
        self.put(b"z")
        self.assertEqual((self.settle(ACK, x), self.ready(b"q.dead")), ([DONE], ""))
        self.assert_undone(receive_command(LATE))
        self.assertEqual((names(self.receive(LATE)), self.settle(ACK, y)), ("z", [STALE]))
        _, (past,) = receives.decode_pasts(self.fine(receive_command(LATE, queue=b"q.dead")))
        self.assertEqual(
            (past.origin, [event.reason for event in past.history]), (b"q", [Reason.LEASE_EXPIRED])
        )

    def test_a_waiter_that_makes_a_dead_letter_serves_the_waiter_for_that(self):
        self.configure(delivery_limit=1)
        self.put(b"x")
        self.receive(LATE)
        self.wait(1, receive_command(LATE, wait_ms=9_000))
        self.wait(2, receive_command(LATE, queue=b"q.dead", wait_ms=9_000))
        self.restart()
        results = [
            requests.decode_reply(reply).results[0]
            for _, _, reply in self.apply(at=self.machine.time_ms + 100).completions
        ]
        self.assertEqual([status for status, _ in results], [Status.EMPTY, Status.OK])
        self.assertEqual(receives.decode_pasts(results[1][1])[1][0].origin, b"q")

    def test_a_retry_gets_the_same_reply(self):
        self.grouped("a1 a2")
        self.nack(self.lease()[0], reason=b"failed")
        for session, wait_ms in ((A, 0), (B, 50)):
            command = receive_command(LATE | BATCH, wait_ms=wait_ms)
            reply = self.ask(session, 1, command)
            self.assertEqual(reply.results[0][0], Status.OK)
            self.assertEqual(self.ask(session, 1, command), reply)
            self.expire()

    def test_invalid_commands(self):
        for command, status in (
            (receive_command(0), Status.MALFORMED),
            (receive_command(4), Status.MALFORMED),
            (receive_command(LATE, 0), Status.LIMIT),
            (receive_command(LATE, wait_ms=1), Status.LIMIT),  # without a session
            (settle_command(2**40, (1, 1)), Status.LIMIT),
            (settle_command(ACK, *[(1, 1)] * 10_001), Status.LIMIT),
        ):
            self.assertEqual(self.one(command)[0], status)


class BatchTest(ReceiveCase):
    def test_a_group_is_held_until_its_whole_batch_has_ended(self):
        self.grouped("a1 b1 a2 a3 a4 b2")
        self.put(b"x")
        self.assert_undone(receive_command(BATCH))
        a1, a2, a3 = self.receive(BATCH, 3)
        self.restart()
        self.assertEqual((names([a1, a2, a3]), names(self.receive(BATCH))), ("a1 a2 a3", "b1 b2 x"))
        self.assertEqual(self.ack(a3, a1), [DONE, DONE])
        self.assertEqual(self.ready(), "")
        self.ack(a2)
        self.assertEqual(self.ready(), "a4")

    def test_messages_return_in_their_order_whatever_ends_their_leases(self):
        self.grouped("a0 a1 a2 a3 a4 a5 a6")
        self.ack(*self.lease())  # so that a1 has a later position than the others
        a1, a2, a3, a4, _ = self.receive(LATE | BATCH, 5)
        self.assert_undone(queuecommands.encode_nack([each[:2] for each in (a3, a1, a2)]))
        self.settle(0, a4)
        self.nack(a2, 150)
        self.outcomes(queuecommands.encode_release([a3[:2]]))
        self.nack(a1)
        self.assertEqual(self.settle(ACK, a4), [STALE])
        for _ in ("a5's lease", "a2's delay"):
            self.restart()
            self.assertEqual(self.ready(), "")
            self.expire()
        self.assertEqual(self.take(), "a1 a2 a3 a4 a5 a6")

    def test_a_returned_batch_lets_other_groups_go_first(self):
        self.grouped("a1 a2 b1")
        self.receive(BATCH, 2)
        self.expire()
        self.assertEqual(names(self.receive(BATCH)), "b1 a1 a2")

    def test_another_group_limit_has_no_batches(self):
        self.configure(group_limit=2)
        self.grouped("a1 a2 a3")
        self.assertEqual(names(self.receive(BATCH)), "a1 a2")

    def test_dead_letters_keep_their_order_and_go_to_one_consumer_at_a_time(self):
        self.configure(delivery_limit=1)
        self.grouped("a1 a2 a3 b1")
        for each in reversed(self.receive(LATE | BATCH)):
            self.settle(0, each)
        self.assertEqual((self.receive(LATE | BATCH), self.ready(b"q.dead")), ([], "b1 a1 a2 a3"))
        _, a1, a2 = self.receive(BATCH, 3, b"q.dead")
        self.restart()
        self.nack(a2)
        self.put(b"x", queue=b"q.dead")
        self.assertEqual(names(self.receive(BATCH, queue=b"q.dead")), "x")
        self.assertEqual(
            self.ask(A, 1, receive_command(BATCH, 1, b"q.dead", 9_000)).results,
            [(Status.EMPTY, b"")],
        )
        self.ack(a1)
        self.assertEqual(names(self.receive(BATCH, queue=b"q.dead")), "a2 a3")

    def test_the_work_of_one_command_is_bounded(self):
        self.start(page_work_max=50)
        self.configure(delivery_limit=1)
        self.put(*[b"x"] * 5)
        self.receive(LATE)
        self.expire()
        self.assertEqual((self.receive(LATE), self.ready(b"q.dead")), ([], "x x"))
