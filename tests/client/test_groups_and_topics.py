"""Groups, limits, topics and schedules in both clients, on a fake cluster."""

import pickle
import sys
import unittest
from unittest import mock

from raftnet.client import (
    Bound,
    Client,
    MalformedError,
    RefusedError,
    StateRefusedError,
)
from raftnet.client.calls import dequeues, topics
from raftnet.wire import commands, jobs, queuecommands
from tests.client import asyncface
from tests.client.clustertime import ClusterTime
from tests.support.fakenode import DROP_AFTER, FakeCluster
from tests.thorough import only_thorough

tearDownModule = asyncface.end_loop


class FeaturesTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader = self.cluster.node()
        ClusterTime(self.cluster)
        self.client = self.enterContext(Client([self.leader.address]))
        self.queue = self.client.queue("q")

    def test_settings_round_trip(self):
        for rate, per_second in (("100/m", 100 / 60), ("1/d", 1 / 86_400), (10, 10)):
            self.queue.configure(rate=rate, max_leased=4, group_limit=2)
            settings = self.queue.describe().settings
            self.assertEqual(
                (settings["rate"], settings["max_leased"], settings["group_limit"]),
                (per_second, 4, 2),
            )
            self.client.queue("copy").configure(**settings.by_name())
            self.assertEqual(self.client.queue("copy").describe().settings, settings)

    def test_every_enqueue_takes_a_group_and_a_keep_time(self):
        queue, options = self.queue, {"group": "é", "keep_s": "1m"}
        self.leader.script.append(DROP_AFTER)
        ids = [
            queue.enqueue("a", **options),
            *queue.enqueue_batch(["b"], **options),
            *queue.enqueue_many(["c"], **options),
            *queue.enqueue_stream(["d"], 3, **options),
            *self.client.execute(
                [{"enqueue": "q", "json": [1], "group": "é".encode(), "keep": 60}]
            )[0],
        ]
        self.assertEqual([queue.job(each).state() for each in ids], ["pending"] * 5)
        found = queue.describe()
        self.assertEqual((found.ready, found.behind, found.groups, found.bound), (1, 4, 1, 0))
        self.assertEqual(queue.inspect()[1][0].group, "é".encode())
        self.assertEqual(
            [(message.text, message.group) for message in queue.consume(wait_s=0, auto_ack=True)],
            [(text, "é") for text in "abcd1"],
        )

    def test_commands_are_the_oldest_that_suffice(self):
        encode = self.queue.enqueue_command
        self.assertEqual(encode(["a"], group=None, keep_s=0), commands.encode_enqueue(b"q", [b"a"]))
        self.assertEqual(encode(["a"], 1), queuecommands.encode_enqueue_with(b"q", [b"a"], 1))
        self.assertEqual(
            encode(["a"], group="g"), jobs.encode_send(jobs.Send(b"q", [b"a"], group=b"g"))
        )

    def test_a_submit_can_be_resumed(self):
        job = self.queue.submit("a", group="g")
        session, sequence, number = self.client.resume_token.split(":")
        resume = bytes.fromhex(session), int(sequence), int(number, 16)
        with Client([self.leader.address], resume=resume) as again:
            self.assertEqual(again.queue("q").submit("a", group="g").id, job.id)
        self.assertEqual(self.queue.describe().behind, 0)

    def test_a_pickled_message_keeps_its_group(self):
        self.queue.enqueue("a", group=b"\xff")
        self.queue.enqueue("b")
        copies = [
            pickle.loads(pickle.dumps(getattr(message, "target", message)))
            for message in self.queue.lease(9, 9)
        ]
        self.assertEqual([copy.group for copy in copies], ["\udcff", None])

    def test_loops_reach_the_messages_behind(self):
        self.queue.enqueue_batch(list("abcdefg"), group="g")
        self.assertEqual(self.queue.redrive("other"), 7)
        other = self.client.queue("other")
        self.assertEqual(
            [message.ack() for piece in other.lease_pieces(9, 2) for message in piece], [0, 0]
        )
        with mock.patch.object(dequeues, "_PIECE", 2):
            self.assertEqual(
                [message.text for piece in other.dequeue_pieces() for message in piece],
                list("cdefg"),
            )

    def test_a_limit_is_reported(self):
        self.queue.configure(max_leased=1)
        self.queue.enqueue_batch(["a", "b"])
        self.assertEqual([len(piece) for piece in self.queue.lease_pieces(9)], [1])
        self.assertEqual(self.queue.describe().bound, Bound.LEASED_MAX)

    def test_invalid_arguments_send_nothing(self):
        queue = self.queue
        for call, text in (
            (lambda: queue.enqueue("a", group=""), "a group must be 1 to 255 bytes long, not"),
            (lambda: queue.enqueue_many(["a"], group="é" * 128), "bytes long, not 256"),
            (lambda: self.client.execute([{"enqueue": "q", "json": [1], "keep": ""}]), "keep"),
            (
                lambda: self.client.execute([{"enqueue": "q", "json": [1], "group": 0.5}]),
                "operation 1: a group must be a string",
            ),
            (lambda: queue.submit("a", keep_s=0), "keep_s must be above 0"),
            (lambda: queue.enqueue("a", keep_s="999d"), "keep_s 86313600: the maximum"),
            (lambda: queue.job("1"), "a message id must be"),
            (lambda: queue.job(1).result(-1), "timeout_s must be"),
            (lambda: self.client.ack(["1:1", "2:2"], result=1), "one receipt, not 2"),
            (lambda: self.client.ack("1:1", result={1}), "the result is not JSON"),
            (lambda: queue.configure(rate="fast"), "is not a rate"),
            (lambda: queue.subscribe(""), "1 to 255"),
            (lambda: queue.schedule("", "a", 1), "a schedule's name must be"),
            (lambda: queue.schedule("s", "a"), "either an interval"),
        ):
            with self.subTest(text), self.assertRaisesRegex(MalformedError, text):
                call()
        self.assertEqual(self.cluster.bodies, [])

    def test_subscriptions(self):
        pairs = [(topic, queue) for topic in ("t", "tt", "u") for queue in ("a", "aa", "b")]
        for topic, queue in pairs:
            self.assertIs(self.client.queue(queue).subscribe(topic), True)
        self.assertIs(self.client.queue("a").subscribe("t"), False)
        self.client.queue("t").delete()
        self.assertEqual(self.client.queue("t").describe().subscribers, 3)
        self.enterContext(mock.patch.multiple(topics, ROWS_MAX=2, _FILTERED_ROWS=2))
        listed = self.client.subscriptions
        self.assertEqual(listed(), pairs)
        self.assertEqual(listed(queue="a"), pairs[::3])
        self.assertEqual((listed("tt", "b"), listed("s")), ([("tt", "b")], []))
        before = self.leader.served
        self.assertEqual((listed("t"), self.leader.served - before), (pairs[:3], 2))
        self.assertEqual([self.client.queue("a").unsubscribe("t") for _ in "12"], [True, False])

    def test_refusals_of_topics_say_what_to_do(self):
        self.queue.enqueue("a")
        with self.assertRaisesRegex(StateRefusedError, "no more messages: choose another name"):
            self.client.queue("other").subscribe("q")
        self.queue.configure(max_messages=1)
        self.queue.subscribe("t")
        with self.assertRaisesRegex(
            StateRefusedError, r"subscriber 'q' is full \(limit: max-mes"
        ) as raised:
            self.client.queue("t").enqueue("b")
        self.assertEqual(raised.exception.limit, "max_messages")
        for name, text in (
            ("t", "submit the job to one queue"),
            ("q.dead", "not end in .dead"),
            ("n" * 230, "use a shorter name"),
        ):
            with self.subTest(text), self.assertRaisesRegex(RefusedError, text):
                self.client.queue(name).submit("a")

    @only_thorough
    def test_a_stream_to_a_topic_with_the_most_subscribers(self):
        for number in range(100):
            self.client.queue(f"s{number}").subscribe("q")
        with self.assertRaisesRegex(RefusedError, "at most 100 subscribers: unsubscribe"):
            self.queue.subscribe("q")
        with self.assertRaisesRegex(RefusedError, "enqueue fewer messages at once"):
            self.queue.enqueue_batch([b""] * 10_001)
        self.assertEqual(len(self.queue.enqueue_many([b""] * 10_001)), 10_001)

    def test_schedules(self):
        def set_both():
            return [
                self.queue.schedule("b", json=[1], every_s="1m", group="g", priority=2, ttl_s=5),
                self.client.queue("qq").schedule("a", "x", cron="0  3 * * *"),
            ]

        self.assertEqual((set_both(), set_both()), ([True, True], [False, False]))
        first, second = self.client.schedules()
        self.assertEqual(first, ("q", "b", "every 60s", "UTC", None, None))
        self.assertEqual((first.group, first.priority, first.ttl_s), ("g", 2, 5))
        self.assertEqual((second.rule, second.group), ("0 3 * * *", None))
        self.assertEqual(self.client.schedules("q"), [first])
        self.assertEqual([self.queue.unschedule("b") for _ in "12"], [True, False])
        with self.assertRaisesRegex(RefusedError, "65536 bytes: store the data in a key"):
            self.queue.schedule("large", bytes(65_537), 1)


@only_thorough
class AsyncFeaturesTest(asyncface.OnAsyncClient, FeaturesTest):
    module = sys.modules[__name__]
