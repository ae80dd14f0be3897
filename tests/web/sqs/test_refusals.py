"""Authentication and refusals of SQS calls, over real sockets. One node has two secrets, as during
a rotation, and the web processes in front of it have different credentials."""

import json
import os
import signal
import socket
import ssl
import struct
import time
import unittest
from xml.etree import ElementTree

from raftnet.client import Client
from raftnet.localcluster.processes import (
    HOST,
    LocalCluster,
    free_ports,
    wait_until,
)
from raftnet.security.credentials import read_token, read_url
from raftnet.web import command  # noqa: F401  # loaded once, for all forked web processes
from tests.security.leaks import Needles
from tests.security.test_commandline import run
from tests.support import forks, launch
from tests.support.secretfiles import secret, secret_file
from tests.support.steadyleader import STEADY_LEADER
from tests.web.api.asking import LIMIT_S
from tests.web.sqs.asking import SqsCase
from tests.web.sqs.signing import Peer, signed_headers

KIB, MIB = 1024, 1024 * 1024
NEEDLES = Needles()
CLUSTER = OWNER = WEB = TOKEN = None


def start_web(*arguments, servers=None):
    """Start a web process that runs until the tests of this module end."""
    return unittest.enterModuleContext(
        launch.Web(CLUSTER, *arguments, has_secret=False, servers=servers and [servers])
    ).start()


def secrets(*names):
    return [word for name in names for word in ("--secret", secret_file(name))]


def token(name, *rights, **more):
    url = OWNER.create_token(name, *rights, **more)
    NEEDLES.add_url(url)
    return read_url(url)[1].token


def setUpModule():
    global CLUSTER, OWNER, WEB, TOKEN
    forks.instead_of_starts()
    CLUSTER = unittest.enterModuleContext(
        LocalCluster(1, arguments=STEADY_LEADER, secret=[secret_file(), secret_file("2")])
    ).start()
    WEB = start_web(*secrets("cluster", "2"))
    OWNER = unittest.enterModuleContext(Client(CLUSTER.endpoint, LIMIT_S))
    NEEDLES.add_secret(secret_file())
    TOKEN = token("app")


def tearDownModule():
    assert not NEEDLES.found_under(CLUSTER.directory)
    assert WEB.warnings() == "", WEB.warnings()


class Case(unittest.TestCase):
    """`peer` has a token with the write role, and `queue` is a name that no other test uses."""

    def setUp(self):
        self.peer, self.queue = self.connect(), self._testMethodName[:70]

    def connect(self, key=None, web=None, context=None):
        peer = Peer((web or WEB).address, key or TOKEN, context)
        self.addCleanup(peer.http.close)
        return peer

    def create(self):
        self.peer.ok("CreateQueue", QueueName=self.queue)

    def refused(self, answer, status, code, *words):
        """Check that an answer is this error in SQS's form, and shows no secret."""
        self.assertEqual(
            (answer.status, answer.json.get("__type")),
            (status, f"com.amazonaws.sqs#{code}"),
            answer.body,
        )
        self.assertEqual(answer.headers["Content-Type"], "application/x-amz-json-1.0")
        self.assertRegex(
            answer.headers["x-amzn-query-error"],
            f"{code};{'Sender' if status < 500 else 'Receiver'}$",
        )
        self.assertTrue(answer.headers["x-amzn-RequestId"])
        self.assertTrue(answer.json["message"].isprintable())
        self.assertFalse(NEEDLES.found_in(answer.body))
        for word in words:
            self.assertIn(word, answer.json["message"])

    def until(self, count, value):
        """Wait until the queue's description has this count; for less time than a poll lasts."""
        wait_until(
            lambda: getattr(OWNER.queue(self.queue).describe(), count) == value,
            15,
            f"{count} is {value}",
        )

    def poll(self, peer):
        """Start a long poll, and wait until it has reached the node."""
        self.create()
        peer.send("ReceiveMessage", self.queue, WaitTimeSeconds=20)
        self.until("waiting", 1)


class Signatures(Case):
    def test_the_printed_variables_are_an_access_key(self):
        _, out, _ = run(
            "-s",
            CLUSTER.addresses[0],
            *secrets("cluster"),
            "token",
            "url",
            "app",
            "--aws",
            f"http://{WEB.address}",
        )
        found = dict(line.split("=") for line in out.splitlines())
        self.connect(found["AWS_ACCESS_KEY_ID"] + found["AWS_SECRET_ACCESS_KEY"]).ok("ListQueues")

    def test_a_refused_call_changes_nothing_and_keeps_the_connection(self):
        self.create()
        target = {"x-amz-target": "AmazonSQS.DeleteQueue"}
        bearer = {"authorization": f"Bearer {TOKEN}"}
        for status, code, change in (
            (403, "SignatureDoesNotMatch", {"sent": b"{}"}),
            (403, "SignatureDoesNotMatch", {"headers": target}),
            (400, "RequestExpired", {"skew_s": -1000}),
            (400, "RequestExpired", {"skew_s": 1000}),
            (403, "MissingAuthenticationToken", {"headers": bearer}),
            (400, "IncompleteSignature", {"headers": {"x-amz-date": "today"}}),
        ):
            with self.subTest(change):
                self.refused(
                    self.peer.ask("SendMessage", self.queue, MessageBody="no", **change),
                    status,
                    code,
                )
        self.peer.ok("SendMessage", self.queue, MessageBody="yes", skew_s=-800)
        self.assertEqual(OWNER.queue(self.queue).describe().ready, 1)

    def test_wrong_keys(self):
        for key, code in (
            (TOKEN[:-32] + "0" * 32, "SignatureDoesNotMatch"),
            ("other" + TOKEN[3:], "SignatureDoesNotMatch"),
            (secret("3").credential(*read_token(TOKEN)).token, "SignatureDoesNotMatch"),
            (secret().credential("app", 999_999).token, "InvalidClientTokenId"),
            (secret().credential().token, "InvalidClientTokenId"),  # root
            (TOKEN[-32:] + TOKEN[-32:], "InvalidClientTokenId"),  # the secret as the id
            (TOKEN + TOKEN[-32:], "InvalidClientTokenId"),
        ):  # the token as the id
            with self.subTest(key):
                self.refused(self.connect(key).ask("ListQueues"), 403, code, "token url")

    def test_both_secrets_work_during_a_rotation(self):
        self.create()
        for key in (secret("2").credential(*read_token(TOKEN)).token, TOKEN):
            for size in (20 * KIB, 1):  # the key of a large call is checked before its body
                self.connect(key).ok("SendMessage", self.queue, MessageBody="x" * size)

    def test_a_revoked_token_loses_its_long_poll(self):
        peer = self.connect(token("leaving"))
        self.poll(peer)
        OWNER.revoke_token("leaving")
        self.refused(peer.read(), 403, "InvalidClientTokenId", "revoked")
        self.refused(
            peer.ask("SendMessage", self.queue, MessageBody="x"), 403, "InvalidClientTokenId"
        )

    def test_an_expired_token(self):
        key = token("brief", expires=0.001)
        expires_ms = next(each.expires_ms for each in OWNER.tokens() if each.name == "brief")
        wait_until(lambda: 1000 * time.time() > expires_ms, LIMIT_S, "the token expires")
        self.refused(self.connect(key).ask("ListQueues"), 403, "InvalidClientTokenId", "expired")


class Rights(Case):
    READING = ("ListQueues", "GetQueueUrl", "GetQueueAttributes", "ListQueueTags")
    WRITING = (
        "CreateQueue",
        "SetQueueAttributes",
        "TagQueue",
        "UntagQueue",
        "PurgeQueue",
        "DeleteQueue",
        "SendMessage",
        "SendMessageBatch",
        "ReceiveMessage",
        "DeleteMessage",
        "DeleteMessageBatch",
        "ChangeMessageVisibility",
        "ChangeMessageVisibilityBatch",
    )

    def check_only_reads(self, peer, reason):
        self.create()
        for operation in self.READING:
            peer.ok(operation, self.queue, QueueName=self.queue)
        for operation in self.WRITING:
            self.refused(peer.ask(operation, self.queue), 403, "AccessDenied", operation, reason)

    def test_the_read_role(self):
        self.check_only_reads(self.connect(token("reader", "read")), "read role")

    def test_a_read_only_web_process_with_https(self):
        folder = os.path.join(CLUSTER.directory, "https")
        web = start_web(*secrets("cluster"), "--read-only", "--https", folder)
        peer = self.connect(
            web=web, context=ssl.create_default_context(cafile=os.path.join(folder, "cert.pem"))
        )
        self.check_only_reads(peer, "--no-read-only")
        self.assertEqual(
            peer.ok("GetQueueUrl", QueueName=self.queue)["QueueUrl"],
            f"https://{web.address}/000000000000/{self.queue}",
        )

    def test_a_prefix(self):
        self.create()
        shop = self.connect(token("shop", "write", "shop."))
        url = shop.ok("CreateQueue", QueueName="shop.jobs")["QueueUrl"]
        self.peer.ok("SendMessage", self.queue, MessageBody="private")
        (message,) = self.peer.ok("ReceiveMessage", self.queue)["Messages"]  # fills the cache
        fields = {
            "ReceiptHandle": message["ReceiptHandle"],
            "VisibilityTimeout": 0,
            "MessageBody": "x",
        }
        fields |= {"Entries": [{"Id": "a"} | fields], "Tags": {"a": "b"}, "TagKeys": ["a"]}
        for name in (self.queue, "absent"):
            for operation in (*self.READING[1:], *self.WRITING):
                with self.subTest(operation):
                    self.refused(
                        shop.ask(operation, name, QueueName=name, **fields),
                        403,
                        "AccessDenied",
                        "prefix 'shop.'",
                    )
        policy = {
            "RedrivePolicy": json.dumps(
                {
                    "maxReceiveCount": 1,
                    "deadLetterTargetArn": f"arn:aws:sqs:local:000000000000:{self.queue}",
                }
            )
        }
        for operation in ("CreateQueue", "SetQueueAttributes"):
            self.refused(
                shop.ask(operation, "shop.jobs", QueueName="shop.new", Attributes=policy),
                403,
                "AccessDenied",
                self.queue,
            )
        shop.ask("DeleteMessage", "shop.jobs", **fields)  # the other queue's receipt
        self.assertEqual(OWNER.queue(self.queue).describe().leased, 1)
        for start, urls in (("", [url]), ("s", [url]), ("shop.j", [url]), (self.queue, None)):
            self.assertEqual(shop.ok("ListQueues", QueueNamePrefix=start).get("QueueUrls"), urls)

    def test_foreign_hosts_and_origins(self):
        for headers in ({"host": "other.test"}, {"origin": "http://other.test"}):
            answer = self.peer.ask("ListQueues", headers=headers)
            self.refused(answer, 403, "AccessDenied", "--allowed-host other.test")
            self.assertNotIn("Access-Control-Allow-Origin", answer.headers)


class OtherWebProcesses(Case):
    def test_without_the_secret(self):
        for web in (start_web(servers=OWNER.token_url("app")), start_web()):
            peer = self.connect(web=web)
            for operation in ("ListQueues", "SendMessage", "ReceiveMessage"):
                self.refused(
                    peer.ask(operation, "jobs", MessageBody="x"),
                    403,
                    "InvalidSecurity",
                    "--secret FILE",
                )
            self.assertNotIn("any access key", web.warnings())

    def test_with_another_secret(self):
        web = start_web(*secrets("3"))
        wait_until(lambda: "different secret" in web.warnings(), LIMIT_S, "the web process warns")
        self.refused(
            self.connect(web=web).ask("ListQueues"),
            503,
            "ServiceUnavailable",
            "restart the web process",
        )

    def test_without_a_node(self):
        web = start_web(*secrets("cluster"), servers=f"{HOST}:{free_ports(1)[0]}")
        for body in (b"{}", b" " * 20 * KIB):
            self.refused(
                self.connect(web=web).ask("ListQueues", body=body),
                503,
                "ServiceUnavailable",
                "no node is reachable",
            )

    def test_an_allowed_page_and_a_shutdown_during_a_long_poll(self):
        web = start_web(*secrets("cluster"), "--allowed-host", "app.test")
        peer = self.connect(web=web)
        for operation, status in (("ListQueues", 200), ("Unknown", 400)):
            answer = peer.ask(operation, headers={"origin": "http://app.test"})
            self.assertEqual(
                (answer.status, answer.headers["Access-Control-Allow-Origin"]),
                (status, "http://app.test"),
            )
            self.assertIn("x-amzn-query-error", answer.headers["Access-Control-Expose-Headers"])
        self.poll(peer)
        web.signal(signal.SIGTERM)
        self.refused(peer.read(), 503, "ServiceUnavailable", "shutting down")
        self.assertEqual((web.wait(LIMIT_S), web.warnings()), (0, ""))


class Bodies(Case):
    def test_malformed_json_and_unknown_operations(self):
        for body in (b"{", b"[]", b'{"a": "\xff"}', b"[" * 100_000, b'{"a": %b}' % (b"9" * 5000)):
            self.refused(self.peer.ask("ListQueues", body=body), 400, "SerializationException")
        self.refused(self.peer.ask("Send\x9b"), 400, "InvalidAction")
        self.refused(self.peer.ask("AddPermission"), 400, "UnsupportedOperation", "token create")
        self.peer.ok("ListQueues")

    def test_an_oversized_body_is_refused_before_it_is_sent(self):
        for operation, size, code in (
            ("SendMessage", 8 * MIB, "InvalidParameterValue"),
            ("SendMessageBatch", 8 * MIB, "BatchRequestTooLong"),
            ("ListQueues", 256 * KIB, "InvalidParameterValue"),
        ):
            length = {"content-length": size + 1}
            for headers, sent in (
                (length, b""),
                (length | {"expect": "100-continue"}, b""),
                ({"transfer-encoding": "chunked"}, b"%x\r\n" % (size + 1)),
            ):
                with self.subTest(operation=operation, headers=headers):
                    answer = self.connect().ask(operation, sent=sent, headers=headers)
                    self.refused(answer, 400, code, str(size))
                    self.assertEqual(answer.headers["Connection"], "close")

    def test_a_client_that_sends_the_whole_body_can_read_the_refusal(self):
        for sent in (b" " * 9 * MIB, [b" " * MIB] * 9):
            self.refused(self.connect().ask("SendMessage", sent=sent), 400, "InvalidParameterValue")

    def test_a_large_body_needs_a_valid_key_id(self):
        for key in ("x" * 40, secret().credential("app", 999_999).token):
            for headers in ({"content-length": MIB}, {"transfer-encoding": "chunked"}):
                self.refused(
                    self.connect(key).ask("SendMessage", sent=b"", headers=headers),
                    403,
                    "InvalidClientTokenId",
                )
        self.refused(self.peer.ask("SendMessage", sent=b" " * MIB), 403, "SignatureDoesNotMatch")

    def test_chunks_and_100_continue(self):
        self.peer.ok("ListQueues", body=b"{ }", sent=[b"{", b" }"])
        body = b"{}".ljust(20 * KIB)
        self.peer.send(
            "ListQueues",
            body=body,
            sent=b"",
            headers={"content-length": len(body), "expect": "100-continue"},
        )
        self.assertEqual(self.peer.http.sock.recv(100), b"HTTP/1.1 100 Continue\r\n\r\n")
        self.peer.http.send(body)
        self.assertEqual(self.peer.read().status, 200)

    def test_the_query_protocol_and_sns_get_xml(self):
        signed = signed_headers(TOKEN, WEB.address, "", b"")["authorization"]
        for path, service, host, status, code, word in (
            ("/", "sqs", HOST, 400, "InvalidAction", "upgrade your AWS SDK"),
            ("/000000000000/jobs", "sqs", HOST, 400, "InvalidAction", "Query protocol"),
            ("/", "sns", HOST, 400, "InvalidAction", "raftnet subscribe"),
            ("/", "sqs", "<a>&", 403, "AccessDenied", "<a>&"),
        ):
            answer = self.peer.plain(
                "POST",
                path,
                "Action=Publish",
                host=host,
                authorization=signed.replace("/sqs/", f"/{service}/"),
            )
            error = ElementTree.fromstring(answer.body).find("Error")
            self.assertEqual((answer.status, error.findtext("Code")), (status, code))
            self.assertIn(word, error.findtext("Message"))


class Connections(Case):
    def test_ordinary_requests_still_get_problems(self):
        for status, request, headers in (
            (401, ("POST", "/queues/jobs", "x"), {}),
            (404, ("GET", "/nothing"), {"authorization": f"Bearer {TOKEN}"}),
            (400, ("GET", "/"), {"content-length": "x"}),
        ):  # refused before any routing
            self.refused(self.peer.ask("Unknown"), 400, "InvalidAction")
            answer = self.peer.plain(*request, **headers)
            self.assertEqual(
                (answer.status, answer.headers["Content-Type"]),
                (status, "application/problem+json"),
            )
            self.assertNotIn("x-amzn-RequestId", answer.headers)

    def test_a_client_that_disconnects_ends_its_long_poll(self):
        peer = self.connect()
        self.poll(peer)
        peer.http.close()
        self.until("waiting", 0)
        self.peer.ok("SendMessage", self.queue, MessageBody="kept")
        (message,) = self.peer.ok("ReceiveMessage", self.queue, AttributeNames=["All"])["Messages"]
        self.assertEqual(message["Attributes"]["ApproximateReceiveCount"], "1")

    def test_messages_that_are_never_read_return_to_the_queue(self):
        self.create()
        OWNER.queue(self.queue).enqueue("x" * 900 * KIB)
        sock = self.peer.http.sock
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
        self.peer.send("ReceiveMessage", self.queue, VisibilityTimeout=3600)
        self.assertTrue(sock.recv(1, socket.MSG_PEEK))
        self.connect().ok("ListQueues")
        self.until("leased", 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.close()
        self.until("ready", 1)

    def test_metrics_count_calls_by_operation(self):
        def counts():
            text = self.peer.plain("GET", "/metrics", authorization=f"Bearer {TOKEN}").body.decode()
            found = dict(line.rsplit(" ", 1) for line in text.splitlines())
            name = 'raftnet_http_requests_total{{route="{}",status="{}"}}'
            return [
                int(found.get(name.format(*labels), 0))
                for labels in (
                    ("SQS ListQueues", 200),
                    ("SQS GetQueueUrl", 400),
                    ("SQS ListQueues", 403),
                    ("", 400),
                )
            ]

        before = counts()
        self.peer.ok("ListQueues")
        self.peer.ask("GetQueueUrl", QueueName="absent")
        self.peer.ask("ListQueues", sent=b"")
        self.peer.ask("Unknown")
        self.assertEqual(counts(), [count + 1 for count in before])


class WithoutSockets(SqsCase):
    async def test_an_unavailable_cluster_gets_the_status_that_sdks_retry(self):
        await self.create("jobs")
        self.node.close()
        self.client.timeout_s = 0.05
        for operation in ("SendMessage", "ReceiveMessage", "ListQueues"):
            response = await self.respond(operation, b'{"QueueUrl": "jobs", "MessageBody": "x"}')
            self.assertEqual(
                (response.status, response.headers["x-amzn-query-error"]),
                (503, "ServiceUnavailable;Receiver"),
            )
            self.assertNotIn(b"Idempotency-Key", response.body)


if __name__ == "__main__":
    unittest.main()
