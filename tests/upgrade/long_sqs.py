"""SQS through today's web process, in front of the nodes of each release and during their upgrade.

    python3 -m unittest tests.upgrade.long_sqs
"""

import contextlib
import http.client
import json
import tempfile
import unittest
import uuid
from unittest import mock

from raftnet.client import Client
from raftnet.localcluster import processes
from raftnet.wire.operations import STATE_VERSION
from tests.membership import patient_node
from tests.upgrade import programs
from tests.web.sqs.asking import url_of
from tests.web.sqs.serving import Served

UPGRADE = r"\AUnsupportedOperation: [^\n]*upgrade raftnet on all nodes[^\n]*\Z"
WAIT_S = 120.0
COLOUR = {"colour": {"DataType": "String", "StringValue": "red"}}
FIFO = {"QueueName": "new.fifo",
        "Attributes": {"FifoQueue": "true", "ContentBasedDeduplication": "true"}}


class Refusal(Exception):
    """An error of SQS, as `Code: message`."""


class ReleaseCase(unittest.TestCase):
    """A web process in front of `nodes` nodes, of the release with that `state_version`."""

    state_version, nodes = 0, 1

    def setUp(self):
        release = next(each for each in programs.RELEASES
                       if each.state_version == self.state_version)
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(release, folder)
        with programs.nodes_of(folder):
            self.served = self.enterContext(Served(self.nodes, status_s=WAIT_S))
        self.addCleanup(lambda: self.assertNotIn("Traceback", self.served.web.log_text()))

    def sqs(self, operation, queue=None, invocation=None, **fields):
        """Call an operation as an SDK does, and return its answer. Raises Refusal."""
        if queue is not None:
            fields["QueueUrl"] = url_of(queue)
        connection = http.client.HTTPConnection(self.served.web.address, timeout=WAIT_S)
        with contextlib.closing(connection):
            connection.request("POST", "/", json.dumps(fields), {
                "X-Amz-Target": f"AmazonSQS.{operation}",
                "Content-Type": "application/x-amz-json-1.0",
                "amz-sdk-invocation-id": invocation or str(uuid.uuid4())})
            response = connection.getresponse()
            answer = json.load(response)
        if response.status != 200:
            raise Refusal(f"{answer['__type'].partition('#')[2]}: {answer['message']}")
        return answer

    def send(self, queue, *entries, **options):
        """Send a batch, and return its MessageIds."""
        answer = self.sqs("SendMessageBatch", queue, **options, Entries=[
            {"Id": str(number), **entry} for number, entry in enumerate(entries)])
        self.assertEqual(len(answer["Successful"]), len(entries), answer)
        return [entry["MessageId"] for entry in answer["Successful"]]

    def receive(self, queue, **options):
        return self.sqs("ReceiveMessage", queue, MaxNumberOfMessages=10, AttributeNames=["All"],
                        MessageAttributeNames=["All"], **options).get("Messages", [])

    def delete(self, queue, messages):
        for message in messages:
            self.sqs("DeleteMessage", queue, ReceiptHandle=message["ReceiptHandle"])

    def release(self, queue, message):
        self.sqs("ChangeMessageVisibility", queue, ReceiptHandle=message["ReceiptHandle"],
                 VisibilityTimeout=0)

    def attributes(self, queue):
        return self.sqs("GetQueueAttributes", queue, AttributeNames=["All"])["Attributes"]

    def counts(self, queue):
        """Return the numbers of messages that are ready, in flight and delayed."""
        found = self.attributes(queue)
        return [int(found[f"ApproximateNumberOfMessages{kind}"])
                for kind in ("", "NotVisible", "Delayed")]

    def names(self):
        return [url.rpartition("/")[2] for url in self.sqs("ListQueues").get("QueueUrls", [])]

    def needs_upgrade(self, *call, **fields):
        with self.assertRaisesRegex(Refusal, UPGRADE):
            self.sqs(*call, **fields)

    def check_messages(self, queue):
        """Use every operation on messages. It leaves one delayed message in the queue."""
        entries = ({"MessageBody": "a", "MessageGroupId": "g", "MessageAttributes": COLOUR},
                   {"MessageBody": "later", "DelaySeconds": 900},
                   {"MessageBody": "b", "MessageGroupId": "g"})
        invocation = str(uuid.uuid4())
        ids = self.send(queue, *entries, invocation=invocation)
        self.assertEqual(self.send(queue, *entries, invocation=invocation), ids)
        ids.append(self.sqs("SendMessage", queue, MessageBody="c", MessageGroupId="g")["MessageId"])
        first, *others = messages = self.receive(queue, invocation=invocation)
        self.assertEqual([(each["MessageId"], each["Body"]) for each in messages],
                         [(ids[0], "a"), (ids[2], "b"), (ids[3], "c")])     # the group is ignored
        self.assertEqual(first["MessageAttributes"], COLOUR)
        self.assertEqual(self.receive(queue, invocation=invocation), messages)
        self.assertEqual(self.counts(queue), [0, 3, 1])
        handles = [{"Id": each["Body"], "ReceiptHandle": each["ReceiptHandle"]} for each in others]
        extended = self.sqs("ChangeMessageVisibilityBatch", queue,
                            Entries=[each | {"VisibilityTimeout": 600} for each in handles])
        deleted = self.sqs("DeleteMessageBatch", queue, Entries=handles)
        for answer in (extended, deleted):
            self.assertEqual(answer["Successful"], [{"Id": "b"}, {"Id": "c"}])
        self.release(queue, first)
        (again,) = self.receive(queue, WaitTimeSeconds=20)
        self.assertEqual((again["Body"], again["Attributes"]["ApproximateReceiveCount"]),
                         ("a", "2"))
        self.delete(queue, [again])
        self.assertEqual(self.counts(queue), [0, 0, 1])


@unittest.skipUnless(programs.RELEASES[0] in programs.MIXED, ".ci/run runs it")
class Version2Test(ReleaseCase):
    state_version = 2

    def test_calls_work_or_ask_for_an_upgrade(self):
        self.needs_upgrade("CreateQueue", **FIFO)
        self.needs_upgrade("CreateQueue", QueueName="new")
        with Client(self.served.cluster.addresses, WAIT_S) as client:
            client.queue("native").enqueue("first")
        self.sqs("TagQueue", "native", Tags={"team": "shop"})
        self.sqs("SetQueueAttributes", "native", Attributes={"VisibilityTimeout": "600"})
        messages = self.receive("native")
        self.assertEqual([each["Body"] for each in messages], ["first"])
        self.delete("native", messages)
        self.check_messages("native")

        before = self.attributes("native")
        self.needs_upgrade("PurgeQueue", "native")
        self.needs_upgrade("DeleteQueue", "native")
        self.assertEqual(self.attributes("native"), before)
        self.assertEqual(self.sqs("ListQueueTags", "native"), {"Tags": {"team": "shop"}})
        self.assertEqual(self.names(), ["native"])


@unittest.skipUnless(programs.VERSION_3 in programs.MIXED, ".ci/measure releases runs it")
class Version3Test(ReleaseCase):
    state_version, nodes = 3, 3

    def test_standard_queues_work_and_an_upgrade_adds_fifo_queues(self):
        self.sqs("CreateQueue", QueueName="dead")
        policy = {"deadLetterTargetArn": self.attributes("dead")["QueueArn"], "maxReceiveCount": 2}
        self.sqs("CreateQueue", QueueName="kept", tags={"team": "shop"},
                 Attributes={"VisibilityTimeout": "3600", "RedrivePolicy": json.dumps(policy)})
        self.sqs("SetQueueAttributes", "kept", Attributes={"MessageRetentionPeriod": "7200"})
        found = self.attributes("kept")
        self.assertEqual((found["VisibilityTimeout"], found["MessageRetentionPeriod"],
                          json.loads(found["RedrivePolicy"])), ("3600", "7200", policy))
        self.check_messages("kept")
        self.check_redrive()
        self.send("kept", {"MessageBody": "in flight"})
        in_flight = self.receive("kept")
        waiting = {"MessageBody": "ready", "MessageAttributes": COLOUR, "MessageGroupId": "g"}
        ids = self.send("kept", waiting, invocation="sent-before-the-upgrade")
        self.assertEqual(self.counts("kept"), [1, 1, 1])
        before = self.stored()

        for node in self.served.cluster.nodes:
            self.needs_upgrade("CreateQueue", **FIFO)
            self.check_a_short_lived_queue()
            self.upgrade(node)
            self.assertEqual(self.stored(), before)
        processes.wait_until(lambda: self.versions() == {STATE_VERSION}, WAIT_S,
                             "the cluster raises its state version")

        self.assertEqual(self.send("kept", waiting, invocation="sent-before-the-upgrade"), ids)
        self.assertEqual(self.stored(), before)
        (ready,) = self.receive("kept")
        self.assertEqual((ready["MessageId"], ready["Body"], ready["MessageAttributes"]),
                         (ids[0], "ready", COLOUR))
        self.delete("kept", [ready, *in_flight])
        self.assertEqual(self.counts("kept"), [0, 0, 1])
        self.check_redrive()
        self.check_fifo()
        self.sqs("CreateQueue", QueueName="fair")
        self.check_fair("fair")
        self.check_fair("kept")

    def upgrade(self, node):
        self.assertEqual(node.interrupt(WAIT_S), 0)
        with mock.patch.object(processes, "NODE_PROGRAM", patient_node.__file__):
            self.served.cluster.start(WAIT_S).wait_settled(WAIT_S)

    def versions(self):
        return {each.state_version for each in self.served.cluster.wait_settled(WAIT_S).values()}

    def stored(self):
        return {name: (self.attributes(name), self.sqs("ListQueueTags", name))
                for name in self.names()}

    def check_a_short_lived_queue(self):
        self.sqs("CreateQueue", QueueName="short")
        self.assertEqual(self.names(), ["dead", "kept", "short"])
        self.check_messages("short")
        for operation in ("PurgeQueue", "DeleteQueue"):
            self.send("short", {"MessageBody": "in flight"})
            self.assertEqual(len(self.receive("short")), 1)
            self.send("short", {"MessageBody": "ready"})
            self.sqs(operation, "short")
            if operation == "PurgeQueue":
                self.assertEqual(self.counts("short"), [0, 0, 0])
        with self.assertRaisesRegex(Refusal, "^QueueDoesNotExist"):
            self.sqs("GetQueueUrl", QueueName="short")

    def check_redrive(self):
        self.send("kept", {"MessageBody": "bad", "MessageAttributes": COLOUR})
        for _ in range(2):
            self.release("kept", *self.receive("kept", WaitTimeSeconds=20))
        (dead,) = self.receive("dead", WaitTimeSeconds=20)
        self.assertEqual((dead["Body"], dead["MessageAttributes"]), ("bad", COLOUR))
        self.delete("dead", [dead])

    def check_fifo(self):
        self.sqs("CreateQueue", **FIFO)
        ids = self.send("new.fifo", *({"MessageBody": body, "MessageGroupId": body[0]}
                                      for body in ("a1", "a2", "b1", "a1")))
        self.assertEqual(ids[3], ids[0])
        for expected in (["a1", "b1"], ["a2"], []):
            messages = self.receive("new.fifo")
            self.assertEqual([each["Body"] for each in messages], expected)
            self.delete("new.fifo", messages)

    def check_fair(self, queue):
        """Check that a group's messages keep their group, and can be in flight together."""
        self.send(queue, *3 * [{"MessageBody": "x", "MessageGroupId": "tenant"}])
        self.assertEqual([each["Attributes"].get("MessageGroupId") for each in self.receive(queue)],
                         3 * ["tenant"])


if __name__ == "__main__":
    unittest.main()
