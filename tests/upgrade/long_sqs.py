"""SQS through today's web process, in front of the nodes of each release and during their upgrade.
The web process of the last release runs beside it.

    python3 -m unittest tests.upgrade.long_sqs
"""

import contextlib
import http.client
import itertools
import json
import tempfile
import unittest
import uuid
from unittest import mock

from raftnet.client import Client
from raftnet.localcluster import processes
from raftnet.wire.envelope import unwrap
from raftnet.wire.operations import STATE_VERSION
from tests.membership import patient_node
from tests.support import launch
from tests.support.secretfiles import secret_file
from tests.upgrade import programs
from tests.web.sqs.asking import url_of
from tests.web.sqs.awsvariables import aws_variables
from tests.web.sqs.serving import Served
from tests.web.sqs.signing import signed_headers

UPGRADE = r"\AUnsupportedOperation: [^\n]*upgrade raftnet on all nodes[^\n]*\Z"
WAIT_S = 120.0
COLOUR = {"colour": {"DataType": "String", "StringValue": "red"}}
FIFO = {
    "QueueName": "new.fifo",
    "Attributes": {"FifoQueue": "true", "ContentBasedDeduplication": "true"},
}
# The queues of Version4Test.
JOBS, ORDERED, BACKLOG = "shop-jobs", "shop-jobs.fifo", "shop-backlog.fifo"
HELD, DEAD = ("shop-held", "shop-held.fifo"), {JOBS: "shop-dead", ORDERED: "shop-dead.fifo"}


class Refusal(Exception):
    """An error of SQS, as `Code: message`."""


class ReleaseCase(unittest.TestCase):
    """A web process in front of `nodes` nodes, of the release with that `state_version`. Calls go
    to `web`, and are signed if there is a `token`."""

    state_version, nodes, is_secured, token = 0, 1, False, None

    def setUp(self):
        release = next(
            each for each in programs.RELEASES if each.state_version == self.state_version
        )
        self.folder = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(release, self.folder)
        with programs.nodes_of(self.folder):
            self.served = self.enterContext(
                Served(
                    self.nodes, status_s=WAIT_S, secret=secret_file() if self.is_secured else None
                )
            )
        self.web = self.served.web
        self.addCleanup(lambda: self.assertNotIn("Traceback", self.served.web.log_text()))

    def sqs(self, operation, queue=None, invocation=None, **fields):
        """Call an operation as an SDK does, and return its answer. Raises Refusal."""
        if queue is not None:
            fields["QueueUrl"] = url_of(queue)
        body, address = json.dumps(fields).encode(), self.web.address
        headers = (
            signed_headers(self.token, address, operation, body)
            if self.token
            else {"X-Amz-Target": f"AmazonSQS.{operation}"}
        )
        connection = http.client.HTTPConnection(address, timeout=WAIT_S)
        with contextlib.closing(connection):
            connection.request(
                "POST",
                "/",
                body,
                headers
                | {
                    "Content-Type": "application/x-amz-json-1.0",
                    "amz-sdk-invocation-id": invocation or str(uuid.uuid4()),
                },
            )
            response = connection.getresponse()
            answer = json.load(response)
        if response.status != 200:
            raise Refusal(f"{answer['__type'].partition('#')[2]}: {answer['message']}")
        return answer

    def send(self, queue, *entries, **options):
        """Send a batch, and return its MessageIds."""
        answer = self.sqs(
            "SendMessageBatch",
            queue,
            **options,
            Entries=[{"Id": str(number), **entry} for number, entry in enumerate(entries)],
        )
        self.assertEqual(len(answer["Successful"]), len(entries), answer)
        return [entry["MessageId"] for entry in answer["Successful"]]

    def receive(self, queue, **options):
        return self.sqs(
            "ReceiveMessage",
            queue,
            MaxNumberOfMessages=10,
            AttributeNames=["All"],
            MessageAttributeNames=["All"],
            **options,
        ).get("Messages", [])

    def delete(self, queue, messages):
        for message in messages:
            self.sqs("DeleteMessage", queue, ReceiptHandle=message["ReceiptHandle"])

    def release(self, queue, message):
        self.sqs(
            "ChangeMessageVisibility",
            queue,
            ReceiptHandle=message["ReceiptHandle"],
            VisibilityTimeout=0,
        )

    def attributes(self, queue):
        return self.sqs("GetQueueAttributes", queue, AttributeNames=["All"])["Attributes"]

    def counts(self, queue):
        """Return the numbers of messages that are ready, in flight and delayed."""
        found = self.attributes(queue)
        return [
            int(found[f"ApproximateNumberOfMessages{kind}"])
            for kind in ("", "NotVisible", "Delayed")
        ]

    def names(self):
        return [url.rpartition("/")[2] for url in self.sqs("ListQueues").get("QueueUrls", [])]

    def needs_upgrade(self, *call, **fields):
        with self.assertRaisesRegex(Refusal, UPGRADE):
            self.sqs(*call, **fields)

    def upgrade(self, node):
        self.assertEqual(node.interrupt(WAIT_S), 0)
        with mock.patch.object(processes, "NODE_PROGRAM", patient_node.__file__):
            self.served.cluster.start(WAIT_S).wait_settled(WAIT_S)

    def versions(self):
        return {each.state_version for each in self.served.cluster.wait_settled(WAIT_S).values()}

    def check_messages(self, queue):
        """Use every operation on messages. It leaves one delayed message in the queue."""
        entries = (
            {"MessageBody": "a", "MessageGroupId": "g", "MessageAttributes": COLOUR},
            {"MessageBody": "later", "DelaySeconds": 900},
            {"MessageBody": "b", "MessageGroupId": "g"},
        )
        invocation = str(uuid.uuid4())
        ids = self.send(queue, *entries, invocation=invocation)
        self.assertEqual(self.send(queue, *entries, invocation=invocation), ids)
        ids.append(self.sqs("SendMessage", queue, MessageBody="c", MessageGroupId="g")["MessageId"])
        first, *others = messages = self.receive(queue, invocation=invocation)
        self.assertEqual(
            [(each["MessageId"], each["Body"]) for each in messages],
            [(ids[0], "a"), (ids[2], "b"), (ids[3], "c")],
        )  # the group is ignored
        self.assertEqual(first["MessageAttributes"], COLOUR)
        self.assertEqual(self.receive(queue, invocation=invocation), messages)
        self.assertEqual(self.counts(queue), [0, 3, 1])
        handles = [{"Id": each["Body"], "ReceiptHandle": each["ReceiptHandle"]} for each in others]
        extended = self.sqs(
            "ChangeMessageVisibilityBatch",
            queue,
            Entries=[each | {"VisibilityTimeout": 600} for each in handles],
        )
        deleted = self.sqs("DeleteMessageBatch", queue, Entries=handles)
        for answer in (extended, deleted):
            self.assertEqual(answer["Successful"], [{"Id": "b"}, {"Id": "c"}])
        self.release(queue, first)
        (again,) = self.receive(queue, WaitTimeSeconds=20)
        self.assertEqual(
            (again["Body"], again["Attributes"]["ApproximateReceiveCount"]), ("a", "2")
        )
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
        self.sqs(
            "CreateQueue",
            QueueName="kept",
            tags={"team": "shop"},
            Attributes={"VisibilityTimeout": "3600", "RedrivePolicy": json.dumps(policy)},
        )
        self.sqs("SetQueueAttributes", "kept", Attributes={"MessageRetentionPeriod": "7200"})
        found = self.attributes("kept")
        self.assertEqual(
            (
                found["VisibilityTimeout"],
                found["MessageRetentionPeriod"],
                json.loads(found["RedrivePolicy"]),
            ),
            ("3600", "7200", policy),
        )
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
        processes.wait_until(
            lambda: self.versions() == {STATE_VERSION},
            WAIT_S,
            "the cluster raises its state version",
        )

        self.assertEqual(self.send("kept", waiting, invocation="sent-before-the-upgrade"), ids)
        self.assertEqual(self.stored(), before)
        (ready,) = self.receive("kept")
        self.assertEqual(
            (ready["MessageId"], ready["Body"], ready["MessageAttributes"]),
            (ids[0], "ready", COLOUR),
        )
        self.delete("kept", [ready, *in_flight])
        self.assertEqual(self.counts("kept"), [0, 0, 1])
        self.check_redrive()
        self.check_fifo()
        self.sqs("CreateQueue", QueueName="fair")
        self.check_fair("fair")
        self.check_fair("kept")

    def stored(self):
        return {
            name: (self.attributes(name), self.sqs("ListQueueTags", name)) for name in self.names()
        }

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
        self.assertEqual(self.receive("kept"), [])  # from version 5 on, this moves it
        (dead,) = self.receive("dead", WaitTimeSeconds=20)
        self.assertEqual((dead["Body"], dead["MessageAttributes"]), ("bad", COLOUR))
        self.delete("dead", [dead])

    def check_fifo(self):
        self.sqs("CreateQueue", **FIFO)
        ids = self.send(
            "new.fifo",
            *(
                {"MessageBody": body, "MessageGroupId": body[0]}
                for body in ("a1", "a2", "b1", "a1")
            ),
        )
        self.assertEqual(ids[3], ids[0])
        for expected in (["a1", "a2", "b1"], []):
            messages = self.receive("new.fifo")
            self.assertEqual([each["Body"] for each in messages], expected)
            self.delete("new.fifo", messages)

    def check_fair(self, queue):
        """Check that a group's messages keep their group, and can be in flight together."""
        self.send(queue, *3 * [{"MessageBody": "x", "MessageGroupId": "tenant"}])
        self.assertEqual(
            [each["Attributes"].get("MessageGroupId") for each in self.receive(queue)],
            3 * ["tenant"],
        )


@unittest.skipUnless(programs.RELEASES[-1] in programs.MIXED, ".ci/run runs it")
class Version4Test(ReleaseCase):
    """The release's web process creates the queues, and runs until after the upgrade."""

    state_version = 4

    def setUp(self):
        super().setUp()
        cluster = self.served.cluster
        self.admin = self.client = self.enterContext(Client(cluster.endpoint, WAIT_S))
        if self.is_secured:  # an older leader forbids a token the commands that it does not know
            self.client = self.enterContext(
                Client(self.admin.create_token("shop", prefix="shop-"), WAIT_S)
            )
            keys = aws_variables(self.served, "shop")
            self.token = keys["AWS_ACCESS_KEY_ID"] + keys["AWS_SECRET_ACCESS_KEY"]
        self.new = self.web
        self.old = self.web = self.enterContext(launch.Web(cluster, root=self.folder)).start()
        self.addCleanup(lambda: self.assertNotIn("Traceback", self.old.log_text()))
        self.numbers, self.buried = itertools.count(), 0

    def test_receipts_and_queues_work_during_and_after_an_upgrade(self):
        for queue, dead in DEAD.items():
            self.create(dead)
            self.create(
                queue,
                RedrivePolicy=json.dumps(
                    {"deadLetterTargetArn": self.attributes(dead)["QueueArn"], "maxReceiveCount": 2}
                ),
            )
        for queue in (*HELD, BACKLOG):
            self.create(queue)
        self.put(BACKLOG, "1", "2", "3", "4")
        (first,) = self.receive(BACKLOG)
        held = []
        for is_upgraded in self.stages():
            self.finish(held)
            held = self.hold()
            self.check_stage(is_upgraded)
        self.finish(held)

        self.web = self.new
        self.assertEqual(self.receive(BACKLOG), [])  # the oldest receipt holds its group
        self.release(BACKLOG, first)
        batch = self.take(BACKLOG, "1", "2", "3", "4")
        self.web = self.old
        self.delete(BACKLOG, batch[:1])
        for message in reversed(batch[1:]):
            self.assertEqual(self.receive(BACKLOG), [])
            self.release(BACKLOG, message)
        self.delete(BACKLOG, self.take(BACKLOG, "2"))
        self.web = self.new
        self.delete(BACKLOG, self.take(BACKLOG, "3", "4"))
        self.check_dead_letters()
        for queue in self.names():
            self.assertEqual(self.counts(queue), [0, 0, 0], queue)

    def stages(self):
        """Upgrade the nodes one by one. Yields at each stage whether all of them are upgraded."""
        cluster = self.served.cluster
        leader = cluster.leader(WAIT_S)
        followers = [node for node in cluster.nodes if node is not leader]
        yield False
        for node in followers:
            self.upgrade(node)
            if node is followers[-1]:  # a mixed cluster with a new leader, too
                self.admin.transfer(node.address)
            self.assertIs(cluster.leader(WAIT_S), node if node is followers[-1] else leader)
            self.assertEqual(self.versions(), {self.state_version})
            yield False
        self.upgrade(leader)
        processes.wait_until(
            lambda: self.versions() == {STATE_VERSION},
            WAIT_S,
            "the cluster raises its state version",
        )
        yield True

    def create(self, queue, **attributes):
        attributes |= {"FifoQueue": "true"} if queue.endswith(".fifo") else {}
        self.sqs(
            "CreateQueue", QueueName=queue, Attributes={"VisibilityTimeout": "3600", **attributes}
        )

    def put(self, queue, *bodies, group="g"):
        self.send(
            queue,
            *(
                {"MessageBody": body}
                | (
                    {"MessageGroupId": group, "MessageDeduplicationId": str(next(self.numbers))}
                    if queue.endswith(".fifo")
                    else {}
                )
                for body in bodies
            ),
        )

    def take(self, queue, *bodies, **options):
        """Check that one receive returns exactly these bodies, and return its messages."""
        messages = self.receive(queue, **options)
        self.assertEqual(tuple(each["Body"] for each in messages), bodies)
        return messages

    def hold(self):
        """Return a (queue, message, web process) for each pair of a receiving and a deleting web
        process. The messages stay in flight until the next stage."""
        held = []
        for queue, web, other in itertools.product(HELD, *2 * [(self.old, self.new)]):
            self.web = web
            self.put(queue, "held", group=str(len(held)))
            held.append((queue, *self.take(queue, "held"), other))
        return held

    def finish(self, held):
        for queue, message, web in held:
            self.web = web
            self.sqs(
                "ChangeMessageVisibility",
                queue,
                ReceiptHandle=message["ReceiptHandle"],
                VisibilityTimeout=600,
            )
            self.delete(queue, [message])
        for queue in HELD:
            self.assertEqual(self.counts(queue), [0, 0, 0])

    def check_stage(self, is_upgraded):
        for web in (self.old, self.new):
            self.web, has_options = web, is_upgraded and web is self.new
            self.check_late_delete(has_options)
            self.put(ORDERED, "1", "2")
            for bodies in ["12"] if has_options else ["1", "2"]:
                self.delete(ORDERED, self.take(ORDERED, *bodies))
            for queue in DEAD:  # its dead letter stays until the end of the test
                self.put(queue, "bad")
                for _ in range(2):
                    self.release(queue, *self.take(queue, "bad"))
                self.assertEqual(self.counts(queue), [int(has_options), 0, 0])
                self.take(queue)
        self.buried += 2
        self.put(ORDERED, "1", "2")
        self.put(ORDERED, "3", group="other")
        for bodies in [b"123"] if is_upgraded else [b"13", b"2"]:
            leased = self.client.queue(ORDERED).lease(600, 10, batch_groups=True)
            self.assertEqual(b"".join(unwrap(each.data).body for each in leased), bodies)
            self.client.ack(leased)

    def check_late_delete(self, works):
        self.put(JOBS, "slow")
        (message,) = self.take(JOBS, "slow")
        self.release(JOBS, message)
        self.delete(JOBS, [message])
        if not works:
            self.delete(JOBS, self.take(JOBS, "slow"))
        self.assertEqual(self.counts(JOBS), [0, 0, 0])

    def check_dead_letters(self):
        """Check that the dead letters of all stages are delivered, and can be moved back."""
        letters = self.buried * ["bad"]
        for queue, dead in DEAD.items():
            for message in self.take(dead, *letters):
                self.assertEqual(
                    message["Attributes"]["DeadLetterQueueSourceArn"],
                    self.attributes(queue)["QueueArn"],
                )
                self.release(dead, message)
            self.sqs("StartMessageMoveTask", SourceArn=self.attributes(dead)["QueueArn"])
            processes.wait_until(
                lambda queue=queue: self.counts(queue)[0] == len(letters),
                WAIT_S,
                "the task has moved all messages",
            )
            self.delete(queue, self.take(queue, *letters))


class SecuredVersion4Test(Version4Test):
    """The same with three nodes, a secret, and a token with a prefix."""

    nodes, is_secured = 3, True


if __name__ == "__main__":
    unittest.main()
