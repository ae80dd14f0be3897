"""CANCEL_MESSAGES, PROMOTE and PROMOTE_WITH, and the search for plain messages by id."""

import random
from unittest import mock

from raftnet.machine.contents import plainbyid, senttimes
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    listings,
    queuecommands,
    transactions,
)
from raftnet.wire.commands import Status
from raftnet.wire.messagecommands import (
    IdOutcome,
    NewDelay,
    decode_id_outcomes,
    encode_cancel_messages,
    encode_promote,
)
from tests.machine.contents.test_eventcounts import events_of
from tests.machine.driver import contents_of, state_of
from tests.machine.jobcase import JobCase
from tests.machine.snapshot.test_state import copy_of

DONE, UNKNOWN, LEASED, READY, BEHIND = IdOutcome


class MessageCase(JobCase):
    """A machine with words for single messages. Each test ends with a snapshot's round trip."""

    def tearDown(self):
        super().tearDown()
        original, self.machine = self.machine, copy_of(self.machine)
        self.assertEqual(state_of(self.machine), state_of(original))
        self.check_invariants()

    def cancel(self, *ids, queue=b"q", at=None):
        return decode_id_outcomes(self.fine(encode_cancel_messages(queue, ids), at))

    def promote(self, *ids, at=None):
        return decode_id_outcomes(self.fine(encode_promote(b"q", ids), at))

    def page(self, queue=b"q", **query):
        status, payload = self.machine.read(
            listings.encode_list_messages(listings.Query(queue, **query))
        )
        self.assertEqual(status, Status.OK)
        return listings.decode_page(payload)

    def listed(self, **query):
        """Return the bodies on a page as one text."""
        return b" ".join(each.message for each in self.page(**query).messages).decode()

    def fill(self):
        """Create a message in each state, and return their ids by body."""
        self.enqueue(b"q", b"retrying", b"leased", b"returned", b"plain")
        retrying, _, returned = self.lease(3, lease_ms=9_000)
        self.nack(retrying, 700, b"KeyError: 'user'")
        self.nack(returned)
        self.put(b"urgent", priority=2)
        self.put(b"expiring", ttl_ms=8_000)
        self.put(b"scheduled", delay_ms=500)
        self.send(b"inside", b"behind", group=b"g", keep_ms=60_000)
        return {each.message.decode(): each.id for each in self.page().messages}

    def job(self, number):
        payload = self.fine(kvcommands.encode_kv_get(jobs.job_key(b"q", number)))
        return kvcommands.decode_kv_get_result(payload).value


class CancelTest(MessageCase):
    def test_it_removes_one_message_in_any_state_but_leased(self):
        for body in self.fill():
            with self.subTest(body):
                self.start()
                ids = self.fill()
                self.assertEqual(self.cancel(ids[body]), [LEASED if body == "leased" else DONE])
                self.assertEqual(set(self.listed().split()), set(ids) - {body} | {"leased"})
                self.tearDown()

    def test_outcomes_follow_the_ids(self):
        ids = self.fill()
        self.enqueue(b"other", b"x")
        other = self.page(b"other").messages[0].id
        plain = ids["plain"]
        self.assertEqual(
            self.cancel(plain, 0, ids["leased"], other, plain, 2**64 - 1),
            [DONE, UNKNOWN, LEASED, UNKNOWN, DONE, UNKNOWN],
        )
        self.assertEqual(self.cancel(plain), [UNKNOWN])
        self.assertEqual(self.cancel(other, queue=b"none"), [UNKNOWN])
        self.assertEqual(events_of(self.machine, b"q")["dropped"], 1)

    def test_an_emptied_queue_vanishes_with_its_deadlines(self):
        self.put(b"a", delay_ms=50)
        self.put(b"b", ttl_ms=70)
        self.assertEqual(self.cancel(1), [DONE])
        self.assertEqual(self.machine.next_deadline_ms(), 70)
        self.assertEqual(self.cancel(2), [DONE])
        self.assertEqual(
            (self.machine.executor.queues.by_name, self.machine.next_deadline_ms()), ({}, None)
        )

    def test_a_job_fails_and_its_group_continues(self):
        first, second, _ = self.send(b"1", b"2", b"3", group=b"g", keep_ms=500)
        self.nack(self.lease()[0], 900, b"an earlier reason")
        self.cancel(second)
        self.assertEqual(self.ready(), "")
        self.wait(7)
        self.assertEqual(self.served(encode_cancel_messages(b"q", [first])), [7])
        self.assertEqual([self.job(first), self.job(second)], [b"failed\ncancelled"] * 2)

    def test_a_scheduled_message_has_no_place_in_its_group(self):
        self.grouped("g1 g2")
        self.cancel(*self.send(b"g3", group=b"g", delay_ms=50))
        self.assertEqual(self.ready(), "g1")

    def test_a_dead_letter_keeps_its_job_result(self):
        (job,) = self.send(b"1", group=b"g", keep_ms=500)
        self.fine(queuecommands.encode_reject([self.lease()[0][:2]], b"no host"))
        self.assertEqual(self.cancel(job) + self.cancel(job, queue=b"q.dead"), [UNKNOWN, DONE])
        self.assertEqual(self.job(job), b"failed\nno host")

    def test_the_others_keep_their_send_times(self):
        for priority in (0, 3):
            self.start()
            for at in (10, 20, 20, 30, 40):
                self.fine(queuecommands.encode_enqueue_with(b"q", [b"m"], priority), at)
            self.cancel(2, 4, 5)
            self.fine(queuecommands.encode_enqueue_with(b"q", [b"m"], priority), 40)
            self.assertEqual([each.sent_ms for each in self.page().messages], [10, 20, 40])
            self.tearDown()

    def test_send_times_do_not_pile_up_after_a_head_that_stays(self):
        for at in range(1, 300):
            self.fine(commands.encode_enqueue(b"q", [b"m"]), at)
            if at not in (1, 50, 200):
                self.cancel(at)
        self.assertLess(len(self.machine.executor.queues.by_name[b"q"].sent), senttimes.SPARE + 20)
        self.assertEqual([each.sent_ms for each in self.page().messages], [1, 50, 200])


class PromoteTest(MessageCase):
    def test_only_delayed_messages_move_to_the_tail_in_the_order_of_the_ids(self):
        ids = self.fill()
        bodies = (
            "scheduled",
            "plain",
            "urgent",
            "returned",
            "leased",
            "behind",
            "retrying",
            "scheduled",
        )
        self.assertEqual(
            self.promote(*map(ids.get, bodies), 99),
            [DONE, READY, READY, READY, LEASED, BEHIND, DONE, DONE, UNKNOWN],
        )
        self.assertEqual(self.ready(), "urgent returned plain expiring inside scheduled retrying")
        (retried,) = self.page(id=ids["retrying"]).messages
        self.assertEqual((retried.deliveries, len(retried.history)), (1, 1))
        self.assertEqual(self.machine.next_deadline_ms(), 8_000)

    def test_it_serves_a_waiter(self):
        self.put(b"a", delay_ms=500)
        self.wait(7)
        self.assertEqual(self.served(encode_promote(b"q", [1])), [7])

    def test_the_time_to_live_starts_now_unless_it_runs_already(self):
        self.put(b"retrying", ttl_ms=900)
        self.nack(self.lease()[0], 800)
        self.put(b"scheduled", delay_ms=500, ttl_ms=100)
        self.promote(1, 2, at=30)
        self.assertEqual([each.expires_ms for each in self.page().messages], [900, 130])
        self.clock(130)
        self.assertEqual(self.ready(), "retrying")

    def test_a_scheduled_message_joins_its_group_and_a_retry_stays_inside(self):
        first, _ = self.send(b"1", b"2", group=b"g")
        self.nack(self.lease()[0], 500)
        (late,) = self.send(b"3", group=b"g", delay_ms=500)
        self.assertEqual(self.promote(late, first), [DONE, DONE])
        self.assertEqual(
            [(each.message, each.state) for each in self.page().messages],
            [(b"1", "ready"), (b"2", "behind"), (b"3", "behind")],
        )


class PromoteWithTest(MessageCase):
    def times(self):
        return {each.id: (each.due_ms, each.expires_ms) for each in self.page().messages}

    def test_the_expiry_moves_with_the_due_time_unless_the_message_was_delivered(self):
        self.put(b"retrying", ttl_ms=900)
        self.nack(self.lease()[0], 800)
        self.put(b"scheduled", delay_ms=500, ttl_ms=100)
        self.fine(encode_promote(b"q", [1, 2], NewDelay(20)), 30)
        self.assertEqual(self.times(), {1: (50, 900), 2: (50, 150)})
        self.assertEqual(self.machine.next_deadline_ms(), 50)
        self.fine(encode_promote(b"q", [1, 2], NewDelay(2000)), 40)
        self.assertEqual(self.times(), {1: (900, 900), 2: (2040, 2140)})
        self.clock(2040)
        self.assertEqual(self.ready(), "scheduled")

    def test_a_delay_since_the_enqueue_may_be_over(self):
        self.clock(10)
        self.put(b"a", b"b", delay_ms=500, ttl_ms=100)
        self.fine(encode_promote(b"q", [1], NewDelay(50, since_enqueue=True)), 30)
        self.fine(encode_promote(b"q", [2], NewDelay(5, since_enqueue=True)), 30)
        self.assertEqual((self.ready(), self.times()), ("b", {1: (60, 160), 2: (0, 130)}))

    def test_a_transaction_undoes_it(self):
        ids = self.fill()
        self.assert_undone(encode_promote(b"q", [ids["scheduled"], ids["retrying"]], NewDelay(9)))
        self.assertEqual(self.machine.next_deadline_ms(), 500)

    def test_refusals(self):
        self.assert_results(
            self.do(
                encode_promote(b"q", [1], NewDelay(1 << 40)),
                encode_promote(b"q", range(1001), NewDelay(1)),
                encode_promote(b"q", [1], NewDelay(1, 2)),
            ),
            Status.LIMIT,
            Status.LIMIT,
            Status.MALFORMED,
        )
        self.machine.state_version = 5
        self.assert_results(self.do(encode_promote(b"q", [1], NewDelay(1))), Status.UNKNOWN)


class BothTest(MessageCase):
    def test_a_transaction_undoes_them(self):
        ids = self.fill()
        free = [number for body, number in ids.items() if body != "leased"]
        events = events_of(self.machine, b"q")
        promote = encode_promote(b"q", [ids["scheduled"], ids["retrying"]])
        self.assert_undone(encode_cancel_messages(b"q", free))
        self.assert_undone(
            promote,
            queuecommands.encode_lease(b"q", 5, 2),
            encode_cancel_messages(b"q", [ids["scheduled"], ids["inside"]]),
        )
        self.assertEqual(events_of(self.machine, b"q"), events)
        self.assertEqual(self.machine.next_deadline_ms(), 500)
        self.clock(500)
        self.assertEqual(self.page(id=ids["scheduled"]).messages[0].state, "ready")

    def test_one_id_that_fails_aborts_a_transaction(self):
        ids = self.fill()
        before = contents_of(self.machine)
        for encode, body, outcome in (
            (encode_cancel_messages, "leased", LEASED),
            (encode_cancel_messages, "", UNKNOWN),
            (encode_promote, "plain", READY),
            (encode_promote, "behind", BEHIND),
        ):
            status, payload = self.one(
                commands.encode_execute(
                    [
                        commands.encode_enqueue(b"q", [b"x"]),
                        encode(b"q", [ids["scheduled"], ids.get(body, 99)]),
                    ]
                )
            )
            position, inner, outcomes = transactions.decode_aborted_result(payload)
            self.assertEqual(
                (status, position, inner, decode_id_outcomes(outcomes)),
                (Status.ABORTED, 1, Status.WRONG_STATE, [DONE, outcome]),
            )
            self.assertEqual(contents_of(self.machine), before)

    def test_limits(self):
        self.start(ids_per_command_max=3, purge_count_max=5)
        for encode in (encode_cancel_messages, encode_promote):
            self.assert_results(
                self.do(*[encode(b"q", range(count)) for count in (0, 4, 3, 3, 2, 1)]),
                Status.MALFORMED,
                Status.LIMIT,
                Status.OK,
                Status.REPLY_FULL,
                Status.OK,
                Status.REPLY_FULL,
            )

    def test_a_long_queue_uses_up_the_work_limit_sooner(self):
        self.start(purge_count_max=4)
        self.enqueue(b"q", *[b""] * 10_002)
        self.assert_results(
            self.do(*[encode_cancel_messages(b"q", [each]) for each in (1, 2, 3)]),
            Status.OK,
            Status.OK,
            Status.REPLY_FULL,
        )
        self.start()

    def test_they_report_to_queue_watches(self):
        self.put(b"a", b"b", delay_ms=50)
        self.enqueue(b"plain", b"c", b"d")
        for queue, command in (
            (b"q", encode_promote(b"q", [1])),
            (b"plain", encode_cancel_messages(b"plain", [4])),
        ):
            watched = self.machine.executor.queue_watch = set()
            self.fine(command)
            self.assertEqual(watched, {queue})

    def test_version_3_knows_none_of_the_operations(self):
        self.machine.state_version = 3
        self.put(b"a", delay_ms=50)
        reads = [
            listings.encode_list_messages(listings.Query(b"q")),
            listings.encode_waiters(b"q", 1),
        ]
        for command in (encode_cancel_messages(b"q", [1]), encode_promote(b"q", [1]), *reads):
            self.assertEqual(
                [*self.do(command, commands.encode_execute([command])), self.machine.read(command)],
                [(Status.UNKNOWN, b"")] * 3,
            )

    def test_plain_messages_are_found_across_the_steps_of_a_search(self):
        self.enterContext(mock.patch.object(plainbyid, "_STEP", 4))
        chance = random.Random(3)
        self.enqueue(b"q", *[b"%d" % number for number in range(1, 61)])
        held = list(range(1, 61))
        while held:
            ids = chance.sample(range(63), chance.choice((1, 2, 9)))
            there = [each for each in ids if each in held]
            self.assertEqual(self.promote(*ids), [READY if n in held else UNKNOWN for n in ids])
            self.assertEqual(
                self.listed(after=listings.Position(1, 0, ids[0]), limit=6),
                " ".join([str(each) for each in held if each > ids[0]][:6]),
            )
            if there:
                self.assertEqual(self.listed(id=there[0]), str(there[0]))
                self.assert_undone(encode_cancel_messages(b"q", there))
            self.assertEqual(self.cancel(*ids), [DONE if n in held else UNKNOWN for n in ids])
            held = [each for each in held if each not in ids]
            self.assertEqual(self.contents(), [b"%d" % each for each in held])
