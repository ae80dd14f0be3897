"""The SQS operations on whole queues: creating, attributes, tags, listing, purging, deleting."""

import asyncio
import json
from unittest import mock

from raftnet.web.sqs import catalog
from raftnet.wire.auth import Grant, Role
from tests.web.api.asking import LIMIT_S
from tests.web.sqs.asking import Refusal, SqsCase, url_of

ARN = "arn:aws:sqs:local:000000000000:"
FIFO = {"FifoQueue": "true"}
DAYS_4 = 345_600


def redrive(target, **more):
    return json.dumps({"deadLetterTargetArn": ARN + target} | more)


class QueuesCase(SqsCase):
    async def attributes(self, queue, *names):
        found = await self.sqs("GetQueueAttributes", queue, AttributeNames=names or ["All"])
        return found.get("Attributes", {})

    async def change(self, queue, **attributes):
        await self.sqs("SetQueueAttributes", queue, Attributes=attributes)

    async def tags(self, queue):
        return (await self.sqs("ListQueueTags", queue)).get("Tags", {})

    async def listed(self, **fields):
        urls = (await self.sqs("ListQueues", **fields)).get("QueueUrls", [])
        return [url.removeprefix(url_of("")) for url in urls]

    async def settings(self, queue):
        """Return the settings that differ from those of a queue that nobody has configured."""
        found, defaults = [
            (await self.client.queue(name).describe()).settings.by_name()
            for name in (queue, "never-used")
        ]
        return {name: value for name, value in found.items() if value != defaults[name]}

    async def waiting(self, consumer):
        """Start a consumer, and return its task once it waits in the cluster."""
        task = asyncio.ensure_future(consumer)
        self.addAsyncCleanup(asyncio.wait, [task])
        self.addCleanup(task.cancel)
        async with asyncio.timeout(LIMIT_S):
            while not self.cluster.waits():
                await asyncio.sleep(0.001)
        return task

    def before_next_store(self, action):
        """Run `action` between an operation's last read and its transaction."""
        store, actions = catalog.Catalog.store, [action]

        async def late(*arguments):
            if actions:
                await actions.pop()()
            return await store(*arguments)

        self.enterContext(mock.patch.object(catalog.Catalog, "store", late))


class CreateQueueTest(QueuesCase):
    async def test_a_new_queue_has_the_defaults_of_sqs(self):
        await self.refused("QueueDoesNotExist", "GetQueueUrl", QueueName="q")
        with mock.patch("raftnet.web.sqs.queues.time", time=lambda: 1234.5):
            self.assertEqual(
                await self.sqs("CreateQueue", QueueName="q"), {"QueueUrl": url_of("q")}
            )
        self.assertEqual(await self.sqs("GetQueueUrl", QueueName="q"), {"QueueUrl": url_of("q")})
        found = await self.attributes("q")
        self.assertRegex(found.pop("QueueArn"), r"\Aarn:aws:sqs:[\w-]+:0{12}:q\Z")
        self.assertEqual(
            found,
            {
                "DelaySeconds": "0",
                "MaximumMessageSize": "1048576",
                "VisibilityTimeout": "30",
                "MessageRetentionPeriod": "345600",
                "ReceiveMessageWaitTimeSeconds": "0",
                "SqsManagedSseEnabled": "false",
                "ApproximateNumberOfMessages": "0",
                "ApproximateNumberOfMessagesNotVisible": "0",
                "ApproximateNumberOfMessagesDelayed": "0",
                "CreatedTimestamp": "1234",
                "LastModifiedTimestamp": "1234",
            },
        )
        self.assertEqual(
            await self.settings("q"),
            {"ttl": DAYS_4, "expired": "drop", "delivery_limit": 0, "group_limit": 1000},
        )

    async def test_creating_it_again_changes_nothing_and_needs_the_same_attributes(self):
        await self.create("dead")
        await self.create(
            "q", VisibilityTimeout="60", RedrivePolicy=redrive("dead"), Policy='{"a": 1, "b": 2}'
        )
        entries = len(self.cluster.entries)
        elsewhere = '{"maxReceiveCount": "10", "deadLetterTargetArn": "arn:aws-cn:sqs:x:1:dead"}'
        for same in (
            {},
            {"VisibilityTimeout": "060", "DelaySeconds": "0"},
            {"RedrivePolicy": elsewhere, "Policy": '{"b":2,"a":1}'},
            {"MessageRetentionPeriod": "345600", "RedriveAllowPolicy": ""},
        ):
            await self.create("q", **same)
        for name, value in (
            ("VisibilityTimeout", "30"),
            ("DelaySeconds", "1"),
            ("Policy", "{}"),
            ("MessageRetentionPeriod", "60"),
            ("RedrivePolicy", ""),
            ("RedrivePolicy", redrive("dead", maxReceiveCount=9)),
        ):
            self.assertIn(
                name,
                await self.refused(
                    "QueueNameExists", "CreateQueue", QueueName="q", Attributes={name: value}
                ),
            )
        self.assertEqual(len(self.cluster.entries), entries)

    async def test_a_native_delivery_limit_above_that_of_sqs_is_compared_too(self):
        await self.create("dead")
        await self.create("q")
        await self.client.queue("q").configure(dead_letter="dead", delivery_limit=5000)
        await self.refused(
            "QueueNameExists",
            "CreateQueue",
            QueueName="q",
            Attributes={"RedrivePolicy": redrive("dead")},
        )

    async def test_names(self):
        valid = ["-", "A_b-9", "a", "a" * 75 + ".fifo", "a" * 80]
        for name in valid:
            await self.create(name)
        for name in (
            "a" * 81,
            "a" * 76 + ".fifo",
            ".fifo",
            "a.b",
            "a.FIFO",
            "a b",
            "a/b",
            "é",
            "a\n",
            "\ud800",
            "a.fifo.fifo",
        ):
            await self.refused(
                "InvalidParameterValue",
                "CreateQueue",
                QueueName=name,
                Attributes=FIFO if name.endswith(".fifo") else {},
            )
        await self.refused("MissingParameter", "CreateQueue", QueueName="")
        self.assertEqual(await self.listed(), valid)

    async def test_a_name_may_start_with_the_prefix_of_the_token(self):
        await self.create("other")
        self.service.grant = Grant(Role.WRITE, prefix=b"shop.")
        await self.create("shop.orders")
        await self.refused("InvalidParameterValue", "CreateQueue", QueueName="shop.a.b")
        await self.refused("AccessDenied", "CreateQueue", QueueName="orders")
        await self.refused(
            "AccessDenied",
            "SetQueueAttributes",
            "shop.orders",
            Attributes={"RedrivePolicy": redrive("other")},
        )

    async def test_a_fifo_queue_needs_its_name_and_its_attribute(self):
        for name, given in (("q", FIFO), ("q.fifo", {}), ("q.fifo", {"FifoQueue": "false"})):
            await self.refused(
                "InvalidParameterValue", "CreateQueue", QueueName=name, Attributes=given
            )
        await self.refused(
            "InvalidAttributeName",
            "CreateQueue",
            QueueName="q",
            Attributes={"ContentBasedDeduplication": "true"},
        )
        self.assertEqual(await self.listed(), [])
        await self.create("q")
        await self.create("q.fifo")
        await self.create("q.fifo", DeduplicationScope="queue")
        self.assertEqual(
            await self.settings("q.fifo"), {"ttl": DAYS_4, "expired": "drop", "delivery_limit": 0}
        )
        self.assertEqual(
            await self.attributes("q.fifo", "FifoQueue", "ContentBasedDeduplication"),
            FIFO | {"ContentBasedDeduplication": "false"},
        )
        for code, name, value in (
            ("Name", "q", "true"),
            ("Name", "q", "false"),
            ("Value", "q.fifo", "false"),
        ):
            await self.refused(
                f"InvalidAttribute{code}",
                "SetQueueAttributes",
                name,
                Attributes={"FifoQueue": value},
            )
        await self.refused(
            "InvalidAttributeName", "CreateQueue", QueueName="q", Attributes={"FifoQueue": "false"}
        )

    async def test_a_queue_with_messages_keeps_them_and_its_settings(self):
        await self.client.queue("q").enqueue("native")
        await self.create("q", VisibilityTimeout="5")
        self.assertEqual(await self.settings("q"), {})
        (message,) = await self.receive("q")
        await self.sqs("DeleteMessage", "q", ReceiptHandle=message["ReceiptHandle"])
        self.assertEqual((message["Body"], await self.listed()), ("native", ["q"]))
        self.assertEqual(
            await self.attributes("q", "VisibilityTimeout"), {"VisibilityTimeout": "5"}
        )

    async def test_a_queue_with_a_waiting_native_consumer_keeps_its_settings(self):
        await self.waiting(self.client.queue("q").lease(30, 1, LIMIT_S))
        await self.create("q", MessageRetentionPeriod="60")
        self.assertEqual(await self.settings("q"), {"ttl": 60, "expired": "drop"})

    async def test_configured_settings_are_kept_unless_the_request_names_them(self):
        own = {"ttl": 7, "delivery_limit": 3, "group_limit": 5, "max_messages": 9}
        for name in ("kept", "named"):
            await self.client.queue(name).configure(**own)
        await self.create("kept")
        await self.create("named", MessageRetentionPeriod="60", RedrivePolicy=redrive("kept"))
        self.assertEqual(await self.settings("kept"), own)
        self.assertEqual(
            await self.settings("named"),
            own | {"ttl": 60, "expired": "drop", "dead_letter": "kept", "delivery_limit": 10},
        )

    async def test_an_adopted_fifo_queue_keeps_order_and_removes_duplicates(self):
        await self.client.queue("q.fifo").configure(group_limit=5, dedup_window=0, max_messages=9)
        await self.client.queue("q.fifo").enqueue("native")
        await self.create("q.fifo")
        self.assertEqual(await self.settings("q.fifo"), {"max_messages": 9})

    async def test_it_restores_settings_that_a_native_client_has_deleted(self):
        await self.create("q", DelaySeconds="3")
        before = await self.settings("q")
        await self.client.queue("q").delete()
        await self.create("q")
        self.assertEqual(
            (await self.settings("q"), await self.attributes("q", "DelaySeconds")),
            (before, {"DelaySeconds": "3"}),
        )

    async def test_of_concurrent_creations_one_wins_with_all_of_its_attributes(self):
        def given(number):
            return {"VisibilityTimeout": str(number), "MessageRetentionPeriod": str(number)}

        outcomes = await asyncio.gather(
            *[
                self.sqs(
                    "CreateQueue",
                    QueueName="q",
                    Attributes=given(number),
                    dispatcher=self.new_dispatcher(),
                )
                for number in (60, 61, 62) * 2
            ],
            return_exceptions=True,
        )
        found = await self.attributes("q", *given(0))
        self.assertEqual(
            [each.code if isinstance(each, Refusal) else each for each in outcomes],
            [
                {"QueueUrl": url_of("q")} if given(number) == found else "QueueNameExists"
                for number in (60, 61, 62) * 2
            ],
        )
        self.assertIn(found, map(given, (60, 61, 62)))


class AttributesTest(QueuesCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.create("q")

    async def refuses(self, code, queue="q", **attributes):
        return await self.refused(code, "SetQueueAttributes", queue, Attributes=attributes)

    async def test_numbers_have_the_limits_of_sqs(self):
        for name, least, most in (
            ("DelaySeconds", 0, 900),
            ("MaximumMessageSize", 1024, 1_048_576),
            ("MessageRetentionPeriod", 60, 1_209_600),
            ("VisibilityTimeout", 0, 43_200),
            ("ReceiveMessageWaitTimeSeconds", 0, 20),
            ("KmsDataKeyReusePeriodSeconds", 60, 86_400),
        ):
            for value in (str(least), str(most)):
                await self.change("q", **{name: value})
                self.assertEqual(await self.attributes("q", name), {name: value})
            for value in (str(least - 1), str(most + 1), "", f"{least}.0", "٦٠", "9" * 5000):
                self.assertIn(
                    f"from {least} to {most}",
                    await self.refuses("InvalidAttributeValue", **{name: value}),
                )
        self.assertEqual((await self.settings("q"))["ttl"], 1_209_600)

    async def test_words_of_fifo_queues(self):
        await self.create("q.fifo")
        for name, word in (
            ("ContentBasedDeduplication", "true"),
            ("DeduplicationScope", "messageGroup"),
            ("FifoThroughputLimit", "perMessageGroupId"),
        ):
            await self.change("q.fifo", **{name: word.upper()})
            self.assertEqual(await self.attributes("q.fifo", name), {name: word})
            await self.refuses("InvalidAttributeValue", "q.fifo", **{name: "yes"})
            await self.refuses("InvalidAttributeName", **{name: word})

    async def test_policies_are_stored_and_removed(self):
        for name in ("Policy", "RedriveAllowPolicy"):
            longest = '{"é": 1}'.ljust(8192)
            await self.change("q", **{name: longest})
            for value in ("{", "[]", longest + " ", "[" * 8000):
                await self.refuses("InvalidAttributeValue", **{name: value})
            self.assertEqual(await self.attributes("q", name), {name: longest})
            await self.change("q", **{name: ""})
            self.assertEqual(await self.attributes("q", name), {})

    async def test_a_policy_that_is_accepted_can_be_read_back_however_deep_it_is(self):
        def nested(depth):
            return '{"a": ' + "[" * depth + "]" * depth + "}"

        accepted, refused = 1, 4000
        while refused - accepted > 1:
            depth = (accepted + refused) // 2
            try:
                await self.change("q", Policy=nested(depth))
            except Refusal as refusal:
                self.assertEqual(refusal.code, "InvalidAttributeValue")
                refused = depth
            else:
                accepted = depth
        await self.create("q", Policy=nested(accepted))
        await self.receive("q")

    async def test_encryption_is_refused(self):
        await self.change("q", SqsManagedSseEnabled="false", KmsMasterKeyId="")
        for given in ({"SqsManagedSseEnabled": "true"}, {"KmsMasterKeyId": "alias/aws/sqs"}):
            self.assertIn("not encrypt", await self.refuses("InvalidAttributeValue", **given))
            await self.refused(
                "InvalidAttributeValue", "CreateQueue", QueueName="secret", Attributes=given
            )
        self.assertEqual(await self.listed(), ["q"])

    async def test_a_refused_change_changes_nothing(self):
        before = await self.attributes("q")
        for name in ("QueueArn", "All", "delayseconds"):
            await self.refuses("InvalidAttributeName", DelaySeconds="1", **{name: "1"})
        await self.refuses("MissingParameter")
        await self.refuses("QueueDoesNotExist", "absent", DelaySeconds="1")
        self.assertEqual((await self.attributes("q"), await self.listed()), (before, ["q"]))

    async def test_a_change_keeps_the_other_attributes_and_the_time_of_creation(self):
        await self.change("q", DelaySeconds="1", MessageRetentionPeriod="60")
        before = await self.attributes("q")
        with mock.patch("raftnet.web.sqs.queues.time", time=lambda: 4e9):
            await self.change("q", VisibilityTimeout="2")
        self.assertEqual(
            await self.attributes("q"),
            before | {"VisibilityTimeout": "2", "LastModifiedTimestamp": "4000000000"},
        )

    async def test_a_redrive_policy_is_two_settings(self):
        await self.create("dead")
        before, arn = await self.settings("q"), (await self.attributes("dead"))["QueueArn"]
        for more, limit in (
            ({}, 10),
            ({"maxReceiveCount": 1}, 1),
            ({"maxReceiveCount": "1000"}, 1000),
        ):
            await self.change("q", RedrivePolicy=redrive("dead", **more))
            self.assertEqual(
                await self.settings("q"), before | {"dead_letter": "dead", "delivery_limit": limit}
            )
            self.assertEqual(
                json.loads((await self.attributes("q"))["RedrivePolicy"]),
                {"deadLetterTargetArn": arn, "maxReceiveCount": limit},
            )
        await self.change("q", RedrivePolicy="")
        self.assertEqual(
            (await self.settings("q"), await self.attributes("q", "RedrivePolicy")), (before, {})
        )

    async def test_wrong_redrive_policies(self):
        await self.create("dead")
        await self.create("q.fifo")
        for policy in (
            "dead",
            "{}",
            '{"deadLetterTargetArn": "dead"}',
            redrive("dead", other=1),
            *[redrive("dead", maxReceiveCount=count) for count in (0, 1001, True, 1.5, None, [1])],
        ):
            await self.refuses("InvalidParameterValue", RedrivePolicy=policy)
        for queue, target in (
            ("q", "absent"),
            ("q", "q.fifo"),
            ("q.fifo", "dead"),
            ("q", "x" * 256),
            ("q", "\ud800"),
        ):
            await self.refuses("InvalidParameterValue", queue, RedrivePolicy=redrive(target))
        await self.refused(
            "InvalidParameterValue",
            "CreateQueue",
            QueueName="new",
            Attributes={"RedrivePolicy": redrive("absent")},
        )

    async def test_only_the_requested_attributes_are_returned(self):
        self.assertEqual(await self.sqs("GetQueueAttributes", "q"), {})
        self.assertEqual(
            await self.attributes("q", "DelaySeconds", "Policy", "FifoQueue"), {"DelaySeconds": "0"}
        )
        await self.refused(
            "InvalidAttributeName", "GetQueueAttributes", "q", AttributeNames=["All", "Colour"]
        )

    async def test_counts_and_native_settings_are_reported(self):
        queue = self.client.queue("native")
        await queue.configure(ttl="2h", dead_letter="q", delivery_limit=3)
        await queue.enqueue_batch(["a"] * 4, group="g")
        await queue.enqueue_batch(["b"] * 2, delay_s=60)
        await queue.enqueue("c")
        await queue.lease(60)
        found = await self.attributes("native")
        self.assertEqual(
            [found[f"ApproximateNumberOfMessages{kind}"] for kind in ("", "Delayed", "NotVisible")],
            ["4", "2", "1"],
        )
        self.assertEqual(found["MessageRetentionPeriod"], "7200")
        self.assertEqual(json.loads(found["RedrivePolicy"])["maxReceiveCount"], 3)


class TagsTest(QueuesCase):
    async def test_tags_are_added_replaced_and_removed(self):
        await self.sqs("CreateQueue", QueueName="q", tags={"a": "1", "b": "2"})
        await self.sqs("TagQueue", "q", Tags={"b": "", "A": "é"})
        await self.change("q", DelaySeconds="1")
        self.assertEqual(await self.tags("q"), {"a": "1", "b": "", "A": "é"})
        await self.sqs("UntagQueue", "q", TagKeys=["a", "b", "A", "absent"])
        self.assertEqual(await self.sqs("ListQueueTags", "q"), {})
        await self.refused("MissingParameter", "TagQueue", "q")
        await self.refused("MissingParameter", "UntagQueue", "q")

    async def test_limits(self):
        most = {f"{number:é>128}": "😀" * 256 for number in range(50)}
        for tags in ({"": "v"}, {"k" * 129: "v"}, {"k": "v" * 257}, most | {"k": "v"}):
            await self.refused("InvalidParameterValue", "CreateQueue", QueueName="q", tags=tags)
        await self.create("q")
        await self.refused("InvalidParameterValue", "TagQueue", "q", Tags={"k": "v" * 257})
        for _ in range(2):
            await self.sqs("TagQueue", "q", Tags=most)
        await self.refused("InvalidParameterValue", "TagQueue", "q", Tags={"k": "v"})
        self.assertEqual(await self.tags("q"), most)

    async def test_concurrent_changes_lose_nothing(self):
        await self.sqs("CreateQueue", QueueName="q", tags={"old": ""})
        await asyncio.gather(
            self.sqs("UntagQueue", "q", TagKeys=["old"]),
            self.change("q", DelaySeconds="7"),
            *[
                self.sqs("TagQueue", "q", Tags={key: key}, dispatcher=self.new_dispatcher())
                for key in "abcd"
            ],
        )
        self.assertEqual(
            (await self.tags("q"), await self.attributes("q", "DelaySeconds")),
            ({key: key for key in "abcd"}, {"DelaySeconds": "7"}),
        )

    async def test_a_concurrent_native_change_of_settings_is_kept(self):
        await self.create("q")
        self.before_next_store(lambda: self.client.queue("q").configure(delivery_limit=3))
        await self.sqs("TagQueue", "q", Tags={"a": "1"})
        self.assertEqual((await self.settings("q"))["delivery_limit"], 3)

    async def test_tagging_does_not_bring_back_a_queue_that_was_deleted_meanwhile(self):
        await self.create("q")
        self.before_next_store(lambda: self.sqs("DeleteQueue", "q"))
        await self.refused("QueueDoesNotExist", "TagQueue", "q", Tags={"a": "1"})
        self.assertIsNone(await self.client.kv_get("q/sqs"))


class ListQueuesTest(QueuesCase):
    async def test_queues_with_a_key_messages_or_subscribers_are_listed(self):
        self.assertEqual(await self.sqs("ListQueues"), {})
        queue = self.client.queue
        await self.create("created")
        await queue("configured").configure(ttl=5)
        await queue("delayed").enqueue("x", delay_s=60)
        await queue("leased").enqueue("x")
        await queue("leased").lease(60)
        await queue("ready").enqueue("x")
        await queue("subscriber").subscribe("topic")
        self.assertEqual(await self.listed(), ["created", "delayed", "leased", "ready", "topic"])
        await self.sqs("GetQueueUrl", QueueName="topic")
        await self.refused("QueueDoesNotExist", "GetQueueUrl", QueueName="configured")

    async def test_a_topic_is_listed_when_it_is_alone_on_its_page(self):
        await self.client.queue("subscriber").subscribe("topic")
        self.assertEqual(await self.listed(), ["topic"])

    async def test_prefixes_and_pages(self):
        self.enterContext(mock.patch("raftnet.web.sqs.queues._PAGE", 2))
        names = ["B", "a", "b", "b1", "b5", "b6", "c"]
        for name in names:
            await self.create(name)
        for name in ("b2", "b3", "b4", "b7"):  # not listed, and more than a page
            await self.client.queue(name).configure(ttl=5)
        for prefix in ("", "b", "b1", "b2", "d", "b" * 256, "\ud800"):
            wanted = [url_of(name) for name in names if name.startswith(prefix)]
            for size in (1, 4):
                pages = [await self.sqs("ListQueues", QueueNamePrefix=prefix, MaxResults=size)]
                while token := pages[-1].get("NextToken"):
                    pages.append(
                        await self.sqs(
                            "ListQueues", QueueNamePrefix=prefix, MaxResults=size, NextToken=token
                        )
                    )
                self.assertEqual(
                    [page.get("QueueUrls", []) for page in pages],
                    [wanted[at : at + size] for at in range(0, len(wanted) or 1, size)],
                )
        for wrong in (
            {"MaxResults": 0},
            {"MaxResults": 1001},
            {"NextToken": "b"},
            {"NextToken": "00" * 256},
        ):
            await self.refused("InvalidParameterValue", "ListQueues", **wrong)

    async def test_without_max_results_it_returns_1000_queues_and_no_token(self):
        await self.client.execute([{"enqueue": f"{n:03}", "messages": ["x"]} for n in range(1000)])
        await self.create("last")
        first = await self.sqs("ListQueues", MaxResults=1000)
        self.assertEqual(await self.listed(NextToken=first.pop("NextToken")), ["last"])
        self.assertEqual(await self.sqs("ListQueues"), first)
        self.assertEqual(len(first["QueueUrls"]), 1000)

    async def test_the_urls_of_odd_native_names_work(self):
        names = [
            " a b ",
            "%41",
            "..",
            "/",
            "000000000000/b",
            "?x#y+",
            "a/b",
            "b",
            "x" * 255,
            "é\n\0",
            "\udcff",
            "\udcff" * 255,
        ]
        for number, name in enumerate(names):
            await self.client.queue(name).enqueue(str(number))
        urls = (await self.sqs("ListQueues"))["QueueUrls"]
        for number, (name, url) in enumerate(zip(names, urls, strict=True)):
            self.assertRegex(url, r"\Ahttp://localhost:8080/0{12}/[\w%.]+\Z")
            self.assertEqual(await self.sqs("GetQueueUrl", QueueName=name), {"QueueUrl": url})
            await self.sqs("GetQueueAttributes", QueueUrl=url, AttributeNames=["All"])
            (message,) = (await self.sqs("ReceiveMessage", QueueUrl=url))["Messages"]
            self.assertEqual(message["Body"], str(number))
            await self.sqs("DeleteQueue", QueueUrl=url)
        self.assertEqual(await self.client.queues(), [])

    async def test_only_the_name_in_a_url_counts(self):
        await self.sqs("CreateQueue", QueueName="b", tags={"is": "b"})
        for url in (
            "b",
            "https://sqs.eu-west-1.amazonaws.com/123456789012/b/",
            "http://h/queue/b",
            "http://h/proxy/000000000000/%62",
        ):
            self.assertEqual(await self.sqs("ListQueueTags", QueueUrl=url), {"Tags": {"is": "b"}})
        await self.client.queue("?").enqueue("x")
        for name in ("a/b", "", "B", "\ud800", "b" * 256):
            await self.refused("QueueDoesNotExist", "DeleteQueue", name)


class RemovingTest(QueuesCase):
    async def fill(self, name):
        """Add messages that are leased, behind in a group, delayed and ready."""
        queue = self.client.queue(name)
        await queue.enqueue_batch(["grouped"] * 3, group="g")
        await queue.enqueue("delayed", delay_s=60)
        await queue.enqueue("ready")
        await queue.lease(60)
        self.assertEqual(await self.counts(name), (1, 1, 1, 2))

    async def counts(self, name):
        found = await self.client.queue(name).describe()
        return found.ready, found.leased, found.delayed, found.behind

    async def test_purge_removes_all_messages_and_keeps_the_queue(self):
        await self.create("q.fifo", VisibilityTimeout="5")
        before = await self.attributes("q.fifo")
        await self.fill("q.fifo")
        await self.client.queue("q.fifo").enqueue_batch([b"x"] * 20, group="long")
        requests = len(self.cluster.bodies)
        with mock.patch("raftnet.client.calls.queues._LIMITS", purge_count_max=3):
            self.assertEqual(await self.sqs("PurgeQueue", "q.fifo"), {})
        self.assertGreaterEqual(len(self.cluster.bodies) - requests, 9)
        self.assertEqual(await self.attributes("q.fifo"), before)
        await self.sqs("PurgeQueue", "q.fifo")

    async def test_delete_leaves_nothing_of_the_queue_and_keeps_its_dead_letter_queue(self):
        await self.create("dead.fifo")
        await self.client.queue("dead.fifo").enqueue("kept")
        await self.create("q.fifo", RedrivePolicy=redrive("dead.fifo"))
        await self.fill("q.fifo")
        self.assertEqual(await self.sqs("DeleteQueue", "q.fifo"), {})
        self.assertEqual(await self.client.queues(), [("dead.fifo", 1)])
        self.assertIsNone(await self.client.kv_get("q.fifo/sqs"))
        for operation in (
            "DeleteQueue",
            "PurgeQueue",
            "GetQueueAttributes",
            "ListQueueTags",
            "ReceiveMessage",
        ):
            await self.refused("QueueDoesNotExist", operation, "q.fifo")

    async def test_a_queue_that_is_deleted_while_a_consumer_waits_is_created_clean(self):
        await self.create("dead")
        await self.sqs(
            "CreateQueue",
            QueueName="q",
            tags={"a": "1"},
            Attributes={
                "DelaySeconds": "9",
                "MessageRetentionPeriod": "60",
                "RedrivePolicy": redrive("dead"),
            },
        )
        await self.client.queue("q").configure(max_messages=1)
        consumer = await self.waiting(self.receive("q", WaitTimeSeconds=20))
        await self.sqs("DeleteQueue", "q")
        self.assertEqual((await self.listed(), await self.settings("q")), (["dead"], {}))
        await self.create("q")
        self.assertEqual(
            (await self.tags("q"), await self.settings("q")), ({}, await self.settings("dead"))
        )
        await self.sqs("SendMessage", "q", MessageBody="new")
        self.assertEqual([message["Body"] for message in await consumer], ["new"])

    async def test_a_new_fifo_queue_does_not_know_the_old_deduplication_ids(self):
        for _ in range(2):
            await self.create("q.fifo")
            await self.sqs(
                "SendMessage",
                "q.fifo",
                MessageBody="x",
                MessageGroupId="g",
                MessageDeduplicationId="1",
            )
            self.assertEqual(len(await self.receive("q.fifo")), 1)
            await self.sqs("DeleteQueue", "q.fifo")

    async def test_old_deduplication_ids_do_not_count_even_if_a_consumer_keeps_them(self):
        send = {"MessageBody": "x", "MessageGroupId": "g", "MessageDeduplicationId": "1"}
        for scope in ("queue", "queue", "queue", "messageGroup", "messageGroup"):
            await self.create("q.fifo", DeduplicationScope=scope)
            for _ in range(2):
                await self.sqs("SendMessage", "q.fifo", **send)
            (message,) = await self.receive("q.fifo", AttributeNames=["All"])
            self.assertEqual(message["Attributes"]["MessageDeduplicationId"], "1")
            self.assertEqual(await self.counts("q.fifo"), (0, 1, 0, 0))
            consumer = await self.waiting(self.receive("q.fifo", WaitTimeSeconds=20))
            await self.sqs("DeleteQueue", "q.fifo")
            consumer.cancel()
            async with asyncio.timeout(LIMIT_S):
                while self.cluster.waits():
                    await asyncio.sleep(0.001)

    async def test_a_send_during_the_deletion_does_not_keep_the_queue(self):
        await self.create("q")
        send = {"MessageBody": "x"}
        await self.sqs("SendMessage", "q", **send)
        self.before_next_store(
            lambda: self.refused("QueueDoesNotExist", "SendMessage", "q", **send)
        )
        await self.sqs("DeleteQueue", "q")
        self.assertEqual(await self.client.queues(), [])
        await self.create("q")
        await self.sqs("SendMessage", "q", **send)

    async def test_a_topic_does_not_bring_back_a_deleted_subscriber(self):
        for name in ("deleted", "kept"):
            await self.create(name)
            await self.client.queue(name).subscribe("topic")
        await self.sqs("DeleteQueue", "deleted")
        await self.sqs("SendMessage", "topic", MessageBody="x")
        self.assertEqual(await self.listed(), ["kept", "topic"])

    async def test_a_topic_is_not_deleted(self):
        await self.create("topic")
        await self.client.queue("q").subscribe("topic")
        self.assertIn(
            "raftnet unsubscribe",
            await self.refused("UnsupportedOperation", "DeleteQueue", "topic"),
        )
        await self.client.queue("q").unsubscribe("topic")
        await self.sqs("DeleteQueue", "topic")
        self.assertEqual(await self.listed(), [])

    async def test_a_concurrent_creation_leaves_a_whole_queue_or_none(self):
        await self.create("model")
        await self.create("created")
        await self.client.queue("native").enqueue("x")
        for name in ("created", "native"):
            self.before_next_store(lambda name=name: self.create(name))
            await self.sqs("DeleteQueue", name)
            self.assertIsNone(await self.client.kv_get(f"{name}/sqs"))
            self.assertEqual(
                await self.client.queues(),
                [("model", 0)] if name == "native" else [("model", 0), ("native", 1)],
            )
