"""Topics: every subscriber gets a copy, or none does."""

import operator

from raftnet.wire import commands, queuecommands, requests, topics
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Overflow
from tests.machine.driver import A, contents_of
from tests.machine.jobcase import JobCase, send_command


class PublishTest(JobCase):
    def setUp(self):
        super().setUp()
        self.assertEqual(
            [self.subscribe(name) for name in (b"b", b"a", b"a")],
            [Status.OK, Status.OK, Status.EMPTY],
        )

    def test_every_kind_of_enqueue_is_copied_and_returns_the_first_subscribers_ids(self):
        one = commands.encode_enqueue(b"t", [b"m"])
        with_options = queuecommands.encode_enqueue_with(b"t", [b"m"])
        self.ask(A, 1, commands.encode_size(b"t"))
        self.assertEqual(self.ask(A, 2, one).results, [(Status.OK, (1).to_bytes(8))])
        self.assertEqual([int.from_bytes(payload) for _, payload in self.do(one, one)], [3, 5])
        self.do(with_options, with_options)
        self.assertEqual(self.send(b"m", b"m", queue=b"t"), [11, 12])
        ids = [[each.id for each in self.inspected(name)] for name in (b"a", b"b", b"t")]
        self.assertEqual(ids, [[1, 3, 5, 7, 9, 11, 12], [2, 4, 6, 8, 10, 13, 14], []])

    def test_copies_share_their_bytes_and_follow_their_own_queues_settings(self):
        self.configure(b"a", ttl_ms=10)
        self.configure(b"t", ttl_ms=5, messages_max=1)
        self.send(bytes(256), b"second", queue=b"t", group=b"g", priority=2)
        queues = self.machine.executor.queues.by_name
        self.assertIs(*[next(queues[name].items())[1].body for name in (b"a", b"b")])
        self.assertEqual(
            [self.inspected(name)[0][1:4:2] for name in (b"a", b"b")], [(2, 10), (2, 0)]
        )
        self.assertEqual(self.details(b"b").behind, 1)

    def test_small_bodies_are_not_shared_because_a_snapshot_would_separate_them(self):
        messages = [b"x" * size for size in (2, 256, 255, 300, 2)]
        self.send(*messages, queue=b"t")
        first, second = self.contents(b"a"), self.contents(b"b")
        self.assertEqual((first, second), (messages, messages))
        self.assertEqual(list(map(operator.is_, first, second)), [False, True, False, True, False])

    def test_a_full_subscriber_refuses_all_copies_and_the_deduplication_id(self):
        self.configure(b"a", messages_max=1, overflow=Overflow.DEAD_LETTER)
        self.configure(b"b", messages_max=1)
        self.send(b"1", queue=b"t")
        before, command = (
            contents_of(self.machine),
            send_command(b"2", queue=b"t", dedup_ids=[b"id"]),
        )
        self.assertEqual(self.one(command), (Status.FULL, b"messages_max of subscriber b"))
        self.assertEqual(contents_of(self.machine), before)
        for expected in ("1", "2", ""):
            self.assertEqual(self.take(queue=b"b"), expected)
            self.fine(command)
        self.assertEqual([self.details(name).dedup_ids for name in (b"t", b"a")], [1, 0])

    def test_subscribers_that_overflow_never_hold_up_the_publisher(self):
        self.start(purge_count_max=3)
        for name in (b"a", b"b"):
            self.subscribe(name)
            self.configure(name, messages_max=2, overflow=Overflow.DEAD_LETTER)
        results = self.do(*[commands.encode_enqueue(b"t", [b"%d" % n]) for n in range(9)])
        self.assertEqual([status for status, _ in results], [Status.OK] * 9)
        self.assertEqual([self.ready(name) for name in (b"a", b"b")], ["7 8"] * 2)

    def test_copies_and_redriven_messages_are_not_forwarded(self):
        self.subscribe(b"t", b"a")
        self.subscribe(b"t")
        self.enqueue(b"other", b"moved")
        self.fine(queuecommands.encode_redrive(b"other", b"t"))
        self.send(b"m", queue=b"t")
        self.assertEqual([self.ready(name) for name in (b"a", b"b", b"t")], ["m", "m", "moved m"])

    def test_waiters_of_the_subscribers_are_served(self):
        self.wait(1, commands.encode_dequeue(b"b", 1, 1_000))
        self.assertEqual(self.served(commands.encode_enqueue(b"t", [b"m"])), [1])

    def test_a_topic_is_listed_until_its_last_subscriber_leaves(self):
        self.fine(queuecommands.encode_delete_queue(b"t"))
        self.assertEqual(
            commands.decode_queue_list(self.fine(commands.encode_queues())), [(b"t", 0)]
        )
        self.assertEqual(
            [self.subscribe(name, subscribed=False) for name in (b"a", b"b", b"b")],
            [Status.OK, Status.OK, Status.EMPTY],
        )
        self.assertEqual(self.machine.executor.queues.by_name, {})
        self.enqueue(b"t", b"kept")
        self.assertEqual(self.ready(b"t"), "kept")

    def test_a_failed_transaction_undoes_every_change(self):
        self.assert_undone(
            topics.encode_subscribe(b"c", b"t"),
            send_command(b"m", queue=b"t"),
            topics.encode_subscribe(b"a", b"t", False),
            topics.encode_subscribe(b"a", b"new"),
        )


class SubscriptionsTest(JobCase):
    def listed(self, *arguments, **options):
        more, rows = topics.decode_subscriptions_result(
            self.fine(topics.encode_subscriptions(*arguments, **options))
        )
        return more, b" ".join(b"%b>%b" % row for row in rows).decode()

    def test_a_queue_in_use_becomes_a_topic_only_by_subscribing_to_itself(self):
        self.enqueue(b"full", b"m")
        self.wait(1, commands.encode_dequeue(b"awaited", 1, 1_000))
        for name in (b"full", b"awaited"):
            self.assertEqual(
                [self.subscribe(queue, name) for queue in (b"a", name, b"a")],
                [Status.IN_USE, Status.OK, Status.OK],
            )

    def test_limits(self):
        self.start(subscribers_max=2, subscriptions_max=3, copies_per_request_max=5)
        self.assertEqual(
            [
                self.subscribe(*pair)
                for pair in ((b"a", b"t"), (b"b", b"t"), (b"c", b"t"), (b"c", b"u"), (b"d", b"u"))
            ],
            [Status.OK, Status.OK, Status.LIMIT, Status.OK, Status.LIMIT],
        )
        results = self.ask(requests.NO_SESSION, 1, *[commands.encode_enqueue(b"t", [b"m"])] * 3)
        self.assertEqual(results.results[2], (Status.LIMIT, b"copies_per_request_max"))
        self.assertEqual(self.ready(b"b"), "m m")

    def test_pages_in_both_orders_and_within_a_prefix(self):
        for pair in b"a>pb p>pa p>z p>pb pz>pa q>pa".split():
            self.subscribe(*pair.split(b">")[::-1])
        self.assertEqual(self.listed(limit=2), (True, "a>pb p>pa"))
        self.assertEqual(self.listed(after=(b"p", b"pb")), (False, "p>z pz>pa q>pa"))
        self.assertEqual(self.listed(b"p", limit=3), (False, "p>pa p>pb pz>pa"))
        self.assertEqual(self.listed(b"p", by_queue=True), (False, "pa>p pa>pz pb>p"))
        self.assertEqual(self.one(topics.encode_subscriptions(limit=0))[0], Status.LIMIT)
