"""Values that callers pass as they have them: ids as groups, datetimes as delays, and JSON values
in bulk. Also the truth of a queue's size. Both clients, on a fake cluster."""

import asyncio
import itertools
import pickle
import sys
import unittest
from datetime import UTC, datetime, timedelta, timezone
from unittest import mock
from uuid import UUID

from raftnet.client import AsyncClient, Client, MalformedError, Retry
from raftnet.client.values import times
from tests.client import asyncface
from tests.client.clustertime import ClusterTime
from tests.support.fakenode import DROP_AFTER, FakeCluster

tearDownModule = asyncface.end_loop
NOW = datetime(2030, 1, 1, tzinfo=UTC)
DUE = (NOW + timedelta(minutes=5)).astimezone(timezone(timedelta(hours=-8)))


class OptionsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        ClusterTime(self.cluster)
        self.client = self.enterContext(Client([self.node.address]))
        self.queue = self.client.queue("q")
        self.wall_clock = self.enterContext(mock.patch.object(times, "wall_clock"))
        self.wall_clock.return_value = NOW.timestamp()

    def delays_s(self):
        now_ms, page = self.queue.inspect(99, state="delayed")
        return sorted((found.due_ms - now_ms) / 1000 for found in page)

    def calls_with_a_delay(self):
        """Return functions of a client and a delay, each of which delays one message."""
        self.queue.enqueue_batch(list("abcd"))
        nacked, released, listed, _ = [message.receipt for message in self.queue.lease(999, 4)]
        return [
            lambda client, due: client.queue("q").enqueue("a", delay_s=due),
            lambda client, due: client.queue("q").enqueue_batch(["a"], delay_s=due),
            lambda client, due: client.queue("q").submit("a", delay_s=due).id,
            lambda client, due: client.execute(
                [{"enqueue": "q", "json": [1], "delay": due}, {"put": "key", "value": ""}]
            ),
            lambda client, due: client.nack(nacked, due),
            lambda client, due: client.release(released, due),
            lambda client, due: client.execute([{"nack": listed, "delay": due}]),
        ]

    # --- size

    def test_a_size_is_true_only_with_ready_messages(self):
        def truths():
            return [bool(self.queue.size()), bool(self.client.execute([{"size": "q"}])[0])]

        self.assertEqual((truths(), tuple(self.queue.size())), ([False] * 2, (0, 0)))
        self.queue.enqueue("")
        self.assertEqual(truths(), [True] * 2)
        self.queue.lease(9)
        self.queue.enqueue("later", delay_s=9)
        self.assertEqual(truths(), [False] * 2)

    def test_counts_are_true_with_a_message_in_any_state(self):
        self.assertFalse(self.queue.inspect(state="all")[1].counts)
        self.queue.enqueue("later", delay_s=9)
        self.assertTrue(self.queue.inspect(state="all")[1].counts)

    # --- groups and deduplication ids

    def test_a_number_or_uuid_equals_its_text(self):
        for tag in (0, -7, 2**70, UUID(int=5)):
            queue, text = self.client.queue(f"q{tag}"), str(tag)
            first = queue.enqueue("a", dedup=text, group=text)
            self.assertEqual(
                [
                    queue.enqueue("b", dedup=tag),
                    queue.submit("b", dedup=tag).id,
                    *queue.enqueue_batch(["b"], dedup=(tag,)),
                    *self.client.execute([{"enqueue": queue.name, "json": [1], "dedup": [tag]}])[0],
                ],
                [first] * 4,
            )
            queue.enqueue("c", group=tag)
            queue.submit("c", group=tag)
            queue.enqueue_batch(["c"], group=tag)
            queue.enqueue_many(["c"], group=tag)
            list(queue.enqueue_stream(["c"], group=tag))
            self.client.execute([{"enqueue": queue.name, "json": [1], "group": tag}])
            queue.schedule("s", "c", 60, group=tag)
            self.assertEqual(
                (
                    queue.describe().behind,
                    queue.lease(9)[0].group,
                    self.client.schedules(queue.name)[0].group,
                ),
                (6, text, text),
            )

    def test_other_values_are_refused_as_ids(self):
        for name, tag in itertools.product(("group", "dedup"), (True, False, 1.0, [1], 10**5000)):
            with self.assertRaisesRegex(MalformedError, f"{name} must be a string, an integer or"):
                self.queue.enqueue("a", **{name: tag})

    def test_every_batch_reports_its_duplicates(self):
        for messages in ([], ["a"]):
            self.assertEqual(self.queue.enqueue_batch(messages).duplicates, [])
        self.assertEqual(pickle.loads(pickle.dumps(self.queue.enqueue_batch(["b"]))), [2])

    # --- due times

    def test_a_datetime_is_the_due_time(self):
        for call in self.calls_with_a_delay():
            self.node.script.append(DROP_AFTER)
            call(self.client, DUE)
        self.queue.enqueue_batch(["e", "f"])
        first, second = self.queue.lease(9, 2)
        first.nack(DUE)
        with second:
            raise Retry(DUE)
        self.assertEqual(self.delays_s(), [300] * 9)

    def test_a_time_in_the_past_means_now(self):
        for call in self.calls_with_a_delay():
            call(self.client, datetime.min.replace(tzinfo=UTC))
        self.assertEqual((self.queue.size().messages, Retry(NOW - timedelta(1)).delay_s), (7, 0))

    def test_a_naive_datetime_is_refused_and_only_a_delay_takes_one(self):
        for call in (
            *self.calls_with_a_delay(),
            lambda _, due: Retry(due),
            lambda _, due: self.queue.enqueue_stream([], delay_s=due),
        ):
            with self.assertRaisesRegex(MalformedError, r"has no time zone: .*\.astimezone\(\)"):
                call(self.client, DUE.replace(tzinfo=None))
        with self.assertRaisesRegex(MalformedError, "^ttl_s must be"):
            self.queue.enqueue("a", ttl_s=DUE)

    def test_each_message_of_a_stream_is_due_at_that_time(self):
        def messages():
            yield "a"
            self.wall_clock.return_value += 100  # the cluster's time stands still
            yield "b"

        list(self.queue.enqueue_stream(messages(), delay_s=DUE))
        self.assertEqual(self.delays_s(), [200, 300])

    def test_a_call_is_resumed_later_with_the_same_datetime_only(self):
        for passed_s in (100, 400):
            for number, call in enumerate(self.calls_with_a_delay()):
                self.wall_clock.return_value = NOW.timestamp()
                with Client([self.node.address]) as first:
                    result = call(first, DUE)
                    session, sequence, checksum = first.resume_token.split(":")
                    first.keep_replies()
                resume = bytes.fromhex(session), int(sequence), int(checksum, 16)
                self.wall_clock.return_value += passed_s
                with self.subTest(number), Client([self.node.address], resume=resume) as again:
                    with self.assertRaisesRegex(MalformedError, "a different request"):
                        call(again, DUE + timedelta(seconds=1))
                    self.assertEqual(call(again, DUE.astimezone(UTC)), result)
        self.assertEqual((self.delays_s(), self.queue.size().messages), ([300] * 14, 0))

    # --- the options of enqueue_many

    def test_many_messages_take_the_options_of_a_batch(self):
        def listed(name):
            now_ms, page = self.client.queue(name).inspect(9, state="delayed")
            return [(m.message, m.priority, m.due_ms - now_ms, m.expires_ms - now_ms) for m in page]

        arguments = ["a", "b", "c"], 3, 60, 30, ["x", "", "x"]
        self.assertEqual(self.client.queue("many").enqueue_many(*arguments), [1, 2, 1])
        self.assertEqual(self.client.queue("batch").enqueue_batch(*arguments), [3, 4, 3])
        self.assertEqual(listed("many"), [(b"a", 3, 60_000, 90_000), (b"b", 3, 60_000, 90_000)])
        self.assertEqual(listed("many"), listed("batch"))

    def test_deduplication_ids_may_be_endless_and_span_requests(self):
        ids = self.queue.enqueue_many(json=range(500), dedup=itertools.cycle(range(300)))
        self.assertEqual(ids, [*range(1, 301), *range(1, 201)])

    def test_each_message_needs_a_deduplication_id(self):
        many = self.queue.enqueue_many
        with self.assertRaisesRegex(MalformedError, "dedup has 1 ids for 2 messages"):
            many(["a", "b"], dedup=["x"])
        with self.assertRaisesRegex(MalformedError, "dedup has 3 ids for 2 messages"):
            many(json=[1, 2], dedup=range(3))
        for wrong in ("xy", {"x", "y"}):
            with self.assertRaisesRegex(MalformedError, "dedup must be a list"):
                many(["a", "b"], dedup=wrong)
        self.assertFalse(self.queue.size())
        with self.assertRaisesRegex(MalformedError, "fewer ids than there are messages"):
            many(iter(["a", "b"]), dedup=["x"])

    # --- JSON in bulk

    def test_the_advised_json_works(self):
        queue, values = self.queue, [{"a": 1}, None, "text"]
        for call in (
            queue.enqueue_batch,
            queue.enqueue_many,
            lambda *given, **json: list(queue.enqueue_stream(*given, **json)),
        ):
            with self.assertRaisesRegex(MalformedError, "json= for"):
                call(values)
            self.assertEqual(len(call(json=iter(values))), 3)
            self.assertEqual([message.json() for message in queue.dequeue_many(9)], values)
            for given, json in ((None, {"a": 1}), (None, "text"), (None, None), (["a"], [1])):
                with self.assertRaisesRegex(MalformedError, "one value per message"):
                    call(given, json=json)
            self.assertRaisesRegex(MalformedError, "pass either", call)
        self.assertEqual(queue.enqueue_command(json=[1]), queue.enqueue_command(["1"]))
        with self.assertRaisesRegex(MalformedError, r"json\.dumps"):
            self.client.kv_cas("key", None, {})


class AsyncOptionsTest(asyncface.OnAsyncClient, OptionsTest):
    module = sys.modules[__name__]

    def test_json_values_from_an_asynchronous_iterable(self):
        async def values():
            yield {"a": 1}
            yield None

        async def send():
            async with AsyncClient([self.node.address]) as client:
                await client.queue("q").enqueue_many(json=values())

        asyncio.run(send())
        self.assertEqual([message.json() for message in self.queue.peek(9)], [{"a": 1}, None])
