"""The JSON of SQS requests: any body gets a typed refusal or an answer, never a server error."""

import base64
import itertools
import json
import random
import unittest
from unittest import mock

from raftnet.web.sqs.dispatcher import OPERATIONS
from raftnet.web.sqs.errors import SqsError
from raftnet.web.sqs.fields import read_fields
from tests.thorough import runs
from tests.web.sqs.asking import SqsCase, url_of

SEED = 38
DEEP = "[" * 900 + "]" * 900
# fmt: off
# JSON text, because json.dumps cannot write some of these.
EXTREMES = [
    "null", "true", "false", "0", "-1", "1.0", "0.5", "NaN", "-Infinity", "1e999", str(2**63),
    str(2**64), "9" * 4000, "9" * 5000, "[]", "[null]", "[[]]", "{}", '{"": {}}', DEEP,
    "[" * 50_000 + "]" * 50_000, *map(json.dumps, (
        "", " ", "0", "-1", "NaN", "²", "9" * 5000, "1:" + "9" * 30, "0:0", "\0", "\r\n\x1b[2J",
        "\ud800", "\udcff", "a\udfffb", "\uffff", "😀" * 300, "x" * 100_000, "%" * 700, "/", DEEP,
        f'{{"a": {DEEP}}}', f'{{"deadLetterTargetArn": {DEEP}}}',
        '{"deadLetterTargetArn": "arn:aws:sqs:::\\ud800"}'))]
# fmt: on
HOLE = "HOLE"


def requests(suffix, receipt):
    """Return a valid request for each operation, with every field of the service model."""
    queue = {"QueueUrl": url_of(f"q{suffix}")}
    source = {"SourceArn": f"arn:aws:sqs:::dead{suffix}"}
    handle = base64.b64encode(json.dumps({"sourceArn": source["SourceArn"]}).encode()).decode()
    attributes = {
        "DelaySeconds": "0",
        "MaximumMessageSize": "200000",
        "MessageRetentionPeriod": "600",
        "ReceiveMessageWaitTimeSeconds": "0",
        "VisibilityTimeout": "30",
        "Policy": "{}",
        "RedrivePolicy": json.dumps({"deadLetterTargetArn": f"arn:aws:sqs:::dead{suffix}"}),
        "RedriveAllowPolicy": "{}",
        "SqsManagedSseEnabled": "false",
        "KmsMasterKeyId": "",
        "KmsDataKeyReusePeriodSeconds": "300",
    }
    message = {
        "MessageBody": "x",
        "DelaySeconds": 0,
        "MessageGroupId": "g",
        "MessageAttributes": {
            "s": {
                "DataType": "String",
                "StringValue": "x",
                "StringListValues": [],
                "BinaryListValues": [],
            },
            "n": {"DataType": "Number", "StringValue": "1"},
            "b": {"DataType": "Binary", "BinaryValue": "AA=="},
        },
        "MessageSystemAttributes": {"AWSTraceHeader": {"DataType": "String", "StringValue": "x"}},
    }
    if suffix:
        message["MessageDeduplicationId"] = "d"
        attributes |= {
            "FifoQueue": "true",
            "ContentBasedDeduplication": "true",
            "DeduplicationScope": "messageGroup",
            "FifoThroughputLimit": "perQueue",
        }
    delete = {"ReceiptHandle": receipt}
    change = delete | {"VisibilityTimeout": 30}
    return {
        "CreateQueue": {"QueueName": f"q{suffix}", "Attributes": attributes, "tags": {"a": "1"}},
        "ListQueues": {"QueueNamePrefix": "q", "MaxResults": 1, "NextToken": "61"},
        "GetQueueUrl": {"QueueName": f"q{suffix}", "QueueOwnerAWSAccountId": "0"},
        "GetQueueAttributes": queue | {"AttributeNames": ["All"]},
        "SetQueueAttributes": queue | {"Attributes": attributes},
        "TagQueue": queue | {"Tags": {"a": "1"}},
        "ListQueueTags": queue,
        "UntagQueue": queue | {"TagKeys": ["a"]},
        "SendMessage": queue | message,
        "SendMessageBatch": queue | {"Entries": [{"Id": "1"} | message]},
        "ReceiveMessage": queue
        | {
            "AttributeNames": ["All"],
            "MessageSystemAttributeNames": ["All"],
            "MessageAttributeNames": ["All"],
            "MaxNumberOfMessages": 1,
            "VisibilityTimeout": 0,
            "WaitTimeSeconds": 0,
            "ReceiveRequestAttemptId": "r",
        },
        "ChangeMessageVisibility": queue | change,
        "ChangeMessageVisibilityBatch": queue | {"Entries": [{"Id": "1"} | change]},
        "DeleteMessage": queue | delete,
        "DeleteMessageBatch": queue | {"Entries": [{"Id": "1"} | delete]},
        "ListDeadLetterSourceQueues": queue | {"MaxResults": 1, "NextToken": "61"},
        "StartMessageMoveTask": source
        | {"DestinationArn": f"arn:aws:sqs:::q{suffix}", "MaxNumberOfMessagesPerSecond": 1},
        "ListMessageMoveTasks": source | {"MaxResults": 1},
        "CancelMessageMoveTask": {"TaskHandle": handle},
        "PurgeQueue": queue,
        "DeleteQueue": queue,
    }


def with_holes(value):
    """Yield copies of a JSON value in which one part, or one key of an object, is HOLE."""
    yield HOLE
    if isinstance(value, list):
        yield from ([part] for item in value for part in with_holes(item))
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from (value | {key: part} for part in with_holes(item))
        key = next(iter(value))
        yield {HOLE if other == key else other: each for other, each in value.items()}


class ExtremeValuesTest(SqsCase):
    async def answer(self, operation, body):
        response = await self.respond(operation, body.encode(), "invocation")
        if response.told is not None:
            await response.told(True)
        return response

    async def valid_requests(self, suffix):
        """Create a queue again, with a message in flight, and return the requests for it."""
        await self.create(f"dead{suffix}")
        await self.answer("DeleteQueue", json.dumps(requests(suffix, "")["DeleteQueue"]))
        for operation in ("CreateQueue", "SendMessage"):
            await self.sqs(operation, **requests(suffix, "")[operation])
        (message,) = await self.receive(f"q{suffix}", VisibilityTimeout=3600)
        return requests(suffix, message["ReceiptHandle"])

    async def test_every_field_of_every_operation(self):
        chance = random.Random(SEED)
        for suffix, operation in itertools.product(("", ".fifo"), OPERATIONS):
            request = (await self.valid_requests(suffix))[operation]
            if operation == "CancelMessageMoveTask":  # the handle names no task
                await self.refused("ResourceNotFoundException", operation, **request)
            else:
                self.assertFalse((await self.sqs(operation, **request)).get("Failed"))
            for template in map(json.dumps, with_holes(request)):
                for value in chance.sample(EXTREMES, runs(2, len(EXTREMES))):
                    with self.subTest(operation=operation, body=template, value=value[:40]):
                        self.check(
                            await self.answer(operation, template.replace(f'"{HOLE}"', value))
                        )

    def check(self, response):
        found = json.loads(response.body)
        if response.status == 200:
            texts = [failed["Message"] for failed in found.get("Failed", [])]
        else:
            is_absent = found["__type"].endswith("#ResourceNotFoundException")
            self.assertEqual(response.status, 404 if is_absent else 400, found)
            self.assertRegex(found["__type"], r"\Acom\.amazonaws\.sqs#\w+\Z")
            texts = [found["message"]]
        for text in texts:
            self.assertTrue(text.isprintable() and len(text) < 1200, text)


class ReadFieldsTest(unittest.TestCase):
    def code(self, function, *arguments):
        with self.assertRaises(SqsError) as raised:
            function(*arguments)
        return raised.exception.code

    def test_the_body_is_one_object_in_utf_8(self):
        for body in (
            b"{",
            b"[]",
            b"null",
            b"{} {}",
            b'{"a": "\xff"}',
            "{}".encode("utf-16"),
            b"[" * 100_000,
        ):
            self.assertEqual(self.code(read_fields, body), "SerializationException")
        self.assertIsNone(read_fields(b"").optional("a", str))
        self.assertEqual(read_fields('\ufeff{"a": "é"}\r\n'.encode()).required("a", str), "é")

    def test_null_is_absent_and_types_are_exact(self):
        fields = read_fields(b'{"null": null, "true": true, "float": 1.0, "text": "1", "zero": 0}')
        self.assertEqual((fields.number("null", 0, 9, 5), fields.number("zero", 0, 9, 5)), (5, 0))
        self.assertEqual(self.code(fields.number, "null", 0, 9), "MissingParameter")
        for name in ("true", "float", "text"):
            self.assertEqual(self.code(fields.number, name, 0, 9), "InvalidParameterValue")

    def test_a_body_with_very_many_values_is_refused_without_parsing(self):
        for text in ("," * 2**19, '"' * 2**19, '\\",' * 2**18):
            body = json.dumps({"first": "\\", "a": text}).encode()
            self.assertEqual(read_fields(body).required("a", str), text)
        with mock.patch("raftnet.input.jsonbounds._decoder") as parser:
            for value in (b"[],", b'"a",', b"1e-310,", b'"\\\\",'):
                self.assertEqual(
                    self.code(read_fields, b'{"a": [' + value * 2**17 + b"0]}"),
                    "InvalidParameterValue",
                )
        parser.assert_not_called()
