"""ReceiveMessage, DeleteMessage and ChangeMessageVisibility: leases, waits and native messages."""

import asyncio
import base64
import hashlib
import json
import time
from unittest import mock

from raftnet.client.aio import cancelled
from raftnet.client.internal import receiving
from raftnet.wire.envelope import MARK, Attribute, Contents, wrap
from tests.web.sqs.messaging import FIFO, MessageCase, summary, text

INVALID = "InvalidParameterValue"
FIRST = "ApproximateFirstReceiveTimestamp"
IN_BASE64 = {"raftnet.encoding": text("base64")}


def redrive_policy(queue, receives):
    return json.dumps(
        {
            "deadLetterTargetArn": f"arn:aws:sqs:local:000000000000:{queue}",
            "maxReceiveCount": receives,
        }
    )


def handle_of(message, **fields):
    return {"ReceiptHandle": message["ReceiptHandle"]} | fields


class ReceiveTest(MessageCase):
    async def test_the_answer_and_the_number_of_messages(self):
        self.assertEqual(await self.sqs("ReceiveMessage", "q"), {})
        await self.send("hello", MessageAttributes={"a": text("1")})
        await self.client.queue("q").enqueue_batch([str(number) for number in range(11)])
        self.assertEqual(
            await self.receive("q"),
            [
                {
                    "MessageId": "8e35c2cd-0000-43bf-8664-000000000001",
                    "ReceiptHandle": "1:1",
                    "Body": "hello",
                    "MD5OfBody": "5d41402abc4b2a76b9719d911017c592",
                }
            ],
        )
        self.assertEqual(await self.bodies(), list("0123456789"))
        self.assertEqual(await self.bodies(), ["10"])

    async def test_an_invalid_request_leases_nothing(self):
        await self.send()
        for name, values in {
            "MaxNumberOfMessages": (0, 11, "1"),
            "WaitTimeSeconds": (-1, 21),
            "VisibilityTimeout": (-1, 43_201, 0.5),
            "AttributeNames": ("All",),
            "MessageAttributeNames": ([1],),
        }.items():
            for value in values:
                self.assertIn(
                    name, await self.refused(INVALID, "ReceiveMessage", "q", **{name: value})
                )
        await self.refused("QueueDoesNotExist", "ReceiveMessage", "other")
        self.assertEqual(await self.counts(), (1, 0, 0))

    async def test_the_visibility_timeout_of_the_request_the_queue_or_the_default(self):
        await self.create("r", VisibilityTimeout="5")
        for queue, fields, seconds in (
            ("q", {}, 30),
            ("r", {}, 5),
            ("r", {"VisibilityTimeout": 43_200}, 43_200),
        ):
            await self.send("a", queue)
            await self.receive(queue, **fields)
            self.let_pass(seconds - 1)
            self.assertEqual(await self.bodies(queue), [])
            self.let_pass(1)
            self.assertEqual(await self.drain(queue), ["a"])

    async def test_a_visibility_timeout_of_0_lasts_a_millisecond(self):
        await self.send()
        for count in "123":
            (message,) = await self.receive("q", VisibilityTimeout=0, AttributeNames=["All"])
            self.assertEqual(message["Attributes"]["ApproximateReceiveCount"], count)
            self.let_pass(0.001)

    async def test_system_attributes(self):
        await self.send()
        self.let_pass(3_600)
        before = time.time()
        (message,) = await self.receive("q", MessageSystemAttributeNames=["All"])
        sent = int(message["Attributes"].pop("SentTimestamp")) / 1000
        self.assertTrue(before - 0.001 <= sent + 3_600 <= time.time() + 0.001)
        first = int(message["Attributes"].pop(FIRST)) / 1000
        self.assertTrue(before - 0.001 <= first <= time.time() + 0.001)
        self.assertEqual(
            message["Attributes"], {"ApproximateReceiveCount": "1", "SenderId": "000000000000"}
        )
        self.let_pass(100)
        (message,) = await self.receive("q", AttributeNames=[FIRST, "SequenceNumber"])
        first = int(message["Attributes"].pop(FIRST)) / 1000
        self.assertTrue(before - 0.001 <= first + 100 <= time.time() + 0.001)
        self.assertEqual(message["Attributes"], {})
        await self.create(FIFO)
        await self.send_fifo("a", "g", "d")
        (message,) = await self.receive(
            FIFO,
            AttributeNames=["MessageGroupId"],
            MessageSystemAttributeNames=["MessageDeduplicationId"],
        )
        self.assertEqual(
            message["Attributes"], {"MessageGroupId": "g", "MessageDeduplicationId": "d"}
        )

    async def test_attribute_names_and_patterns(self):
        names = ["a", "ab", "b.c", "b.d"]
        await self.send(MessageAttributes={name: text("1") for name in names})
        for patterns, expected in (
            (["All"], names),
            ([".*"], names),
            (["*"], names),
            (["b.*"], ["b.c", "b.d"]),
            (["a.*"], ["a", "ab"]),
            (["ab", "b.c.*", "x"], ["ab", "b.c"]),
            (["A", "all", "b", "a*", "", "["], []),
            (["a"], ["a"]),
        ):
            self.let_pass(30)
            (message,) = await self.receive("q", MessageAttributeNames=patterns)
            self.assertEqual(list(message.get("MessageAttributes", [])), expected, patterns)
            self.assertEqual("MD5OfMessageAttributes" in message, bool(expected))
        self.assertEqual(message["MD5OfMessageAttributes"], "314c77b249893c6b3c765a42cc08b245")

    async def test_a_message_is_dropped_after_the_retention_period(self):
        await self.create("dead")
        await self.create("r", MessageRetentionPeriod="60", RedrivePolicy=redrive_policy("dead", 5))
        await self.send("old", "r")
        self.let_pass(1)
        await self.send("new", "r")
        self.let_pass(59)
        self.assertEqual([await self.bodies("r"), await self.bodies("dead")], [["new"], []])

    async def test_dead_letters_need_a_redrive_policy(self):
        await self.create("r", RedrivePolicy=redrive_policy("q", 2))
        sent = await self.send("a", "r", MessageAttributes={"a": text("1")})
        for expected in (["a"], ["a"], []):
            self.assertEqual(await self.bodies("r"), expected)
            self.let_pass(30)
        for count in range(3, 15):  # more than the delivery limit of a native queue
            (message,) = await self.receive(
                "q", AttributeNames=["ApproximateReceiveCount"], MessageAttributeNames=["All"]
            )
            self.assertEqual(message["Attributes"], {"ApproximateReceiveCount": str(count)})
            self.let_pass(30)
        self.assertEqual(
            (message["MessageId"], message["MessageAttributes"]),
            (sent["MessageId"], {"a": text("1")}),
        )


class NativeTest(MessageCase):
    async def test_a_queue_that_only_other_clients_have_used(self):
        await self.client.queue("native").enqueue("é", group=b"\xff")
        (message,) = await self.receive("native", AttributeNames=["MessageGroupId"])
        self.assertEqual(
            (message["Body"], message["Attributes"]), ("é", {"MessageGroupId": "\\xff"})
        )
        self.assertNotIn("MessageAttributes", message)

    async def test_other_bytes_come_in_base64_with_an_attribute(self):
        whole = wrap(Contents(b"body", {"a": Attribute("String", "1")}))
        native = [
            b"",
            b"\xff",
            b"a\0",
            b"\x1b[0m",
            b"\xed\xa0\x80",
            MARK,
            MARK + b"\xff" * 12,
            MARK + bytes(12) + b"body",
            whole[:-5],
            whole.replace(b"String", b"Binary"),
        ]
        await self.client.queue("q").enqueue_batch(native)
        messages = await self.receive("q", MaxNumberOfMessages=10, AttributeNames=["All"])
        self.assertEqual([base64.b64decode(message["Body"]) for message in messages], native)
        for message in messages:
            self.assertEqual(
                message["MD5OfBody"], hashlib.md5(message["Body"].encode()).hexdigest()
            )
            self.assertEqual(
                (message["MessageAttributes"], message["MD5OfMessageAttributes"]),
                (IN_BASE64, "6a593aa84fdcb51c419d8f01bb3c7d62"),
            )

    async def test_an_envelope_that_sqs_would_not_have_accepted(self):
        await self.create(FIFO)
        await self.client.queue(FIFO).enqueue(
            wrap(
                Contents(
                    b"\xff",
                    {
                        "a\n": Attribute("Number", "\0"),
                        "raftnet.encoding": Attribute("String", "none"),
                    },
                    "\0",
                    "\x1b",
                )
            )
        )
        (message,) = await self.receive(FIFO, AttributeNames=["All"], MessageAttributeNames=[".*"])
        self.assertEqual(
            (message["Body"], message["MessageAttributes"]),
            ("/w==", {"a\n": text("\0", "Number")} | IN_BASE64),
        )


class WaitTest(MessageCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(cancelled, "PARK_S", 0.0))

    async def start_waiting(self, queue="q", **fields):
        task = asyncio.create_task(self.bodies(queue, **fields))
        await self.until(self.cluster.waits)
        return task

    async def test_a_wait_ends_with_the_first_message(self):
        await self.create("r", ReceiveMessageWaitTimeSeconds="20")
        self.assertEqual(await self.bodies("r", WaitTimeSeconds=0), [])
        for queue, fields in (("q", {"WaitTimeSeconds": 20}), ("r", {})):
            waiting = await self.start_waiting(queue, **fields)
            await self.send("a", queue)
            self.assertEqual(await waiting, ["a"])

    async def test_a_wait_ends_when_a_message_becomes_visible(self):
        await self.send("a", DelaySeconds=2)
        for _ in ("the delay", "the visibility timeout"):
            waiting = await self.start_waiting(WaitTimeSeconds=20, VisibilityTimeout=2)
            self.let_pass(2)
            self.assertEqual(await waiting, ["a"])

    async def test_the_longest_wait_ends_before_celery_gives_up(self):
        lease = self.enterContext(
            mock.patch.object(receiving, "receive", mock.AsyncMock(return_value=[]))
        )
        # The second reading of the clock is a quarter of a second later.
        self.enterContext(mock.patch("raftnet.web.sqs.receiving.clock", side_effect=[0, 0.25] * 3))
        for seconds in (0, 19, 20):
            self.assertEqual(await self.sqs("ReceiveMessage", "q", WaitTimeSeconds=seconds), {})
        self.assertEqual([call.args[4] for call in lease.call_args_list], [0, 18.75, 19.25])

    async def test_a_cancelled_wait_leases_nothing(self):
        (await self.start_waiting(WaitTimeSeconds=20)).cancel()
        await self.until(lambda: not self.cluster.waits())
        await self.send()
        self.assertEqual(await self.counts(), (1, 0, 0))

    async def test_a_message_that_arrives_during_the_cancellation_uses_no_delivery(self):
        await self.send("a", DelaySeconds=1)
        (await self.start_waiting(WaitTimeSeconds=20)).cancel()
        self.let_pass(1)  # leases it before the node hears of the cancellation
        self.assertEqual(self.cluster.messages(b"q"), [])
        await self.until(lambda: self.cluster.messages(b"q"))
        (message,) = await self.receive("q", AttributeNames=["ApproximateReceiveCount"])
        self.assertEqual(message["Attributes"], {"ApproximateReceiveCount": "1"})


class ReceiptTest(MessageCase):
    async def in_flight(self, *bodies):
        await self.client.queue("q").enqueue_batch(list(bodies))
        return await self.receive("q", MaxNumberOfMessages=10)

    async def test_a_receipt_deletes_its_message_until_that_is_delivered_again(self):
        first, second, third = await self.in_flight("a", "b", "c")
        await self.delete(first)
        await self.delete(first)
        self.let_pass(30)
        await self.delete(second)
        self.assertEqual(await self.bodies(), ["c"])
        for counts in ((0, 1, 0), (1, 0, 0)):
            await self.delete(third)
            self.assertEqual(await self.counts(), counts)
            self.let_pass(30)

    async def test_a_receipt_outlasts_a_visibility_timeout_of_0(self):
        (first,) = await self.in_flight("a")
        await self.send("b")
        (second,) = await self.receive("q", VisibilityTimeout=0)
        await self.sqs("ChangeMessageVisibility", "q", **handle_of(first, VisibilityTimeout=0))
        self.let_pass(1)
        self.assertEqual(await self.counts(), (2, 0, 0))
        await self.batch("DeleteMessageBatch", [handle_of(first), handle_of(second)])
        self.assertEqual(await self.counts(), (0, 0, 0))

    async def test_a_receipt_on_time_works_with_the_url_of_another_queue(self):
        await self.create("r")
        first, second = await self.in_flight("a", "b")
        await self.delete(first, "r")
        await self.sqs("ChangeMessageVisibility", "r", **handle_of(second, VisibilityTimeout=0))
        self.assertEqual(await self.counts(), (1, 0, 0))

    async def test_invalid_handles(self):
        await self.create(FIFO)
        for operation in ("DeleteMessage", "ChangeMessageVisibility"):
            for handle in (
                "1",
                "a:b",
                "1:1:1",
                "-1:1",
                "1:1\n",
                "١:١",
                f"{2**64}:1",
                "0:0",
                "9" * 5_000 + ":1",
                "\ud800",
            ):
                await self.refused(
                    "ReceiptHandleIsInvalid",
                    operation,
                    FIFO,
                    ReceiptHandle=handle,
                    VisibilityTimeout=1,
                )
            await self.refused("MissingParameter", operation, "q", VisibilityTimeout=1)
            await self.refused(
                "QueueDoesNotExist", operation, "other", ReceiptHandle="1:1", VisibilityTimeout=1
            )

    async def test_deleting_a_batch(self):
        first, _, third = await self.in_flight("a", "b", "c")
        answer = await self.batch(
            "DeleteMessageBatch",
            [handle_of(first), {"ReceiptHandle": "x"}, handle_of(third), handle_of(third), {}],
        )
        self.assertEqual(
            summary(answer),
            (["0", "2", "3"], {"1": "ReceiptHandleIsInvalid", "4": "MissingParameter"}),
        )
        self.assertEqual(summary(await self.batch("DeleteMessageBatch", [{}]))[0], [])
        self.let_pass(30)
        self.assertEqual(await self.bodies(), ["b"])

    async def test_a_new_visibility_timeout_counts_from_now(self):
        (message,) = await self.in_flight("a")
        for seconds in (100, 10):
            self.let_pass(20)
            await self.sqs(
                "ChangeMessageVisibility", "q", **handle_of(message, VisibilityTimeout=seconds)
            )
        for code, seconds in ((INVALID, -1), (INVALID, 43_201), ("MissingParameter", None)):
            await self.refused(
                code,
                "ChangeMessageVisibility",
                "q",
                **handle_of(message, VisibilityTimeout=seconds),
            )
        self.let_pass(9)
        self.assertEqual(await self.counts(), (0, 1, 0))
        self.let_pass(1)
        for seconds, counts in ((0, (1, 0, 0)), (1, (0, 1, 0))):  # with a late receipt
            await self.sqs(
                "ChangeMessageVisibility", "q", **handle_of(message, VisibilityTimeout=seconds)
            )
            self.assertEqual(await self.counts(), counts)
        self.let_pass(1)
        self.assertEqual(await self.bodies(), ["a"])
        for seconds in (0, 1):
            await self.refused(
                INVALID,
                "ChangeMessageVisibility",
                "q",
                **handle_of(message, VisibilityTimeout=seconds),
            )
        self.assertEqual(await self.counts(), (0, 1, 0))

    async def test_changing_a_batch(self):
        messages = await self.in_flight("a", "b", "c", "d", "e")
        await self.delete(messages[2])
        answer = await self.batch(
            "ChangeMessageVisibilityBatch",
            [
                handle_of(message, VisibilityTimeout=seconds)
                for message, seconds in zip(messages, (5, 0, 5, -1, 5), strict=True)
            ],
        )
        self.assertEqual(summary(answer), (["0", "1", "4"], {"2": INVALID, "3": INVALID}))
        (message,) = await self.receive("q", AttributeNames=["ApproximateReceiveCount"])
        self.assertEqual(
            (message["Body"], message["Attributes"]), ("b", {"ApproximateReceiveCount": "2"})
        )
        self.let_pass(5)
        self.assertEqual(await self.bodies(), ["a", "e"])


class FifoTest(MessageCase):
    async def test_a_message_in_flight_holds_back_only_its_group(self):
        await self.create(FIFO)
        for body in ("a1", "a2", "b1", "b2"):
            await self.send_fifo(body, body[0])
        (a1,), (b1,) = await self.receive(FIFO), await self.receive(FIFO)
        self.assertEqual((a1["Body"], b1["Body"], await self.bodies(FIFO)), ("a1", "b1", []))
        await self.delete(b1, FIFO)
        self.assertEqual(await self.drain(FIFO), ["b2"])
        await self.sqs("ChangeMessageVisibility", FIFO, **handle_of(a1, VisibilityTimeout=0))
        self.assertEqual(await self.bodies(FIFO), ["a1", "a2"])
        self.let_pass(30)
        self.assertEqual(await self.drain(FIFO), ["a1", "a2"])

    async def test_a_batch_holds_its_group_and_returns_in_order(self):
        await self.create(FIFO)
        for body in "abcdefghijkl":
            await self.send_fifo(body)
        batch = await self.receive(FIFO, MaxNumberOfMessages=10)
        self.assertEqual([message["Body"] for message in batch], list("abcdefghij"))
        await self.delete(batch[0], FIFO)
        await self.batch(
            "ChangeMessageVisibilityBatch",
            [
                handle_of(batch[at], VisibilityTimeout=seconds)
                for at, seconds in ((5, 0), (1, 0), (3, 60))
            ],
            FIFO,
        )
        for _ in range(2):
            self.assertEqual(await self.bodies(FIFO), [])
            self.let_pass(30)
        await self.refused(
            INVALID, "ChangeMessageVisibility", FIFO, **handle_of(batch[1], VisibilityTimeout=5)
        )
        self.assertEqual(await self.bodies(FIFO), list("bcdefghijk"))

    async def test_the_library_has_batches_as_an_option_of_lease(self):
        queue = self.client.queue("native")
        await queue.enqueue_batch(list("abcd"), group="g")
        (first,) = await queue.lease(30, 3)
        await first.ack()
        batch = await queue.lease(30, 2, batch_groups=True)
        self.assertEqual([(each.text, each.group) for each in batch], [("b", "g"), ("c", "g")])
        self.assertEqual(await queue.lease(30, 2, batch_groups=True), [])

    async def test_a_stale_receipt_fails_while_its_message_exists(self):
        await self.create("dead.fifo")
        await self.create(FIFO, RedrivePolicy=redrive_policy("dead.fifo", 2))
        for body in "ab":
            await self.send_fifo(body)
        (stale,) = await self.receive(FIFO)
        self.let_pass(30)
        await self.refused(INVALID, "DeleteMessage", FIFO, **handle_of(stale))  # ready
        self.assertEqual([each["Body"] for each in await self.receive(FIFO)], ["a"])
        await self.refused(INVALID, "DeleteMessage", FIFO, **handle_of(stale))  # in flight
        self.let_pass(30)
        (following,) = await self.receive(FIFO)
        for _ in ("the call", "its retry"):
            answer = await self.batch(
                "DeleteMessageBatch",
                [handle_of(stale), handle_of(following), {"ReceiptHandle": "0:1"}],
                FIFO,
            )
            self.assertEqual(
                summary(answer), (["1"], {"0": INVALID, "2": "ReceiptHandleIsInvalid"})
            )
        self.assertEqual(await self.drain("dead.fifo"), ["a"])
        await self.delete(stale, FIFO)
        self.assertEqual(await self.counts(FIFO), (0, 0, 0))
