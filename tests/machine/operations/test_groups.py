"""Groups: order within a group, turns between groups, and every way to leave."""

from raftnet.wire import commands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import (
    Overflow,
    encode_ack,
    encode_inspect,
    encode_lease,
    encode_purge,
    encode_purge_with,
    encode_redrive,
    encode_reject,
    encode_release,
    newest_form,
)
from tests.machine.driver import A
from tests.machine.jobcase import JobCase, send_command


class OrderTest(JobCase):
    def test_one_of_each_group_is_ready(self):
        self.grouped("a1 a2 a3 b1 b2")
        self.put(b"x")
        details = self.details()
        self.assertEqual(
            (details.ready, details.behind, details.groups, details.held_bytes), (3, 3, 2, 11)
        )
        a1, b1, _ = self.lease(10)
        self.assertEqual(self.ready(), "")
        self.ack(b1, a1)
        self.assertEqual(self.ready(), "b2 a2")

    def test_groups_take_turns_in_a_dequeue(self):
        self.grouped("a1 a2 a3 a4 b1 b2 c1")
        self.assertEqual(self.take(), "a1 b1 c1 a2 b2 a3 a4")
        self.assertNotIn(b"q", self.machine.executor.queues.by_name)

    def test_a_backlog_that_spans_several_chunks(self):
        counts = {b"a": 700, b"b": 2, b"c": 900, b"d": 1, b"e": 300}
        for group, count in counts.items():
            self.send(*[b"%b%d" % (group, number) for number in range(count)], group=group)
        self.assertEqual(
            self.take(2_000).encode().split(),
            [
                b"%b%d" % (group, number)
                for number in range(900)
                for group, count in counts.items()
                if number < count
            ],
        )

    def test_priority_never_reorders_a_group(self):
        self.grouped("a1 b1")
        self.grouped("a2 c1", priority=5)
        self.assertEqual(self.take(), "c1 a1 a2 b1")

    def test_a_delayed_message_joins_when_its_delay_ends(self):
        self.grouped("a1", delay_ms=50)
        self.grouped("a2 a3")
        self.clock(50)
        self.assertEqual(self.take(), "a2 a3 a1")

    def test_a_retry_holds_up_only_its_own_group(self):
        for come_back in (
            lambda leased: self.nack(leased, 50),
            lambda _: None,
            lambda leased: self.outcomes(encode_release([leased[:2]], 50)),
        ):
            self.start()
            self.grouped("a1 a2 b1 b2")
            come_back(*self.lease(lease_ms=50))
            self.assertEqual(self.take(at=49), "b1 b2")
            self.check_invariants()
            self.assertEqual(self.take(at=50), "a1 a2")

    def test_a_raised_limit_is_reached_gradually_and_nobody_jumps_the_line(self):
        self.grouped("a1 a2 a3 a4 a5 a6")
        self.configure(group_limit=3)
        self.grouped("a7")
        for ready in ("a1", "a2 a3", "a3 a4 a5", "a4 a5 a6"):
            self.assertEqual(self.ready(), ready)
            self.take(1)
        self.configure(group_limit=1)
        self.grouped("a8")
        self.assertEqual((self.take(2), self.ready()), ("a5 a6", "a7"))

    def test_a_limit_of_0_lets_all_in(self):
        self.configure(group_limit=0)
        self.grouped("a1 a2 a3")
        self.assertEqual(self.ready(), "a1 a2 a3")

    def test_an_ack_serves_a_waiter_while_other_leases_remain(self):
        self.grouped("a1 a2 b1")
        a1, _ = self.lease(2)
        self.wait(1)
        self.assertEqual(self.served(encode_ack([a1[:2]])), [1])

    def test_rows_tell_the_group_also_to_a_retry(self):
        self.send(b"1", group=b"g", keep_ms=7)
        self.put(b"2")
        _, rows = queueresults.decode_inspect_with_result(
            self.fine(newest_form(encode_inspect(b"q", 5)))
        )
        self.assertEqual([(row.group, row.keep_ms) for row in rows], [(b"g", 7), (b"", 0)])
        command = newest_form(encode_lease(b"q", 100, 5))
        reply = self.ask(A, 1, command)
        _, rows = queueresults.decode_lease_with_result(reply.results[0][1])
        self.assertEqual([(row.group, row.keep_ms) for row in rows], [(b"g", 7), (b"", 0)])
        self.assertEqual(self.ask(A, 1, command), reply)

    def test_long_group_names_count_against_the_size_of_a_reply(self):
        self.start(result_bytes_max=1_000, message_bytes_max=100)
        for number in range(10):
            self.send(b"", group=b"%255d" % number)
        self.assertLess(len(self.fine(newest_form(encode_lease(b"q", 100, 10)))), 1_000)


class LeavingTest(JobCase):
    def test_time_to_live_ends_a_message_inside_or_behind(self):
        self.grouped("a1", ttl_ms=20)
        self.grouped("a2", ttl_ms=10)
        self.grouped("a3 a4", ttl_ms=30)
        self.clock(10)
        self.assertEqual((self.ready(), self.details().behind), ("a1", 2))
        self.clock(20)
        self.assertEqual(self.ready(), "a3")
        self.clock(30)
        self.assertNotIn(b"q", self.machine.executor.queues.by_name)

    def test_a_delayed_message_that_expires_lets_nobody_in(self):
        self.grouped("a1", delay_ms=5, ttl_ms=5)
        self.grouped("a2 a3")
        self.clock(10)
        self.assertEqual(self.ready(), "a2")

    def test_dead_letters_are_all_ready_and_rejoin_at_the_end(self):
        self.grouped("a1 a2 a3 a4")
        for _ in range(2):
            self.outcomes(encode_reject([self.lease()[0][:2]]))
        self.assertEqual((self.ready(b"q.dead"), self.ready()), ("a1 a2", "a3"))
        self.fine(encode_redrive(b"q.dead"))
        self.assertEqual(self.take(), "a3 a4 a1 a2")

    def test_a_moved_message_lets_the_next_in_and_keeps_its_group(self):
        self.grouped("a1 a2")
        for _ in range(2):
            self.fine(encode_redrive(b"q", b"r"))
        self.assertEqual((self.ready(b"r"), self.take(queue=b"r")), ("a1", "a1 a2"))

    def test_messages_behind_count_for_the_maxima(self):
        self.configure(messages_max=3)
        self.grouped("a1 a2 a3")
        self.assertEqual(self.one(send_command(b"b1", group=b"b")), (Status.FULL, b"messages_max"))
        self.configure(overflow=Overflow.DEAD_LETTER)
        self.grouped("a4")
        self.assertEqual((self.ready(b"q.dead"), self.take()), ("a1", "a2 a3 a4"))

    def test_overflow_takes_messages_behind_if_none_is_ready(self):
        for maximum in ({"messages_max": 3}, {"bytes_max": 6}):
            with self.subTest(maximum):
                self.start()
                self.configure(overflow=Overflow.DEAD_LETTER, **maximum)
                self.grouped("a1 a2 a3")
                (a1,) = self.lease()
                self.assert_undone(send_command(b"a4", b"a5", group=b"a"))
                self.grouped("a4 a5 a6")
                self.assertEqual(
                    self.one(send_command(b"a7", b"a8", b"a9", group=b"a"))[0], Status.FULL
                )  # the lease stays
                self.assertEqual((self.ready(b"q.dead"), self.ready()), ("a2 a3 a4", ""))
                self.ack(a1)
                self.assertEqual(self.take(), "a5 a6")

    def test_overflow_takes_ready_messages_then_the_own_group_then_the_first_group(self):
        self.configure(messages_max=7, overflow=Overflow.DEAD_LETTER)
        self.grouped("b1 a1 b2 b3 a2 a3")
        self.lease(2)
        self.grouped("c1 b4 b5")
        self.put(b"plain")
        self.assertEqual((self.ready(b"q.dead"), self.ready()), ("c1 b2 a2", "plain"))

    def test_overflow_of_messages_behind_is_bounded(self):
        self.send(*[b"m"] * 100, group=b"a")
        self.lease()
        self.configure(messages_max=2, overflow=Overflow.DEAD_LETTER)
        self.grouped("a1")
        self.assertEqual(len(self.bodies(b"q.dead")), 17)

    def test_a_subscriber_with_a_stuck_group_does_not_block_its_topic(self):
        self.configure(messages_max=2, overflow=Overflow.DEAD_LETTER)
        self.subscribe(b"q")
        self.subscribe(b"r")
        self.grouped("a1", queue=b"t")
        self.lease()
        self.grouped("a2 a3 a4", queue=b"t")
        self.assertEqual((self.take(queue=b"r"), self.ready(b"q.dead")), ("a1 a2 a3 a4", "a2 a3"))

    def test_a_job_behind_fails_when_it_overflows(self):
        self.configure(messages_max=2, overflow=Overflow.DEAD_LETTER)
        _, second = self.send(b"a1", b"a2", group=b"a", keep_ms=1_000)
        self.lease()
        self.grouped("a3")
        self.assertEqual(
            self.machine.executor.kv.by_key[b"q/jobs/%d" % second].value, b"failed\ndead"
        )

    def test_overflow_spares_messages_behind_before_state_version_5(self):
        self.machine.state_version = 4
        self.configure(messages_max=2, overflow=Overflow.DEAD_LETTER)
        self.grouped("a1 a2")
        self.lease()
        self.assertEqual(self.one(send_command(b"a3", group=b"a")), (Status.FULL, b"messages_max"))

    def test_purge_spares_a_lease_which_still_holds_its_group(self):
        self.grouped("a1 a2 b1 b2 c1")
        self.grouped("a9", delay_ms=500)
        a1, b1 = self.lease(2)
        self.nack(b1, 500)
        self.assertEqual(queueresults.decode_purge_result(self.fine(encode_purge(b"q", 1))), (1, 4))
        self.assertEqual(queueresults.decode_purge_result(self.fine(encode_purge(b"q", 9))), (4, 0))
        self.grouped("a3 b3")
        self.assertEqual(self.ready(), "b3")
        self.ack(a1)
        self.assertEqual(self.ready(), "b3 a3")

    def test_a_transaction_sees_what_it_let_in(self):
        self.grouped("a1 a2")
        (a1,) = self.lease()
        _, (_, payload) = commands.decode_execute_result(
            self.fine(
                commands.encode_execute([encode_ack([a1[:2]]), commands.encode_dequeue(b"q")])
            )
        )
        self.assertEqual(self.texts(payload), [b"a2"])

    def test_a_failed_transaction_undoes_every_change(self):
        self.grouped("a1 a2 b1 b2 c1 c2 d1", ttl_ms=900, keep_ms=5)
        a1, b1 = self.lease(2)
        self.assert_undone(
            encode_ack([a1[:2]]),
            send_command(b"a3", b"a4", group=b"a"),
            encode_reject([b1[:2]]),
            encode_redrive(b"q.dead"),
            commands.encode_dequeue(b"q", 3),
            send_command(b"e1", group=b"e"),
        )
        self.assert_undone(encode_release([a1[:2]], 9), encode_purge_with(b"q", 100, True))
