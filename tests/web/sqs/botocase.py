"""BotoCase and SecuredCase: the base classes of the tests that use boto3."""

import importlib
import itertools
import json
import os
import unittest

from raftnet.client import Client
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER
from tests.web.sqs.awsvariables import aws_variables
from tests.web.sqs.servicemodel import ModelCheck
from tests.web.sqs.serving import SDK_ENVIRONMENT, Served

boto3 = importlib.import_module("boto3")
Config = importlib.import_module("botocore.config").Config
ClientError = importlib.import_module("botocore.exceptions").ClientError

CHECK = ModelCheck()
COUNTS = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
]
# The codes of the Query protocol that differ: `awsQueryError` in the model of the JavaScript SDK.
_OLD_CODES = {
    "BatchEntryIdsNotDistinct": "AWS.SimpleQueueService.BatchEntryIdsNotDistinct",
    "BatchRequestTooLong": "AWS.SimpleQueueService.BatchRequestTooLong",
    "EmptyBatchRequest": "AWS.SimpleQueueService.EmptyBatchRequest",
    "InvalidBatchEntryId": "AWS.SimpleQueueService.InvalidBatchEntryId",
    "QueueDoesNotExist": "AWS.SimpleQueueService.NonExistentQueue",
    "QueueNameExists": "QueueAlreadyExists",
    "TooManyEntriesInBatchRequest": "AWS.SimpleQueueService.TooManyEntriesInBatchRequest",
    "UnsupportedOperation": "AWS.SimpleQueueService.UnsupportedOperation",
}
_MODELLED = {shape.name for shape in CHECK.model.error_shapes}
_NUMBERS = itertools.count()


class BotoCase(unittest.TestCase):
    """The tests of a class share a cluster, its library `client`, and the boto3 client `sqs`."""

    maxDiff = None

    @classmethod
    def serve(cls, nodes, **options):
        """Start the cluster of this class, and its web process."""
        os.environ.update(SDK_ENVIRONMENT)
        cls.served = cls.enterClassContext(Served(nodes, arguments=STEADY_LEADER, **options))
        cls.client = cls.enterClassContext(Client(cls.served.cluster.endpoint))
        cls.session = boto3.Session("x", "y", region_name="local")

    @classmethod
    def connect(cls, url=None, attempts=1, key=("x", "y"), **config):
        """Return a boto3 client whose traffic is checked. By default it does not retry."""
        client = cls.session.client(
            "sqs",
            endpoint_url=url or cls.served.url,
            aws_access_key_id=key[0],
            aws_secret_access_key=key[1],
            config=Config(retries={"mode": "standard", "total_max_attempts": attempts}, **config),
        )
        cls.addClassCleanup(client.close)
        return CHECK.watch(client)

    def tearDown(self):
        faults = CHECK.faults.copy()
        CHECK.faults.clear()
        self.assertEqual(faults, [])
        self.assertNotIn("Traceback", self.served.web.log_text())

    def create(self, prefix="q", fifo=False, **attributes):
        """Create a queue with a new name, and return its URL."""
        name = f"{prefix}{next(_NUMBERS)}{'.fifo' if fifo else ''}"
        attributes |= {"FifoQueue": "true"} if fifo else {}
        return self.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def native(self, url):
        """Return the library's Queue for a URL."""
        return self.client.queue(name_of(url))

    def send(self, url, body="hello", **options):
        """Send a message, and return the answer."""
        return self.sqs.send_message(QueueUrl=url, MessageBody=body, **options)

    def receive(self, url, count=10, **options):
        """Return the messages of one ReceiveMessage, with all of their attributes."""
        options = {
            "MessageSystemAttributeNames": ["All"],
            "MessageAttributeNames": ["All"],
            **options,
        }
        return self.sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=count, **options).get(
            "Messages", []
        )

    def delete(self, url, message):
        """Delete a received message."""
        self.sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])

    def change(self, url, message, timeout_s):
        """Change the visibility timeout of a received message."""
        self.sqs.change_message_visibility(
            QueueUrl=url, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=timeout_s
        )

    def attributes(self, url, *names):
        """Return the named attributes of a queue, or all of them."""
        return self.sqs.get_queue_attributes(
            QueueUrl=url, AttributeNames=list(names or ["All"])
        ).get("Attributes", {})

    def arn(self, url):
        """Return the ARN of a queue."""
        return self.attributes(url, "QueueArn")["QueueArn"]

    def redrive_policy(self, url, receives):
        """Return a RedrivePolicy whose dead-letter queue is at the URL."""
        return json.dumps({"deadLetterTargetArn": self.arn(url), "maxReceiveCount": receives})

    def counts(self, url):
        """Return the numbers of visible, in-flight and delayed messages."""
        found = self.attributes(url, *COUNTS)
        return tuple(int(found[name]) for name in COUNTS)

    def refused(self, error, call, *arguments, **fields):
        """Check the exception's class, its old code and its one-line message. Returns the message.
        boto3 has classes only for the errors in the model, and raises ClientError for others."""
        with self.assertRaises(ClientError) as raised:
            call(*arguments, **fields)
        response = raised.exception.response
        found = response["Error"]
        self.assertEqual(
            (type(raised.exception).__name__, found["Code"], found["Type"]),
            (
                error if error in _MODELLED else "ClientError",
                _OLD_CODES.get(error, error),
                "Sender",
            ),
            found["Message"],
        )
        self.assertIn(response["ResponseMetadata"]["HTTPStatusCode"], (400, 403, 404))
        self.assertTrue(found["Message"] and found["Message"].isprintable(), found["Message"])
        return found["Message"]


class SecuredCase(BotoCase):
    """A node with a secret. `sqs` uses a token for the prefix "shop-"."""

    @classmethod
    def setUpClass(cls):
        cls.serve(1, secret=secret_file())
        cls.key = cls.new_key("shop", prefix="shop-")
        cls.sqs = cls.connect(key=cls.key)

    @classmethod
    def new_key(cls, name, **options):
        """Create a token, and return its access key id and its secret access key."""
        cls.client.create_token(name, **options)
        variables = aws_variables(cls.served, name)
        return variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]


def name_of(url):
    """Return the name of the queue at a URL."""
    return url.rpartition("/")[2]


def bodies(messages):
    """Return the bodies of received messages."""
    return [message["Body"] for message in messages]


def outcomes(answer):
    """Return the Ids of a batch's successful entries, and the code of each failed entry."""
    failed = answer.get("Failed", [])
    assert all(entry["SenderFault"] and entry["Message"] for entry in failed), failed
    return (
        [entry["Id"] for entry in answer.get("Successful", [])],
        {entry["Id"]: entry["Code"] for entry in failed},
    )


def valid_calls(url):
    """Return valid arguments for each supported operation except those of message move tasks, by
    the name of its boto3 method."""
    queue, receipt = {"QueueUrl": url}, {"ReceiptHandle": "1:1"}
    change = receipt | {"VisibilityTimeout": 5}
    return {
        "list_queues": {},
        "create_queue": {"QueueName": name_of(url)},
        "get_queue_url": {"QueueName": name_of(url)},
        "get_queue_attributes": queue | {"AttributeNames": ["All"]},
        "set_queue_attributes": queue | {"Attributes": {"DelaySeconds": "1"}},
        "list_dead_letter_source_queues": queue,
        "list_queue_tags": queue,
        "tag_queue": queue | {"Tags": {"a": "b"}},
        "untag_queue": queue | {"TagKeys": ["a"]},
        "send_message": queue | {"MessageBody": "x"},
        "send_message_batch": queue | {"Entries": [{"Id": "a", "MessageBody": "x"}]},
        "receive_message": queue,
        "change_message_visibility": queue | change,
        "change_message_visibility_batch": queue | {"Entries": [{"Id": "a"} | change]},
        "delete_message": queue | receipt,
        "delete_message_batch": queue | {"Entries": [{"Id": "a"} | receipt]},
        "purge_queue": queue,
        "delete_queue": queue,
    }
