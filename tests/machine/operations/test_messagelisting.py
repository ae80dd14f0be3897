"""LIST_MESSAGES and WAITERS: order, pages, search, and the bounds on work and size."""

import random

from raftnet.wire import commands, listings, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.listings import DELAYED, START, Counts, Query, State, Waiter
from raftnet.wire.messagecommands import encode_promote
from tests.machine.driver import state_of
from tests.machine.operations.test_messageoperations import MessageCase
from tests.machine.test_cost import count_bytecodes

ALL = "urgent returned plain expiring inside scheduled retrying leased behind"


class ListingTest(MessageCase):
    def pages(self, **query):
        """Yield the bodies on each page, up to the last."""
        after = None
        while after != START:
            page = self.page(after=after or START, **query)
            yield [each.message.decode() for each in page.messages]
            after = page.following

    def test_order_states_and_counts(self):
        self.fill()
        before = state_of(self.machine)
        for states, expected in (
            (listings.ALL_STATES, ALL),
            (State.READY, "urgent returned plain expiring inside"),
            (DELAYED, "scheduled retrying"),
            (State.SCHEDULED, "scheduled"),
            (State.RETRYING | State.BEHIND, "retrying behind"),
            (State.LEASED, "leased"),
        ):
            self.assertEqual(self.listed(states=states), expected)
            self.assertEqual(self.page(states=states).counts, Counts(5, 1, 1, 1, 1))
            for limit in (1, 2, 4):
                found = [body for page in self.pages(states=states, limit=limit) for body in page]
                self.assertEqual(found, expected.split())
        self.assertEqual(state_of(self.machine), before)
        self.assertEqual(self.page(b"none"), (0, Counts(), START, [], 0))

    def test_pages_of_plain_messages_equal_those_of_a_search_that_finds_all(self):
        chance = random.Random(1)
        for step in range(30):
            self.clock(step * 10)
            bodies = [b"x" * chance.choice((1, 5, 3_000)) for _ in range(chance.randint(1, 5))]
            self.send(*bodies, queue=chance.choice((b"q", b"q", b"gaps")), priority=step % 7 // 6)
        for query in ({"limit": 7}, {"limit": 1_000}, {"limit": 7, "body_bytes_max": 5}):
            after = None
            while after != START:
                page = self.page(after=after or START, **query)
                searched = self.page(after=after or START, find=b"x", **query)
                self.assertEqual(page, searched)
                self.assertEqual(list(map(vars, page.messages)), list(map(vars, searched.messages)))
                after = page.following

    def test_an_id_is_found_in_any_state(self):
        self.clock(10)
        ids = self.fill()
        found = {body: self.page(id=number).messages[0] for body, number in ids.items()}
        self.assertEqual(
            [vars(each) for each in found.values()], [vars(each) for each in self.page().messages]
        )
        self.assertEqual({each.sent_ms for each in found.values()}, {10})
        self.assertEqual(
            [
                (each.state, each.retrying, each.due_ms, each.deliveries, each.consumer, each.group)
                for each in map(found.get, ("plain", "scheduled", "retrying", "leased", "behind"))
            ],
            [
                ("ready", False, 0, 0, b"", b""),
                ("delayed", False, 510, 0, b"", b""),
                ("delayed", True, 710, 1, b"", b""),
                ("leased", False, 9_010, 1, b"me", b""),
                ("behind", False, 0, 0, b"", b"g"),
            ],
        )
        self.assertEqual((found["leased"].delivery, found["leased"].taken_ms), (2, 10))
        for query in (
            {"id": 99},
            {"id": ids["plain"], "states": DELAYED},
            {"id": ids["plain"], "find": b"other"},
        ):
            self.assertEqual(self.page(**query)[2:4], (START, []))

    def test_a_message_that_is_released_with_a_delay_is_waiting(self):
        self.enqueue(b"q", b"new", b"failed", b"waited")
        new, failed, waited = self.lease(3)
        self.nack(failed)
        self.fine(queuecommands.encode_release([new[:2], self.lease()[0][:2]], 50))
        self.fine(queuecommands.encode_release([waited[:2]], 50))
        self.promote(waited[0])
        self.nack(self.lease()[0], 70)
        self.assertEqual(self.listed(states=State.WAITING), "failed new")
        self.assertEqual(self.listed(states=State.RETRYING | listings.TELL_WAITING), "waited")
        self.assertEqual(
            list(self.pages(states=sum(State), limit=2)), [["failed", "new"], ["waited"]]
        )
        page = self.page(states=sum(State))
        self.assertEqual(
            [(each.state, each.retrying, each.waiting) for each in page.messages],
            2 * [("delayed", False, True)] + [("delayed", True, False)],
        )
        self.assertEqual((page.counts, page.waiting), (Counts(retrying=3), 2))
        old = self.page(states=State.RETRYING)  # as the clients of state version 4 ask
        self.assertEqual(([each.retrying for each in old.messages], old.waiting), (3 * [True], 0))

    def test_an_aborted_transaction_leaves_a_message_waiting(self):
        self.enqueue(b"q", b"a", b"b")
        first, second = self.lease(2)
        self.fine(queuecommands.encode_release([first[:2]], 50))
        ((status, _),) = self.do(
            commands.encode_execute(
                [
                    encode_promote(b"q", [first[0]]),
                    queuecommands.encode_release([second[:2]], 50),
                    queuecommands.encode_ack([(0, 0)]),
                ]
            )
        )
        self.assertEqual((status, self.listed(states=State.WAITING)), (Status.ABORTED, "a"))

    def test_state_version_4_has_no_waiting_messages(self):
        self.machine.state_version = 4
        self.enqueue(b"q", b"a")
        self.fine(queuecommands.encode_release([self.lease()[0][:2]], 50))
        for states in (State.WAITING, State.READY | listings.TELL_WAITING):
            command = listings.encode_list_messages(Query(b"q", states, limit=0))
            self.assertEqual(self.do(command), [(Status.MALFORMED, b"")])
        self.machine.state_version = 5
        self.assertEqual(self.listed(states=State.RETRYING | listings.TELL_WAITING), "a")

    def test_search(self):
        self.fill()
        for text, expected in (
            (b"keyerror", "retrying"),
            (b"PLAI", "plain"),
            (b"me", ""),
            (b"ed", "returned scheduled leased"),
            (b"lease expired", ""),
        ):
            self.assertEqual(self.listed(find=text), expected)
        self.clock(9_000)
        self.assertEqual(self.listed(find=b"Lease Expired"), "leased")

    def test_previews_do_not_limit_a_search(self):
        self.enqueue(b"q", b"a long body")
        for reason in (b"first", b"second"):
            self.nack(self.lease()[0], 0, reason)
        for text, events_max, reasons in ((b"body", 0, []), (b"first", 1, [b"second"])):
            (found,) = self.page(find=text, body_bytes_max=3, events_max=events_max).messages
            self.assertEqual(
                (found.message, found.size, [event.text for event in found.history]),
                (b"a l", 11, reasons),
            )

    def test_pages_miss_and_repeat_no_message_that_stays_while_others_come_and_go(self):
        for seed in range(5):
            self.start()
            chance = random.Random(seed)
            self.enqueue(b"q", *[b"m"] * 12)
            for leased in self.lease(8, lease_ms=9_000)[:4]:
                self.nack(leased, chance.choice((0, 500)))
            self.add_some(chance, 30)
            stayed = {each.id: each.position for each in self.page(limit=1_000).messages}
            seen, after = [], None
            while after != START:
                page = self.page(after=after or START, limit=3)
                seen += [(each.id, each.position) for each in page.messages]
                after = page.following
                self.cancel(seen[-1][0], chance.choice(list(stayed)))  # also the cursor's own
                self.promote(chance.choice(list(stayed)))
                self.add_some(chance, 1)
                now = {each.id: each.position for each in self.page(limit=1_000).messages}
                stayed = {key: at for key, at in stayed.items() if now.get(key) == at}
            self.assertEqual(
                {at.state for at in stayed.values()} | {State.RETRYING},
                set(State) - {State.WAITING},
            )
            self.assertEqual([each for each in seen if each[0] in stayed], list(stayed.items()))

    def add_some(self, chance, count):
        for _ in range(count):
            self.send(
                b"m",
                **chance.choice(
                    (
                        {},
                        {"priority": 1},
                        {"ttl_ms": 9_000},
                        {"delay_ms": chance.choice((400, 600))},
                        {"group": b"g"},
                        {"group": b"h"},
                    )
                ),
            )

    def test_messages_events_and_kilobytes_bound_a_page(self):
        self.start(page_work_max=4)
        self.enqueue(b"q", *[b"m"] * 9, b"hit")
        self.assertEqual(list(self.pages(find=b"hit")), [[], [], ["hit"]])
        self.nack(self.lease()[0])
        self.assertEqual([len(page) for page in self.pages()], [3, 4, 3])
        self.enqueue(b"large", bytes(9_000), bytes(1_024), bytes(2_047), b"")
        self.assertEqual([len(page) for page in self.pages(queue=b"large")], [1, 2, 1])
        self.put(*[b"m"] * 5, delay_ms=50)
        self.assertEqual(list(self.pages(states=State.RETRYING)), [[], []])

    def test_the_work_does_not_grow_with_the_queue(self):
        def work(count):
            self.start(page_work_max=20)
            self.enqueue(b"q", *[b"m"] * count)
            self.put(*[b"m"] * count, delay_ms=50)
            return count_bytecodes(
                lambda: (
                    self.page(id=count - 1),
                    self.page(id=2 * count),
                    self.page(find=b"x"),
                    self.page(states=State.RETRYING),
                    self.cancel(count - 1, 2 * count),
                )
            )

        self.assertLess(work(5_000), 1.05 * work(50))
        self.start()

    def test_a_page_ends_where_the_reply_is_full(self):
        self.start(result_bytes_max=2_000, message_bytes_max=1_000)
        self.enqueue(b"q", *[b"%500d" % number for number in range(5)])
        self.assertEqual([list(map(int, page)) for page in self.pages()], [[0, 1], [2, 3], [4]])
        command = listings.encode_list_messages(Query(b"q"))
        self.assert_results(
            self.do(command, command, commands.encode_size(b"q")),
            Status.OK,
            Status.REPLY_FULL,
            Status.REPLY_FULL,
        )

    def test_limits(self):
        self.start(listings_per_request_max=2, shown_count_max=5)
        for encode in (
            lambda limit: listings.encode_list_messages(Query(b"q", limit=limit)),
            lambda limit: listings.encode_waiters(b"q", limit),
        ):
            self.assert_results(
                self.do(*map(encode, (0, 6, 5, 1, 1))),
                Status.LIMIT,
                Status.LIMIT,
                Status.OK,
                Status.OK,
                Status.REPLY_FULL,
            )

    def test_waiters_are_listed_in_the_order_in_which_they_are_served(self):
        def waiters(limit):
            return listings.decode_waiters_result(self.fine(listings.encode_waiters(b"q", limit)))

        self.assertEqual(waiters(9), (0, []))
        self.wait(2, queuecommands.encode_lease(b"q", 500, 3, 9_000, b"host:1"))
        self.wait(1)
        self.assertEqual(waiters(1), (2, [Waiter(b"host:1", 3, 500)]))
        self.enqueue(b"q", b"m")
        self.assertEqual(waiters(9), (1, [Waiter(b"", 1, 0)]))
