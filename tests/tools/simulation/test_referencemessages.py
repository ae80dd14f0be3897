"""The reference model's cancel, promote and listings, and how their replies are judged."""

import unittest

from raftnet.config import MachineConfig
from raftnet.wire import commands, jobs, kvcommands, listings, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.listings import START, Counts, Query, State, Waiter
from raftnet.wire.messagecommands import (
    IdOutcome,
    encode_cancel_messages,
    encode_promote,
)
from raftnet.wire.transactions import decode_aborted_result
from tests.tools.simulation.courses import B, Course
from tests.tools.simulation.test_reference import ReferenceTestCase
from tools.simulation.promises import InvariantError

DONE, UNKNOWN, LEASED, READY, BEHIND = IdOutcome


class MessagesTest(ReferenceTestCase):
    def send(self, *messages, **options):
        self.assertEqual(
            self.ask_one(jobs.encode_send(jobs.Send(b"q", list(messages), **options)))[0], Status.OK
        )

    def page(self, **options):
        command = listings.encode_list_messages(Query(b"q", **options))
        return listings.decode_page(self.course.read(command)[1])

    def result(self, number):
        payload = self.ask_one(kvcommands.encode_kv_get(jobs.job_key(b"q", number)))[1]
        return kvcommands.decode_kv_get_result(payload)[2]

    def fill(self):
        """Make 1 leased, 2 retrying, 3 ready, 4 behind it, and 5 scheduled."""
        self.send(b"1", b"2")
        self.send(b"3", b"4", group=b"g", keep_ms=9_000)
        self.send(b"5", delay_ms=5_000, ttl_ms=700)
        self.ask(queuecommands.encode_nack([self.lease(2)[1][0]], 2_000, b"KeyError"))

    def test_cancel_removes_all_but_leased_messages(self):
        self.fill()
        self.assertEqual(
            self.outcomes(encode_cancel_messages(b"q", [1, 2, 4, 3, 5, 5, 99])),
            [LEASED, DONE, DONE, DONE, DONE, DONE, UNKNOWN],
        )
        self.assertEqual(self.page().counts, Counts(leased=1))

    def test_a_cancelled_job_fails_and_its_group_continues(self):
        self.send(b"1", b"2", group=b"g", keep_ms=9_000)
        self.ask(queuecommands.encode_nack([self.lease()[0][0]], 2_000, b"an earlier reason"))
        self.ask(encode_cancel_messages(b"q", [1]))
        self.assertEqual((self.result(1), self.taken()), (b"failed\ncancelled", [b"2"]))

    def test_promote_ends_delays_and_starts_the_time_to_live(self):
        self.fill()
        self.assertEqual(
            self.outcomes(encode_promote(b"q", [5, 1, 2, 3, 4, 5, 99])),
            [DONE, LEASED, DONE, READY, BEHIND, DONE, UNKNOWN],
        )
        page = self.page(id=5)
        self.assertEqual(page.messages[0].expires_ms, page.now_ms + 700)
        self.assertEqual(self.taken(), [b"3", b"5", b"2", b"4"])

    def test_a_promoted_message_waits_for_its_group(self):
        self.send(b"1", group=b"g")
        self.send(b"2", group=b"g", delay_ms=5_000)
        self.ask(encode_promote(b"q", [2]))
        self.assertEqual([one.state for one in self.page().messages], ["ready", "behind"])

    def test_an_aborted_transaction_changes_nothing(self):
        self.fill()
        before = self.page().messages
        for last, status in (
            (encode_cancel_messages(b"q", [2, 1]), Status.WRONG_STATE),
            (encode_promote(b"q", [4]), Status.WRONG_STATE),
            (queuecommands.encode_ack([(9, 9)]), Status.STALE),
        ):
            _, payload = self.ask_one(
                commands.encode_execute(
                    [encode_cancel_messages(b"q", [3]), encode_promote(b"q", [5]), last]
                )
            )
            self.assertEqual(decode_aborted_result(payload)[:2], (2, status))
            self.assertEqual(
                [(one, one.position) for one in self.page().messages],
                [(one, one.position) for one in before],
            )
            self.assertEqual(self.result(3), jobs.PENDING)

    def test_a_message_released_with_a_delay_is_waiting(self):
        self.send(b"1")
        self.ask(queuecommands.encode_release([self.lease()[0][0]], 2_000))
        self.assertEqual(self.page().counts, Counts(retrying=1))
        page = self.page(states=State.WAITING)
        self.assertEqual(([one.waiting for one in page.messages], page.waiting), ([True], 1))

    def test_pages_list_each_state_in_order_and_continue_after_a_removed_message(self):
        self.fill()
        first = self.page(limit=2)
        self.ask(encode_cancel_messages(b"q", [2]))
        rest = self.page(after=first.following)
        self.assertEqual((first.counts, rest.following), (Counts(1, 1, 1, 1, 1), START))
        self.assertEqual([one.id for one in first.messages + rest.messages], [3, 2, 5, 1, 4])

    def test_a_search_finds_reasons_and_examines_a_bounded_amount(self):
        self.course = Course(MachineConfig(page_work_max=3))
        self.fill()
        self.assertEqual([one.id for one in self.page(find=b"keyerror").messages], [2])
        self.send(b"." * 2_048, priority=1)
        page = self.page(find=b"keyerror")
        self.assertEqual((page.messages, page.following.number), ([], 1))

    def test_waiters_are_listed_in_order(self):
        self.ask(queuecommands.encode_lease(b"q", 500, 2, 9_000, b"me"))
        self.course.ask(commands.encode_dequeue(b"q", 1, 9_000), session=B)
        payload = self.course.read(listings.encode_waiters(b"q", 1))[1]
        self.assertEqual(listings.decode_waiters_result(payload), (2, [Waiter(b"me", 2, 500)]))

    def test_the_time_of_a_page_that_was_read_may_be_later_but_not_earlier(self):
        self.fill()
        command = listings.encode_list_messages(Query(b"q"))
        status, payload = self.course.read(command)
        self.course.read(command, lie=(status, listings.with_time(payload, 10**6)))
        self.course.history.check()
        self.course.read(command, lie=(status, bytes(8) + payload[8:]))
        with self.assertRaisesRegex(InvariantError, "work conservation: caller read"):
            self.course.history.check()


if __name__ == "__main__":
    unittest.main()
