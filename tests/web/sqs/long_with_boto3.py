"""`.ci/run "SQS with boto3"`: unmodified boto3 uses every operation of SQS on real clusters. All
requests and answers are compared with the service model. long_boto3_deadletters.py must run first,
because it uses the remaining operations."""

import contextlib
import hashlib
import importlib
import json
import os
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from unittest import mock

from raftnet.localcluster.processes import wait_until
from tests.support import launch
from tests.web.sqs.awsvariables import aws_variables
from tests.web.sqs.botocase import (
    CHECK,
    BotoCase,
    ClientError,
    SecuredCase,
    bodies,
    boto3,
    name_of,
    outcomes,
    valid_calls,
)
from tests.web.sqs.cuttingproxy import CuttingProxy
from tests.web.sqs.servicemodel import body_faults, error_faults

UNSIGNED = importlib.import_module("botocore").UNSIGNED
MIB = 2**20
DEADLINE_S = 30
INVALID = "InvalidParameterValue"
ATTRIBUTES = {
    "shop.name": {"DataType": "String", "StringValue": "café"},
    "shop.total": {"DataType": "Number.euro", "StringValue": "12.5"},
    "image": {"DataType": "Binary", "BinaryValue": b"\0\xff"},
}
ATTRIBUTES_MD5 = "cdeb6965a4e3228870efa5c446a51b71"  # as moto's server computes it
READS = (
    "list_queues",
    "get_queue_url",
    "get_queue_attributes",
    "list_queue_tags",
    "list_dead_letter_source_queues",
)
UNSUPPORTED = {"AddPermission": "raftnet token", "RemovePermission": "raftnet token"}


def md5(text):
    return hashlib.md5(text.encode(), usedforsecurity=False).hexdigest()


class OperationsTest(BotoCase):
    """A cluster of three without a secret."""

    @classmethod
    def setUpClass(cls):
        cls.serve(3)
        cls.sqs = cls.connect()

    def test_a_fifo_queue_works_after_an_export_and_an_import(self):
        url = self.create(fifo=True, VisibilityTimeout="77")
        for body in "ab":
            options = {"MessageGroupId": "g", "MessageDeduplicationId": body}
            self.send(url, body, MessageAttributes=ATTRIBUTES, **options)
        servers = self.served.cluster.addresses
        exported = launch.mqclient(servers, "export", "-q", name_of(url)).stdout
        self.sqs.delete_queue(QueueUrl=url)
        self.assertEqual(launch.mqclient(servers, "import", "-", given=exported).returncode, 0)
        self.assertEqual(self.attributes(url)["VisibilityTimeout"], "77")
        received = self.receive(url, MessageAttributeNames=["All"])
        self.assertEqual(bodies(received), ["a", "b"])
        for message in received:
            self.assertEqual(message["MessageAttributes"], ATTRIBUTES)
            self.delete(url, message)
        self.assertEqual(self.native(url).describe().held_bytes, 0)

    # --- queues

    def test_a_queue_is_created_found_and_deleted(self):
        sqs, began = self.sqs, int(time.time())
        url = sqs.create_queue(QueueName="life")["QueueUrl"]
        self.assertEqual(url, f"{self.served.url}/000000000000/life")
        self.assertEqual(sqs.create_queue(QueueName="life")["QueueUrl"], url)
        self.assertEqual(sqs.get_queue_url(QueueName="life")["QueueUrl"], url)
        self.assertIn(url, sqs.list_queues()["QueueUrls"])
        found = self.attributes(url)
        for name in ("CreatedTimestamp", "LastModifiedTimestamp"):
            self.assertTrue(began <= int(found.pop(name)) <= time.time())
        self.assertEqual(
            found,
            {
                "QueueArn": "arn:aws:sqs:local:000000000000:life",
                "DelaySeconds": "0",
                "MaximumMessageSize": str(MIB),
                "MessageRetentionPeriod": "345600",
                "ReceiveMessageWaitTimeSeconds": "0",
                "VisibilityTimeout": "30",
                "SqsManagedSseEnabled": "false",
                "ApproximateNumberOfMessages": "0",
                "ApproximateNumberOfMessagesNotVisible": "0",
                "ApproximateNumberOfMessagesDelayed": "0",
            },
        )
        self.send(url)
        sqs.delete_queue(QueueUrl=url)
        self.refused("QueueDoesNotExist", self.send, url)
        self.assertNotIn("QueueUrls", sqs.list_queues(QueueNamePrefix="life"))
        self.assertEqual(self.counts(sqs.create_queue(QueueName="life")["QueueUrl"]), (0, 0, 0))

    def test_create_queue_errors(self):
        create, taken = self.sqs.create_queue, name_of(self.create(VisibilityTimeout="5"))
        self.refused(
            "QueueNameExists", create, QueueName=taken, Attributes={"VisibilityTimeout": "6"}
        )
        for name in ("a b", "x" * 81, "no-attribute.fifo"):
            self.refused(INVALID, create, QueueName=name)
        self.refused(INVALID, create, QueueName="no-suffix", Attributes={"FifoQueue": "true"})
        self.refused("MissingParameter", create, QueueName="")

    def test_attributes_are_stored(self):
        wanted = {
            "DelaySeconds": "900",
            "MaximumMessageSize": "1024",
            "VisibilityTimeout": "43200",
            "MessageRetentionPeriod": "60",
            "ReceiveMessageWaitTimeSeconds": "20",
            "Policy": '{"Version":"2012-10-17"}',
            "RedriveAllowPolicy": '{"redrivePermission":"allowAll"}',
        }
        created, changed = self.create(**wanted), self.create()
        self.sqs.set_queue_attributes(QueueUrl=changed, Attributes=wanted)
        for url in (created, changed):
            self.assertEqual(self.attributes(url, *wanted), wanted)
            self.refused(INVALID, self.send, url, "x" * 1025)
            self.send(url, "x" * 1024)
            self.assertEqual(self.counts(url), (0, 0, 1))

    def test_attribute_errors(self):
        url = self.create()
        before = self.attributes(url)
        missing = json.dumps({"deadLetterTargetArn": before["QueueArn"] + "-missing"})
        for call, queue in (
            (self.sqs.create_queue, {"QueueName": "never"}),
            (self.sqs.set_queue_attributes, {"QueueUrl": url}),
        ):
            with CHECK.invalid_requests():
                self.refused("InvalidAttributeName", call, **queue, Attributes={"Colour": "red"})
            for error, name, value in (
                ("InvalidAttributeName", "ContentBasedDeduplication", "true"),
                ("InvalidAttributeName", "QueueArn", "x"),
                ("InvalidAttributeValue", "VisibilityTimeout", "43201"),
                ("InvalidAttributeValue", "DelaySeconds", "soon"),
                ("InvalidAttributeValue", "SqsManagedSseEnabled", "true"),
                ("InvalidAttributeValue", "KmsMasterKeyId", "alias/aws/sqs"),
                (INVALID, "RedrivePolicy", missing),
            ):
                self.assertIn(name, self.refused(error, call, **queue, Attributes={name: value}))
        with CHECK.invalid_requests():
            self.refused("InvalidAttributeName", self.attributes, url, "Colour")
        self.assertEqual(self.attributes(url), before)
        self.refused("QueueDoesNotExist", self.sqs.get_queue_url, QueueName="never")

    def test_the_paginator_lists_each_queue_once(self):
        urls = sorted(self.create("page-") for _ in range(5))
        pages = self.sqs.get_paginator("list_queues").paginate(
            QueueNamePrefix="page-", PaginationConfig={"PageSize": 2}
        )
        self.assertEqual([page["QueueUrls"] for page in pages], [urls[:2], urls[2:4], urls[4:]])
        self.refused(INVALID, self.sqs.list_queues, MaxResults=1001)
        self.refused(INVALID, self.sqs.list_queues, MaxResults=1, NextToken="?")

    def test_tags(self):
        sqs = self.sqs
        url = sqs.create_queue(QueueName="tagged", tags={"a": "1", "b": "2"})["QueueUrl"]
        sqs.tag_queue(QueueUrl=url, Tags={"b": "é", "c": ""})
        sqs.untag_queue(QueueUrl=url, TagKeys=["a", "unknown"])
        self.refused(INVALID, sqs.tag_queue, QueueUrl=url, Tags={str(n): "" for n in range(49)})
        self.refused("MissingParameter", sqs.tag_queue, QueueUrl=url, Tags={})
        self.refused("MissingParameter", sqs.untag_queue, QueueUrl=url, TagKeys=[])
        self.assertEqual(sqs.list_queue_tags(QueueUrl=url)["Tags"], {"b": "é", "c": ""})

    def test_purge_removes_visible_in_flight_and_delayed_messages(self):
        url = self.create()
        for delay_s in (0, 0, 900):
            self.send(url, DelaySeconds=delay_s)
        self.receive(url, 1)
        self.assertEqual(self.counts(url), (1, 1, 1))
        self.sqs.purge_queue(QueueUrl=url)
        self.assertEqual(self.counts(url), (0, 0, 0))

    def test_each_operation_reports_a_missing_queue(self):
        for method, fields in valid_calls(f"{self.served.url}/000000000000/missing").items():
            if method not in ("list_queues", "create_queue"):
                with self.subTest(method):
                    self.refused("QueueDoesNotExist", getattr(self.sqs, method), **fields)

    def test_unsupported_operations_are_refused_by_name(self):
        sqs, url = self.sqs, self.create()
        values = {
            "QueueUrl": url,
            "Label": "label",
            "AWSAccountIds": ["000000000000"],
            "Actions": ["SendMessage"],
        }
        methods = {name: method for method, name in sqs.meta.method_to_api_mapping.items()}
        for name, advice in UNSUPPORTED.items():
            with self.subTest(name):
                required = CHECK.model.operation_model(name).input_shape.required_members
                message = self.refused(
                    "UnsupportedOperation",
                    getattr(sqs, methods[name]),
                    **{field: values[field] for field in required},
                )
                self.assertIn(name, message)
                self.assertIn(advice, message)

    # --- messages

    def test_a_message_keeps_its_body_and_attributes(self):
        url, body, began = self.create(), 'é 😀 "<&>\\\t\r\n', time.time()
        trace = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1-5759e988"}}
        sent = self.send(url, body, MessageAttributes=ATTRIBUTES, MessageSystemAttributes=trace)
        self.assertEqual(
            (sent["MD5OfMessageBody"], sent["MD5OfMessageAttributes"]), (md5(body), ATTRIBUTES_MD5)
        )
        (message,) = self.receive(url)
        self.assertEqual(str(uuid.UUID(sent["MessageId"])), sent["MessageId"])
        for name in ("SentTimestamp", "ApproximateFirstReceiveTimestamp"):  # checks the unit
            self.assertAlmostEqual(int(message["Attributes"].pop(name)) / 1000, began, delta=600)
        self.assertEqual(
            message,
            {
                "MessageId": sent["MessageId"],
                "ReceiptHandle": mock.ANY,
                "Body": body,
                "MD5OfBody": md5(body),
                "MessageAttributes": ATTRIBUTES,
                "MD5OfMessageAttributes": ATTRIBUTES_MD5,
                "Attributes": {
                    "ApproximateReceiveCount": "1",
                    "AWSTraceHeader": "Root=1-5759e988",
                    "SenderId": "000000000000",
                },
            },
        )
        self.assertEqual(self.receive(url), [])
        for _ in range(2):
            self.delete(url, message)
        self.assertEqual(self.counts(url), (0, 0, 0))

    def test_only_the_requested_attributes_are_returned(self):
        url = self.create()
        self.send(url, MessageAttributes=ATTRIBUTES)
        (message,) = self.sqs.receive_message(QueueUrl=url)["Messages"]
        self.assertEqual(set(message), {"MessageId", "ReceiptHandle", "Body", "MD5OfBody"})
        self.change(url, message, 0)
        (message,) = self.receive(
            url,
            MessageAttributeNames=["shop.*"],
            MessageSystemAttributeNames=["ApproximateReceiveCount"],
        )
        self.assertEqual(set(message["MessageAttributes"]), {"shop.name", "shop.total"})
        self.assertEqual(message["Attributes"], {"ApproximateReceiveCount": "2"})

    def test_a_message_of_one_mib(self):
        url, body = self.create(), "é" * (MIB // 2)
        self.assertEqual(self.send(url, body)["MD5OfMessageBody"], md5(body))
        self.refused(INVALID, self.send, url, body + "x")
        self.refused(INVALID, self.send, url, body, MessageAttributes=ATTRIBUTES)
        self.assertEqual([md5(each) for each in bodies(self.receive(url))], [md5(body)])

    def test_send_and_receive_errors(self):
        url = self.create()
        self.refused("InvalidMessageContents", self.send, url, "a\0")
        self.refused("MissingParameter", self.send, url, "")
        self.refused(INVALID, self.send, url, DelaySeconds=901)
        self.refused(INVALID, self.send, url, MessageDeduplicationId="only-for-fifo")
        for attributes in (
            {"AWS.name": ATTRIBUTES["image"]},
            {"a": {"DataType": "Number", "StringValue": "one"}},
            {"a": {"DataType": "Colour", "StringValue": "red"}},
            {"a": {"DataType": "String"}},
            dict.fromkeys("abcdefghijk", ATTRIBUTES["image"]),
        ):
            self.refused(INVALID, self.send, url, MessageAttributes=attributes)
        for options in (
            {"count": 0},
            {"count": 11},
            {"WaitTimeSeconds": 21},
            {"VisibilityTimeout": 43_201},
        ):
            self.refused(INVALID, self.receive, url, **options)
        self.assertEqual(self.counts(url), (0, 0, 0))

    def test_a_full_queue_is_over_its_limit(self):
        url = self.create()
        self.native(url).configure(max_messages=1)
        self.send(url)
        for method in ("send_message", "send_message_batch"):
            self.refused("OverLimit", getattr(self.sqs, method), **valid_calls(url)[method])
        self.assertEqual(self.counts(url), (1, 0, 0))

    def test_visibility(self):
        url = self.create(VisibilityTimeout="600")
        self.send(url)
        (first,) = self.receive(url)
        self.refused(INVALID, self.change, url, first, 43_201)
        self.change(url, first, 1)
        (second,) = self.receive(url, WaitTimeSeconds=20, VisibilityTimeout=0)
        (third,) = self.receive(url, WaitTimeSeconds=20)
        self.assertEqual(third["Attributes"]["ApproximateReceiveCount"], "3")
        self.refused(INVALID, self.change, url, second, 5)
        self.refused("ReceiptHandleIsInvalid", self.change, url, {"ReceiptHandle": "?"}, 5)
        self.refused("ReceiptHandleIsInvalid", self.delete, url, {"ReceiptHandle": "?"})
        self.delete(url, first)  # an old receipt is accepted, and deletes nothing
        self.assertEqual(self.counts(url), (0, 1, 0))

    def test_a_long_poll_returns_the_message_that_is_sent_meanwhile(self):
        url = self.create(ReceiveMessageWaitTimeSeconds="20")
        with ThreadPoolExecutor(1) as pool:
            polling = pool.submit(self.receive, url)
            wait_until(lambda: self.native(url).describe().waiting, DEADLINE_S, "the poll waits")
            self.send(url, "wake up")
            self.assertEqual(bodies(polling.result()), ["wake up"])
        self.assertEqual(self.receive(url, WaitTimeSeconds=1), [])

    def test_batches_report_each_entry(self):
        sqs, url = self.sqs, self.create()
        sent = sqs.send_message_batch(
            QueueUrl=url,
            Entries=[
                {"Id": "a", "MessageBody": "1", "MessageAttributes": ATTRIBUTES},
                {"Id": "bad", "MessageBody": "\0"},
                {"Id": "b", "MessageBody": "2"},
                {"Id": "later", "MessageBody": "3", "DelaySeconds": 900},
            ],
        )
        self.assertEqual(outcomes(sent), (["a", "b", "later"], {"bad": "InvalidMessageContents"}))
        self.assertEqual(sent["Successful"][0]["MD5OfMessageAttributes"], ATTRIBUTES_MD5)
        messages = self.receive(url)
        self.assertEqual(
            [(each["MessageId"], each["MD5OfBody"]) for each in messages],
            [(each["MessageId"], each["MD5OfMessageBody"]) for each in sent["Successful"][:2]],
        )
        first, second = (each["ReceiptHandle"] for each in messages)

        def change(*entries):
            return outcomes(
                sqs.change_message_visibility_batch(
                    QueueUrl=url,
                    Entries=[
                        {"Id": name, "ReceiptHandle": handle, "VisibilityTimeout": timeout_s}
                        for name, handle, timeout_s in entries
                    ],
                )
            )

        self.assertEqual(
            change(("a", first, 600), ("bad", "?", 1), ("b", second, 0)),
            (["a", "b"], {"bad": "ReceiptHandleIsInvalid"}),
        )
        self.assertEqual(change(("a", first, 43_201), ("b", second, 600)), (["b"], {"a": INVALID}))
        self.assertEqual(self.counts(url), (0, 2, 1))  # a receipt works until the next receive
        deleted = sqs.delete_message_batch(
            QueueUrl=url,
            Entries=[{"Id": "bad", "ReceiptHandle": "?"}, {"Id": "a", "ReceiptHandle": first}],
        )
        self.assertEqual(outcomes(deleted), (["a"], {"bad": "ReceiptHandleIsInvalid"}))
        self.assertEqual(change(("a", first, 5), ("b", second, 0)), (["b"], {"a": INVALID}))
        self.assertEqual(self.counts(url), (1, 0, 1))

    def test_batch_errors(self):
        url = self.create()
        for method in (
            "send_message_batch",
            "delete_message_batch",
            "change_message_visibility_batch",
        ):
            (entry,) = valid_calls(url)[method]["Entries"]
            for error, ids in (
                ("EmptyBatchRequest", []),
                ("BatchEntryIdsNotDistinct", "aa"),
                ("TooManyEntriesInBatchRequest", "abcdefghijk"),
                ("InvalidBatchEntryId", ["a", "b c"]),
            ):
                with self.subTest(method=method, error=error):
                    self.refused(
                        error,
                        getattr(self.sqs, method),
                        QueueUrl=url,
                        Entries=[entry | {"Id": each} for each in ids],
                    )
        self.refused(
            "BatchRequestTooLong",
            self.sqs.send_message_batch,
            QueueUrl=url,
            Entries=[{"Id": each, "MessageBody": "x" * (MIB // 2 + 1)} for each in "ab"],
        )
        self.assertEqual(self.counts(url), (0, 0, 0))

    def test_a_message_becomes_a_dead_letter_after_its_last_receive(self):
        for fifo, options in (
            (False, {}),
            (True, {"MessageGroupId": "g", "MessageDeduplicationId": "d"}),
        ):
            with self.subTest(fifo=fifo):
                dead = self.create(fifo=fifo)
                policy = self.redrive_policy(dead, 2)
                url = self.create(fifo=fifo, RedrivePolicy=policy)
                self.assertEqual(
                    json.loads(self.attributes(url)["RedrivePolicy"]), json.loads(policy)
                )
                self.refused(INVALID, self.create, fifo=not fifo, RedrivePolicy=policy)
                sent = self.send(url, MessageAttributes=ATTRIBUTES, **options)
                for _ in range(2):
                    (message,) = self.receive(url)
                    self.change(url, message, 0)
                self.assertEqual(self.counts(dead), (0, 0, 0))  # the next receive moves it
                self.assertEqual(self.receive(url), [])
                (letter,) = self.receive(dead)
                self.assertEqual(
                    (letter["MessageId"], letter["Body"], letter["MessageAttributes"]),
                    (sent["MessageId"], "hello", ATTRIBUTES),
                )
                self.assertEqual(letter["Attributes"]["DeadLetterQueueSourceArn"], self.arn(url))

    # --- groups and topics

    def test_a_fifo_queue_keeps_each_group_in_order(self):
        url = self.create(fifo=True, ContentBasedDeduplication="true")
        sent = self.sqs.send_message_batch(
            QueueUrl=url,
            Entries=[
                {"Id": body, "MessageBody": body, "MessageGroupId": body[0]}
                for body in ("a1", "a2", "b1", "a3", "b2")
            ],
        )["Successful"]
        numbers = [int(each["SequenceNumber"]) for each in sent]
        self.assertEqual(numbers, sorted(set(numbers)))
        first, second = self.receive(url, 2)
        self.assertEqual(bodies([first, second]), ["a1", "a2"])
        self.delete(url, first)
        others = self.receive(url)  # a2 still holds its group
        self.change(url, second, 0)
        others += self.receive(url)
        self.assertEqual(bodies(others), ["b1", "b2", "a2", "a3"])
        for message in others:
            self.delete(url, message)
        self.assertEqual(
            message["Attributes"],
            {
                "MessageGroupId": "a",
                "SequenceNumber": sent[3]["SequenceNumber"],
                "MessageDeduplicationId": hashlib.sha256(b"a3").hexdigest(),
                "ApproximateReceiveCount": "1",
                "SentTimestamp": mock.ANY,
                "ApproximateFirstReceiveTimestamp": mock.ANY,
                "SenderId": "000000000000",
            },
        )
        self.assertEqual(
            self.send(url, "a1", MessageGroupId="a")["MessageId"], sent[0]["MessageId"]
        )
        self.assertEqual(self.counts(url), (0, 0, 0))

    def test_the_scope_of_deduplication(self):
        for scope, count in (("queue", 1), ("messageGroup", 2)):
            url = self.create(fifo=True, DeduplicationScope=scope)
            for body, group in enumerate("aab"):
                self.send(url, str(body), MessageGroupId=group, MessageDeduplicationId="same")
            self.assertEqual(self.counts(url), (count, 0, 0))

    def test_fifo_errors_and_repeated_receives(self):
        url, ids = self.create(fifo=True), {"MessageGroupId": "g", "MessageDeduplicationId": "d"}
        self.refused("MissingParameter", self.send, url, MessageDeduplicationId="d")
        self.refused(INVALID, self.send, url, MessageGroupId="g")
        self.refused(INVALID, self.send, url, **ids | {"MessageGroupId": "a b"})
        self.refused(INVALID, self.send, url, DelaySeconds=1, **ids)
        self.refused(
            "InvalidAttributeValue",
            self.sqs.set_queue_attributes,
            QueueUrl=url,
            Attributes={"FifoQueue": "false"},
        )
        self.send(url, **ids)
        (message,) = self.receive(url, ReceiveRequestAttemptId="attempt")
        self.assertEqual(self.receive(url, ReceiveRequestAttemptId="attempt"), [message])
        self.change(url, message, 0)
        self.refused(INVALID, self.delete, url, message)
        self.assertEqual(self.counts(url), (1, 0, 0))

    def test_a_fair_queue_serves_a_quiet_tenant_despite_a_noisy_one(self):
        url = self.create()
        self.native(url).enqueue_many(["noise"] * 1_100, group="noisy")
        self.send(url, "quiet", MessageGroupId="quiet")
        self.assertEqual(bodies(self.receive(url)), ["noise"] * 10)  # unlike in a FIFO queue
        self.assertEqual(len(self.native(url).lease(600, 990)), 990)
        (message,) = self.receive(url)
        self.assertEqual(
            (message["Body"], message["Attributes"]["MessageGroupId"]), ("quiet", "quiet")
        )

    def test_a_message_to_a_topic_reaches_each_subscriber(self):
        urls = [self.create(), self.create()]
        for url in urls:
            self.native(url).subscribe("topic")
        self.send(
            self.sqs.get_queue_url(QueueName="topic")["QueueUrl"], MessageAttributes=ATTRIBUTES
        )
        for url in urls:
            (message,) = self.receive(url)
            self.assertEqual((message["Body"], message["MessageAttributes"]), ("hello", ATTRIBUTES))

    # --- other parts of the SDK

    def test_the_resource_api(self):
        sqs = self.session.resource("sqs", endpoint_url=self.served.url)
        self.addCleanup(CHECK.watch(sqs.meta.client).close)
        sqs.create_queue(QueueName="resource")
        queue = sqs.get_queue_by_name(QueueName="resource")
        self.assertEqual(list(sqs.queues.filter(QueueNamePrefix="resource")), [queue])
        queue.set_attributes(Attributes={"VisibilityTimeout": "600"})
        queue.send_message(MessageBody="1", MessageAttributes=ATTRIBUTES)
        queue.send_messages(Entries=[{"Id": each, "MessageBody": each} for each in "23"])
        first, second, third = queue.receive_messages(
            MaxNumberOfMessages=3, AttributeNames=["All"], MessageAttributeNames=["All"]
        )
        self.assertEqual((first.body, first.message_attributes), ("1", ATTRIBUTES))
        self.assertEqual(first.attributes["ApproximateReceiveCount"], "1")
        first.delete()
        second.change_visibility(VisibilityTimeout=0)
        queue.delete_messages(Entries=[{"Id": "3", "ReceiptHandle": third.receipt_handle}])
        self.assertEqual(self.counts(queue.url), (1, 0, 0))
        self.assertEqual(queue.attributes["VisibilityTimeout"], "600")
        queue.delete()
        with self.assertRaises(sqs.meta.client.exceptions.QueueDoesNotExist):
            queue.reload()

    def test_retried_calls_happen_once(self):
        url, proxy = self.create(), self.enterContext(CuttingProxy(self.served.web.address))
        sqs = self.connect(proxy.url, attempts=2)

        def retried(call, **fields):
            proxy.cuts = 1
            answer = call(QueueUrl=url, **fields)
            self.assertEqual(answer.pop("ResponseMetadata")["RetryAttempts"], 1)
            self.assertEqual(answer, proxy.lost.pop())
            return answer

        retried(sqs.send_message, MessageBody="same")
        self.assertEqual(self.counts(url), (1, 0, 0))
        retried(sqs.send_message_batch, Entries=[{"Id": n, "MessageBody": "same"} for n in "abc"])
        self.assertEqual(self.counts(url), (4, 0, 0))
        first, _ = retried(sqs.receive_message, MaxNumberOfMessages=2)["Messages"]
        self.assertEqual(self.counts(url), (2, 2, 0))
        retried(sqs.delete_message, ReceiptHandle=first["ReceiptHandle"])
        sqs.send_message(QueueUrl=url, MessageBody="same")  # a new call is no retry
        self.assertEqual(self.counts(url), (3, 1, 0))


class SecuredTest(SecuredCase):
    """Signatures, tokens and bad input."""

    def setUp(self):
        self.url = self.create("shop-")

    def all_refused(self, error, sqs, url=None, but=()):
        """Check that every operation fails, and that the queue is unchanged. Returns a message."""
        before = self.attributes(self.url)
        for method, fields in valid_calls(url or self.url).items():
            if method not in but:
                with self.subTest(method):
                    message = self.refused(error, getattr(sqs, method), **fields)
        self.assertEqual(self.attributes(self.url), before)
        return message

    def test_the_printed_variables_are_all_that_boto3_needs(self):
        variables = aws_variables(self.served, "shop")
        self.assertEqual(
            (
                variables["AWS_ENDPOINT_URL"],
                variables["AWS_DEFAULT_REGION"],
                variables["AWS_REGION"],
            ),
            (self.served.url, "local", "local"),
        )
        with mock.patch.dict(os.environ, variables):
            sqs = CHECK.watch(boto3.Session().client("sqs"))
        self.addCleanup(sqs.close)
        body = "é" * (MIB // 2)
        sqs.send_message(QueueUrl=self.url, MessageBody=body)
        (message,) = sqs.receive_message(QueueUrl=self.url)["Messages"]
        self.assertEqual(md5(message["Body"]), md5(body))
        sqs.delete_message(QueueUrl=self.url, ReceiptHandle=message["ReceiptHandle"])
        self.assertEqual(self.counts(self.url), (0, 0, 0))

    def test_a_wrong_signature(self):
        self.all_refused("SignatureDoesNotMatch", self.connect(key=(self.key[0], "0" * 32)))

    def test_a_body_that_was_changed_after_signing(self):
        def change(request, **_):
            request.body = request.body.replace(b"pay 1", b"pay 9")

        sqs = self.connect(key=self.key)
        sqs.meta.events.register("before-send.sqs", change)
        self.refused(
            "SignatureDoesNotMatch", sqs.send_message, QueueUrl=self.url, MessageBody="pay 1"
        )

    def test_an_unknown_key_and_no_key(self):
        self.all_refused("InvalidClientTokenId", self.connect())
        self.all_refused("MissingAuthenticationToken", self.connect(signature_version=UNSIGNED))

    def test_a_date_that_is_more_than_15_minutes_off(self):
        def send(minutes):
            with mock.patch(
                "botocore.auth.get_current_datetime",
                lambda: datetime.now(UTC) + timedelta(minutes=minutes),
            ):
                self.send(self.url)

        for minutes in (-16, 16, -24 * 60):
            self.refused("RequestExpired", send, minutes)
        send(-14)
        self.assertEqual(self.counts(self.url), (1, 0, 0))

    def test_a_revoked_token(self):
        sqs = self.connect(key=self.new_key("leaver"))
        sqs.send_message(QueueUrl=self.url, MessageBody="still allowed")
        self.client.revoke_token("leaver")
        self.all_refused("InvalidClientTokenId", sqs)

    def test_a_queue_outside_the_prefix(self):
        other = self.connect(key=self.new_key("other"))
        url = other.create_queue(QueueName="bank")["QueueUrl"]
        other.send_message(QueueUrl=url, MessageBody="private")
        self.assertIn("shop-", self.all_refused("AccessDenied", self.sqs, url, but=["list_queues"]))
        self.assertEqual(
            self.sqs.list_queues()["QueueUrls"],
            [each for each in other.list_queues()["QueueUrls"] if each != url],
        )
        (message,) = other.receive_message(QueueUrl=url)["Messages"]
        with contextlib.suppress(ClientError):  # a receipt does not name its queue
            self.delete(self.url, message)
        self.assertEqual(self.native(url).describe().leased, 1)

    def test_the_send_role(self):
        sqs = self.connect(key=self.new_key("front", role="send", prefix="shop-"))
        self.sqs.create_queue(QueueName="shop-front")
        url = sqs.get_queue_url(QueueName="shop-front")["QueueUrl"]
        sqs.send_message(QueueUrl=url, MessageBody="a")
        sqs.send_message_batch(QueueUrl=url, Entries=[{"Id": "1", "MessageBody": "b"}])
        self.refused("AccessDenied", sqs.purge_queue, QueueUrl=url)
        received = self.sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10)["Messages"]
        self.assertEqual([message["Body"] for message in received], ["a", "b"])

    def test_the_read_role(self):
        sqs = self.connect(key=self.new_key("reader", role="read"))
        self.all_refused("AccessDenied", sqs, but=READS)
        for method in READS:
            getattr(sqs, method)(**valid_calls(self.url)[method])

    def test_a_web_process_without_the_secret(self):
        web = self.enterContext(launch.Web(self.served.cluster, has_secret=False)).start()
        sqs = self.connect(f"http://{web.address}", key=self.key)
        self.assertIn("--secret", self.all_refused("InvalidSecurity", sqs))

    def test_malformed_json(self):
        def replace(params, **_):
            params["body"] = body

        sqs = self.connect(key=self.key)
        sqs.meta.events.register("before-call.sqs", replace)  # the new body is signed
        for body in (b'{"QueueUrl": ', b"[]", b"\xff", b"QueueUrl=x"):
            with self.subTest(body), CHECK.invalid_requests():
                self.refused(
                    "SerializationException", sqs.send_message, QueueUrl=self.url, MessageBody="x"
                )

    def test_oversized_bodies(self):
        for size in (2 * MIB, 9 * MIB):  # the second is refused before the body is read
            self.refused(INVALID, self.send, self.url, "x" * size)
            self.refused(
                "BatchRequestTooLong",
                self.sqs.send_message_batch,
                QueueUrl=self.url,
                Entries=[{"Id": n, "MessageBody": "x" * (size // 10)} for n in "0123456789"],
            )
        self.refused(INVALID, self.delete, self.url, {"ReceiptHandle": "x" * MIB})
        self.assertEqual(self.counts(self.url), (0, 0, 0))


class WholeModelTest(unittest.TestCase):
    """Runs last, because unittest sorts classes by name."""

    def test_all_operations_were_exercised(self):
        names = set(CHECK.model.operation_names)
        self.assertEqual(len(names), 23)
        self.assertEqual(CHECK.failed, names)
        self.assertEqual(CHECK.succeeded, names - set(UNSUPPORTED))

    def test_the_check_finds_each_kind_of_difference(self):
        receive = CHECK.model.operation_model("ReceiveMessage")
        for message, fault in (
            ({"Colour": "red"}, "not a member"),
            ({"MessageId": 1}, "not of the type"),
            ({"Body": None}, "not of the type"),
            ({"Attributes": {"A": "1"}}, "not in the enum"),
            ({"MessageAttributes": {"a": {}}}, "DataType is missing"),
            (
                {"MessageAttributes": {"a": {"DataType": "Binary", "BinaryValue": "?"}}},
                "not base64",
            ),
        ):
            body = json.dumps({"Messages": [message]}).encode()
            self.assertIn(fault, "".join(body_faults(body, receive.output_shape, "")))
        body = json.dumps({"__type": "com.amazonaws.sqs#QueueNameExists", "message": "x"})
        self.assertIn("does not allow", "".join(error_faults(body, receive)))
