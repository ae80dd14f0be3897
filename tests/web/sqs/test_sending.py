"""SendMessage and SendMessageBatch: contents, limits, delays, FIFO queues, topics and retries.

The digests were computed with md5sum, and those of attributes with moto 5.2.7.
"""

import json
import uuid

from raftnet.cli import arguments
from raftnet.input.messageuuids import id_in_uuid
from raftnet.web.http.limits import KIB, MIB
from raftnet.wire.reservedkeys import SQS_QUEUE
from tests.support import fakenode
from tests.web.sqs.messaging import FIFO, MessageCase, binary, summary, text

INVALID = "InvalidParameterValue"
MIXED = {"z": text("é😀"), "Z": text("7", "Number"), "a.b": binary("AP8Q")}
TRACE = {"AWSTraceHeader": text("Root=1-5759e988-bd862e3fe1be46a994272793")}


def entries(*bodies, **fields):
    return [{"MessageBody": body} | fields for body in bodies]


def ids_of(answer):
    return [id_in_uuid(entry["MessageId"]) for entry in answer["Successful"]]


class ContentsTest(MessageCase):
    async def refuse(self, code=INVALID, body="x", **fields):
        return await self.refused(code, "SendMessage", "q", MessageBody=body, **fields)

    async def test_bodies(self):
        self.assertEqual(
            await self.send("hello"),
            {
                "MessageId": "8e35c2cd-0000-43bf-8664-000000000001",
                "MD5OfMessageBody": "5d41402abc4b2a76b9719d911017c592",
            },
        )
        self.assertEqual(
            (await self.send("é😀"))["MD5OfMessageBody"], "62b3afe3b01f6f80152b567d9b216cde"
        )
        edges = "\t\n\r \x7f\ud7ff\ue000\ufffd\U00010000\U0010ffff"
        await self.send(edges)
        for character in "\0\x08\x0b\x0c\x0e\x1f\ud800\udfff\ufffe\uffff":
            self.assertIn(
                f"U+{ord(character):04X}",
                await self.refuse("InvalidMessageContents", f"a{character}"),
            )
        for body, code in (("", "MissingParameter"), (None, "MissingParameter"), (1, INVALID)):
            await self.refuse(code, body)
        await self.refused("QueueDoesNotExist", "SendMessage", "other", MessageBody="x")
        self.assertEqual(self.cluster.messages(b"q"), [b"hello", "é😀".encode(), edges.encode()])

    async def test_attributes_come_back_with_the_same_digest(self):
        for attributes, digest in (
            ({"a": text("1")}, "314c77b249893c6b3c765a42cc08b245"),
            ({"n": text("-1.50e3", "Number.float")}, "3644cadb8a576881da524bdaa5155a41"),
            ({"b": binary("AP8Q", "Binary.gz")}, "736a16c2a4345ef0ad81770ce4653f5c"),
            (MIXED, "928360d61e41c0e771467fd59b27626b"),
        ):
            sent = await self.send(MessageAttributes=attributes)
            (message,) = await self.receive("q", MessageAttributeNames=["All"])
            self.assertEqual((message["Body"], message["MessageAttributes"]), ("x", attributes))
            self.assertEqual(
                (sent["MD5OfMessageAttributes"], message["MD5OfMessageAttributes"]),
                (digest, digest),
            )

    async def test_attributes_at_their_limits(self):
        numbers = ("0", "0e999", "+.5", "5.", "1e126", "-1E-128", "00" + "9" * 38 + "000")
        for attributes in (
            {f"a{number}": text("1") for number in range(10)},
            {name: text("1") for name in ("n" * 256, "-_.9", "AWS", "awsome", "a.aws.b")},
            {"a": text("1", "String." + "é" * 249)},
            {"a": text("1") | {"StringListValues": [], "BinaryListValues": []}},
            {f"n{at}": text(number, "Number") for at, number in enumerate(numbers)},
        ):
            await self.send(MessageAttributes=attributes)
            (message,) = await self.receive("q", MessageAttributeNames=["All"])
            self.assertEqual(message["MessageAttributes"].keys(), attributes.keys())

    async def test_a_message_id_is_a_uuid_that_commands_accept(self):
        self.cluster.machine.executor.next_message_id = number = 2**60 + 5
        await self.create("r")
        first, second = [(await self.send("x", queue))["MessageId"] for queue in "qr"]
        self.assertEqual((uuid.UUID(first).version, str(uuid.UUID(first))), (4, first))
        self.assertNotEqual(first[:8], second[:8])
        self.assertEqual(arguments.message_id(f" {first.upper()}\n"), number)
        self.assertEqual((await self.ask("DELETE", f"/queues/q/messages/{first}")).status, 204)
        self.assertEqual(
            (await self.bodies(), (await self.receive("r"))[0]["MessageId"]), ([], second)
        )

    async def test_attribute_names_in_other_alphabets(self):
        attributes = {"größe.1": text("1"), "z": text("2"), "名": text("3")}
        sent = await self.send(MessageAttributes=attributes)
        (message,) = await self.receive("q", MessageAttributeNames=["All"])
        self.assertEqual(
            (message["MessageAttributes"], message["MD5OfMessageAttributes"]),
            (attributes, sent["MD5OfMessageAttributes"]),
        )

    async def test_the_trace_header_of_the_request(self):
        header = {"x-amzn-trace-id": "Root=1-2"}
        self.assertNotIn("MD5OfMessageSystemAttributes", await self.send(headers=header))
        await self.batch("SendMessageBatch", entries("x"), headers=header)
        await self.send(headers=header, MessageSystemAttributes={"AWSTraceHeader": text("own")})
        await self.send("x" * MIB, headers=header)
        await self.send(headers={"x-amzn-trace-id": "\xe9"})
        messages = await self.receive("q", MaxNumberOfMessages=9, AttributeNames=["AWSTraceHeader"])
        self.assertEqual(
            [each.get("Attributes", {}).get("AWSTraceHeader") for each in messages],
            ["Root=1-2", "Root=1-2", "own", None, None],
        )

    async def test_a_retry_of_the_sdk_for_php_adds_nothing(self):
        for _ in range(2):
            await self.send(headers={"aws-sdk-invocation-id": "call"})
        self.assertEqual(await self.bodies(), ["x"])

    async def test_invalid_attributes(self):
        names = (
            "",
            "n" * 257,
            ".a",
            "a.",
            "a..b",
            "AWS.a",
            "aMaZoN.a",
            "§",
            "a b",
            "a\n",
            "%C3%A9",
            "\U00010400",
            "\ud800",
        )
        numbers = (
            "x",
            "1e",
            ".",
            "1 ",
            "1\n",
            "NaN",
            "١",
            "1_0",
            "9" * 39,
            "1.1e126",
            "9e-129",
            "1e99999999999999999999",
        )
        values = (
            None,
            "1",
            {},
            {"StringValue": "1"},
            text(""),
            text(1),
            text("1", "string"),
            text("1", "String."),
            text("1", "Strings"),
            text("1", "String." + "x" * 250),
            text("1", "Binary"),
            binary("AA==", "String"),
            binary(""),
            binary("="),
            binary("A"),
            binary("é"),
            text("1") | {"BinaryValue": "AA=="},
            text("1") | {"StringListValues": ["1"]},
            *[text(each, "Number") for each in numbers],
        )
        for attributes in (
            [],
            {f"a{number}": text("1") for number in range(11)},
            *[{name: text("1")} for name in names],
            *[{"a": value} for value in values],
        ):
            with self.subTest(attributes):
                await self.refuse(MessageAttributes=attributes)
        for value in (text("\0"), text("\ud800"), text("1", "String.\ud800")):
            await self.refuse(MessageAttributes={"a": value})
        self.assertEqual(await self.counts(), (0, 0, 0))

    async def test_the_trace_header(self):
        sent = await self.send(MessageSystemAttributes=TRACE)
        self.assertEqual(sent["MD5OfMessageSystemAttributes"], "62a56dd927315f2b2e12832b84617ea5")
        self.assertNotIn("MD5OfMessageAttributes", sent)
        (message,) = await self.receive("q", MessageSystemAttributeNames=["AWSTraceHeader"])
        self.assertEqual(
            message["Attributes"], {"AWSTraceHeader": TRACE["AWSTraceHeader"]["StringValue"]}
        )
        for attributes in (
            {"SenderId": text("1")},
            {"AWSTraceHeader": text("1", "Number")},
            {"AWSTraceHeader": text("")},
            {"AWSTraceHeader": text("x" * 8193)},
        ):
            await self.refuse(MessageSystemAttributes=attributes)

    async def test_the_queues_size_limit_counts_bytes_and_attributes_but_no_trace_header(self):
        await self.sqs("SetQueueAttributes", "q", Attributes={"MaximumMessageSize": "1024"})
        await self.send("é" * 512, MessageSystemAttributes=TRACE)
        self.assertIn("1025 bytes", await self.refuse(body="é" * 512 + "x"))
        attributes = {"a": text("é"), "b": binary("AP8Q")}  # 1 + 6 + 2 and 1 + 6 + 3 bytes
        await self.send("x" * (KIB - 19), MessageAttributes=attributes)
        await self.refuse(body="x" * (KIB - 18), MessageAttributes=attributes)

    async def test_one_mib_without_an_envelope(self):
        await self.send("x" * MIB)
        self.assertIn("MaximumMessageSize", await self.refuse(body="x" * (MIB + 1)))
        self.assertEqual(await self.bodies(), ["x" * MIB])

    async def test_one_mib_with_an_envelope(self):
        attributes = {"a": text("1")}
        room = MIB - 20 - 13 - 8  # the envelope, an attribute's frame, and its three parts
        await self.send("x" * room, MessageAttributes=attributes)
        self.assertIn(
            f"{MIB + 1} bytes",
            await self.refuse(body="x" * (room + 1), MessageAttributes=attributes),
        )
        self.assertEqual([len(data) for data in self.cluster.messages(b"q")], [MIB])


class BatchTest(MessageCase):
    async def test_valid_entries_are_sent_in_order_and_the_others_fail(self):
        answer = await self.batch(
            "SendMessageBatch",
            [
                *entries("hello", "\0", ""),
                *entries("b", MessageAttributes={"a": text("1")}),
                *entries("c", DelaySeconds=901),
                *entries("d"),
            ],
        )
        self.assertEqual(
            summary(answer),
            (
                ["0", "3", "5"],
                {"1": "InvalidMessageContents", "2": "MissingParameter", "4": INVALID},
            ),
        )
        first, second, _ = answer["Successful"]
        self.assertEqual(first["MD5OfMessageBody"], "5d41402abc4b2a76b9719d911017c592")
        self.assertEqual(second["MD5OfMessageAttributes"], "314c77b249893c6b3c765a42cc08b245")
        self.assertEqual([entry["SenderFault"] for entry in answer["Failed"]], [True] * 3)
        messages = await self.receive("q", MaxNumberOfMessages=10)
        self.assertEqual(
            [(id_in_uuid(each["MessageId"]), each["Body"]) for each in messages],
            list(zip(ids_of(answer), ("hello", "b", "d"), strict=True)),
        )
        self.assertEqual(
            summary(await self.batch("SendMessageBatch", entries(""))),
            ([], {"0": "MissingParameter"}),
        )

    async def test_an_invalid_batch_sends_nothing(self):
        for code, ids in (
            ("EmptyBatchRequest", ""),
            ("BatchEntryIdsNotDistinct", "aba"),
            ("TooManyEntriesInBatchRequest", "abcdefghijk"),
            ("InvalidBatchEntryId", "a."),
            ("InvalidBatchEntryId", ["a" * 81]),
        ):
            await self.refused(
                code,
                "SendMessageBatch",
                "q",
                Entries=[{"Id": each, "MessageBody": "x"} for each in ids],
            )
        self.assertEqual(await self.counts(), (0, 0, 0))

    async def test_a_batch_may_have_one_mib_besides_its_envelopes(self):
        for sizes in ((MIB // 2, MIB // 2 + 1), (MIB + 1, 1)):
            await self.refused(
                "BatchRequestTooLong",
                "SendMessageBatch",
                "q",
                Entries=[{"Id": str(size), "MessageBody": "x" * size} for size in sizes],
            )
        self.assertEqual(await self.counts(), (0, 0, 0))
        answer = await self.batch(
            "SendMessageBatch",
            entries(*["x" * (MIB // 2 - 8)] * 2, MessageAttributes={"a": text("1")}),
        )
        self.assertEqual(summary(answer), (["0", "1"], {}))

    async def test_an_entry_above_the_queues_size_limit_fails_alone(self):
        await self.create("small", MaximumMessageSize="1024")
        answer = await self.batch("SendMessageBatch", entries("x" * 1025, "", "a"), "small")
        self.assertEqual(summary(answer), (["2"], {"0": INVALID, "1": "MissingParameter"}))

    async def test_mixed_delays_and_groups_are_one_request(self):
        await self.send("first")  # reads the queue's attributes
        before = len(self.cluster.bodies)
        answer = await self.batch(
            "SendMessageBatch",
            [
                *entries("a", DelaySeconds=9),
                *entries("b", MessageGroupId="g"),
                *entries("c"),
                *entries("d", DelaySeconds=5, MessageGroupId="h"),
            ],
        )
        self.assertEqual(len(self.cluster.bodies), before + 1)
        self.assertEqual(ids_of(answer), [2, 3, 4, 5])
        self.assertEqual(await self.bodies(), ["first", "b", "c"])
        self.let_pass(5)
        (message,) = await self.receive("q", MaxNumberOfMessages=10, AttributeNames=["All"])
        self.assertEqual((message["Body"], message["Attributes"]["MessageGroupId"]), ("d", "h"))
        self.let_pass(4)
        self.assertEqual(await self.bodies(), ["a"])

    async def test_a_full_queue_takes_no_entry(self):
        await self.client.queue("q").configure(max_messages=2)
        await self.send("first")
        for second in ({}, {"DelaySeconds": 1}, {"MessageGroupId": "g"}):
            await self.refused(
                "OverLimit",
                "SendMessageBatch",
                "q",
                invocation="i",
                Entries=[{"Id": "a", "MessageBody": "a"}, {"Id": "b", "MessageBody": "b"} | second],
            )
            self.assertEqual(await self.counts(), (1, 0, 0))
        await self.send("second")
        await self.refused("OverLimit", "SendMessage", "q", MessageBody="c", invocation="j")
        self.assertEqual(await self.drain(), ["first", "second"])
        await self.send("c", invocation="j")  # a refused attempt is not remembered
        self.assertEqual(await self.drain(), ["c"])


class StandardTest(MessageCase):
    async def test_a_messages_delay_replaces_the_queues(self):
        await self.create("slow", DelaySeconds="10")
        for body, seconds in (("900", 900), ("10", None), ("0", 0)):
            await self.send(body, "slow", DelaySeconds=seconds)
        for seconds, bodies in ((9.999, ["0"]), (0.001, ["10"]), (889, []), (1, ["900"])):
            self.let_pass(seconds)
            self.assertEqual(await self.drain("slow"), bodies)

    async def test_invalid_options(self):
        for fields in (
            *[{"DelaySeconds": value} for value in (-1, 901, 1.5, "1", True)],
            *[{"MessageGroupId": value} for value in ("", "a b", "é", "g" * 129)],
            {"MessageDeduplicationId": "d"},
        ):
            with self.subTest(fields):
                await self.refused(INVALID, "SendMessage", "q", MessageBody="x", **fields)

    async def test_a_fair_queue_delivers_a_group_in_parallel_up_to_its_limit(self):
        await self.batch("SendMessageBatch", entries("a", "b", "c", MessageGroupId="noisy"))
        self.assertEqual(await self.drain(), ["a", "b", "c"])
        await self.client.queue("q").configure(group_limit=2)
        await self.batch("SendMessageBatch", entries("a", "b", "c", MessageGroupId="noisy"))
        self.assertNotIn("SequenceNumber", await self.send("quiet", MessageGroupId="quiet"))
        self.assertEqual(await self.bodies(), ["a", "b", "quiet"])

    async def test_a_stored_record_may_still_need_its_group_limit(self):
        queue = self.client.queue("q")
        fair_limit = (await queue.describe()).settings["group_limit"]
        await queue.configure(group_limit=1)
        key = SQS_QUEUE.key("q")
        record = (await self.client.kv_get(key)).json() | {"needs_group_limit": True}
        await self.client.kv_put(key, json.dumps(record))
        await self.send("a", MessageGroupId="g", dispatcher=self.new_dispatcher())
        self.assertEqual((await queue.describe()).settings["group_limit"], fair_limit)
        self.assertNotEqual(fair_limit, 1)

    async def test_a_retry_adds_nothing_even_through_another_web_process(self):
        sent = await self.send("a", invocation="i")
        self.assertEqual(await self.drain(), ["a"])
        self.assertEqual(
            await self.send("a", invocation="i", dispatcher=self.new_dispatcher()), sent
        )
        for mixed in ({}, {"MessageGroupId": "g"}):
            some, invocation = entries("b", "b") + entries("c", **mixed), f"{len(mixed)}" * 128
            sent = await self.batch("SendMessageBatch", some, invocation=invocation)
            self.assertEqual(
                await self.batch("SendMessageBatch", some, invocation=invocation), sent
            )
            self.assertEqual(await self.drain(), ["b", "b", "c"])

    async def test_a_reused_invocation_id_gets_only_ids_of_the_same_bodies(self):
        bodies = {}
        for texts in ("ab", "a", "abcd", "xb"):
            sent = await self.batch("SendMessageBatch", entries(*texts), invocation="i")
            self.assertEqual(len(sent["Successful"]), len(texts))
            for entry, body in zip(sent["Successful"], texts):
                self.assertEqual(bodies.setdefault(entry["MessageId"], body), body)
        self.assertEqual(await self.drain(), list(bodies.values()))

    async def test_a_retry_after_an_unknown_outcome_adds_nothing(self):
        await self.send("first")
        self.node.script.append(fakenode.SILENT_AFTER)
        self.client.timeout_s = 0.05
        await self.refused(
            "ServiceUnavailable", "SendMessage", "q", MessageBody="a", invocation="i"
        )
        self.client.timeout_s = 30.0
        self.assertEqual(self.cluster.messages(b"q"), [b"first", b"a"])
        await self.send("a", invocation="i")
        self.assertEqual(await self.drain(), ["first", "a"])

    async def test_calls_that_are_no_retries_are_all_sent(self):
        for body, invocation in (
            ("a", ""),
            ("a", ""),
            ("a", "i"),
            ("a", "j"),
            ("b", "j"),
            ("c", "k" * 300),
            ("c", "k" * 300),
        ):
            await self.send(body, invocation=invocation)
        self.assertEqual(await self.bodies(), list("aaaabcc"))


class FifoTest(MessageCase):
    async def test_required_and_forbidden_fields(self):
        await self.create(FIFO)
        valid = {"MessageBody": "x", "MessageGroupId": "g", "MessageDeduplicationId": "d"}
        for code, fields in (
            ("MissingParameter", {"MessageGroupId": None}),
            (INVALID, {"MessageDeduplicationId": None}),
            (INVALID, {"MessageDeduplicationId": "d" * 129}),
            (INVALID, {"DelaySeconds": 1}),
        ):
            await self.refused(code, "SendMessage", FIFO, **valid | fields)
        await self.send_fifo("x", "!" * 128, "~" * 128, DelaySeconds=0)
        self.assertEqual(await self.bodies(FIFO), ["x"])

    async def test_an_id_is_remembered_for_five_minutes_in_all_groups(self):
        await self.create(FIFO)
        first = await self.send_fifo("a", "g", "d")
        self.assertEqual(await self.drain(FIFO), ["a"])
        self.let_pass(299)
        second = await self.send_fifo("hello", "h", "d", invocation="other")
        self.assertEqual(second, first | {"MD5OfMessageBody": "5d41402abc4b2a76b9719d911017c592"})
        self.let_pass(1)
        await self.send_fifo("c", "g", "d")
        self.assertEqual(await self.drain(FIFO), ["c"])

    async def test_deduplication_by_content(self):
        digest = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"
        await self.create(FIFO, ContentBasedDeduplication="true")
        await self.send("hello", FIFO, MessageGroupId="g")
        await self.send("hello", FIFO, MessageGroupId="h", MessageAttributes={"a": text("1")})
        await self.send_fifo("other", "i", digest)
        await self.send_fifo("hello", "j", "own")
        messages = await self.receive(FIFO, MaxNumberOfMessages=10, AttributeNames=["All"])
        self.assertEqual(
            [message["Attributes"]["MessageDeduplicationId"] for message in messages],
            [digest, "own"],
        )

    async def test_deduplication_within_each_group(self):
        await self.create(FIFO, DeduplicationScope="messageGroup")
        for body, group, dedup in (
            ("1", "a", "bc"),
            ("2", "ab", "c"),
            ("3", "b", "bc"),
            ("duplicate", "a", "bc"),
            ("4", "g" * 128, "d" * 128),
        ):
            await self.send_fifo(body, group, dedup)
        self.assertEqual(await self.drain(FIFO), list("1234"))

    async def test_an_entry_without_an_id_refuses_the_whole_batch(self):
        await self.create(FIFO)
        whole = {"MessageBody": "x", "MessageGroupId": "g", "MessageDeduplicationId": "d"}
        for name in ("MessageGroupId", "MessageDeduplicationId"):
            self.assertIn(
                name,
                await self.refused(
                    INVALID,
                    "SendMessageBatch",
                    FIFO,
                    Entries=[whole | {"Id": "1"}, whole | {"Id": "2", name: None}],
                ),
            )
        self.assertEqual(await self.counts(FIFO), (0, 0, 0))

    async def test_only_purge_queue_forgets_the_deduplication_ids(self):
        await self.create(FIFO)
        await self.send_fifo("a", dedup="d")
        await self.client.queue(FIFO).purge()
        await self.send_fifo("b", dedup="d")
        self.assertEqual(await self.counts(FIFO), (0, 0, 0))
        await self.sqs("PurgeQueue", FIFO, dispatcher=self.new_dispatcher())
        for body in "ce":
            await self.send_fifo(body, dedup="d")
        self.assertEqual(await self.drain(FIFO), ["c"])

    async def test_duplicates_within_a_batch(self):
        await self.create(FIFO)
        for groups in ("ggg", "ghi"):
            answer = await self.batch(
                "SendMessageBatch",
                [
                    {
                        "MessageBody": body,
                        "MessageGroupId": group,
                        "MessageDeduplicationId": groups + n,
                    }
                    for body, group, n in zip("abc", groups, "121", strict=True)
                ],
                FIFO,
            )
            first, second, third = ids_of(answer)
            self.assertEqual((third, second), (first, first + 1))
            self.assertEqual(await self.drain(FIFO), ["a", "b"])

    async def test_sequence_numbers_grow_and_the_queues_delay_keeps_the_order(self):
        await self.create(FIFO, DelaySeconds="5")
        sent = [await self.send_fifo(str(number), DelaySeconds=0) for number in range(11)]
        numbers = [answer["SequenceNumber"] for answer in sent]
        self.assertEqual(numbers, [str(number).zfill(20) for number in range(1, 12)])
        self.assertEqual(await self.counts(FIFO), (0, 0, 11))
        self.let_pass(5)
        for number in numbers:
            (message,) = await self.receive(FIFO, AttributeNames=["SequenceNumber"])
            self.assertEqual(message["Attributes"], {"SequenceNumber": number})
            await self.delete(message, FIFO)


class TopicTest(MessageCase):
    async def test_every_subscriber_gets_one_copy_or_none_does(self):
        await self.create("r")
        for name in "qr":
            await self.client.queue(name).subscribe("topic")
        for _ in range(2):
            await self.send("a", "topic", MessageAttributes=MIXED, invocation="i")
            await self.batch(
                "SendMessageBatch",
                entries("b") + entries("c", MessageGroupId="g"),
                "topic",
                invocation="j",
            )
        await self.client.queue("r").configure(max_messages=3)
        await self.refused("OverLimit", "SendMessage", "topic", MessageBody="d")
        for name in "qr":
            messages = await self.receive(
                name, MaxNumberOfMessages=10, MessageAttributeNames=["All"]
            )
            self.assertEqual(
                [(each["Body"], each.get("MessageAttributes")) for each in messages],
                [("a", MIXED), ("b", None), ("c", None)],
            )
        self.assertEqual(await self.bodies("topic"), [])

    async def test_a_fifo_topic_deduplicates_and_keeps_the_order(self):
        for name in (FIFO, "r.fifo"):
            await self.create(name)
            await self.client.queue(name).subscribe("topic.fifo")
        for body in "abac":
            await self.send_fifo(body, queue="topic.fifo")
        for name in (FIFO, "r.fifo"):
            self.assertEqual(await self.bodies(name), ["a", "b", "c"])
        self.let_pass(30)
        for name in (FIFO, "r.fifo"):
            self.assertEqual(await self.drain(name), ["a", "b", "c"])
