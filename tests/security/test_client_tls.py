"""TLS and AUTH in both clients, against fake nodes that misbehave on request."""

import socket
import sys
import threading
import time
import unittest

from raftnet.client import (
    Client,
    Endpoint,
    ErrorCode,
    Grant,
    NoAnswerError,
    RefusedError,
    Role,
)
from raftnet.client.blocking.connection import Connection, open_socket
from raftnet.client.core.clocks import clock
from raftnet.client.core.leadersearch import LeaderSearch
from raftnet.client.core.nodes import Nodes
from raftnet.errors import PinError
from raftnet.security.tls import Certificates
from raftnet.wire import requests
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from tests.client import asyncface, faketls
from tests.support import fakenode
from tests.support.fakenode import Refuse
from tests.support.secretfiles import secret
from tools.processes import free_ports, wait_until

tearDownModule = asyncface.end_loop
WRITER = Grant(Role.WRITE)
REVOKED = requests.encode_error(ErrorCode.UNAUTHENTICATED, "the token was revoked")
LONG_S = 3600  # a call that waited for its time limit would hang the test


class FakeNodesCase(unittest.TestCase):
    def setUp(self):
        self.credential = secret().credential("shop", 1 << 32)
        self.cluster = fakenode.FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader, self.other = self.cluster.node(), self.cluster.node()
        self.tokens = faketls.secure(self.leader, secret(), grant=WRITER)

    def endpoint(self, *nodes):
        return Endpoint(
            tuple(getattr(node, "address", node) for node in nodes), True, (self.credential,)
        )

    def client(self, *nodes, timeout_s=LONG_S, **options):
        return self.enterContext(Client(self.endpoint(*nodes), timeout_s, **options))

    def assert_unauthenticated(self, pattern, call, *arguments):
        with self.assertRaisesRegex(RefusedError, pattern) as raised:
            call(*arguments)
        self.assertEqual(raised.exception.code, ErrorCode.UNAUTHENTICATED)
        self.assertNotIn("\n", str(raised.exception))


class ClientTest(FakeNodesCase):
    def test_a_server_with_another_certificate_gets_only_the_client_hello(self):
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        address, after_hello = f"127.0.0.1:{listener.getsockname()[1]}", []

        def serve():
            with listener.accept()[0] as sock:
                tls = Certificates([secret("other")]).accept()
                sock.sendall(tls.handshake(sock.recv(65536)))
                after_hello.append(sock.recv(65536))

        thread = threading.Thread(target=serve)
        thread.start()
        self.assert_unauthenticated("different secret.*token url", self.client(address).queues)
        thread.join()
        self.assertEqual(after_hello, [b""])

    def test_one_node_with_another_secret_fails_no_call(self):
        tokens = faketls.secure(self.other, secret("other"))
        client = self.client(self.other, self.leader)
        client.queue().enqueue("a")
        self.assert_unauthenticated("different secret", client.status, self.other.address)
        self.assertEqual((tokens, self.cluster.messages()), ([], [b"a"]))

    def test_it_gives_up_when_the_other_nodes_are_down(self):
        faketls.secure(self.other, secret("other"))
        down = f"127.0.0.1:{free_ports(1)[0]}"
        for nodes in ((self.other, down), (down, self.other)):
            self.assert_unauthenticated("different secret", self.client(*nodes).queues)

    def test_a_plain_client_skips_a_node_that_needs_a_token(self):
        plain = self.cluster.node()
        self.cluster.leader = plain.address
        strict = self.enterContext(socket.create_server(("127.0.0.1", 0)))

        def refuse():
            with strict.accept()[0] as sock:
                sock.recv(65536)
                sock.sendall(encode_frame(Kind.ERROR, 0, REVOKED))

        thread = threading.Thread(target=refuse)
        thread.start()
        with Client([f"127.0.0.1:{strict.getsockname()[1]}", plain.address], LONG_S) as client:
            self.assertEqual(client.queues(), [])
        thread.join()

    def test_a_timeout_names_the_leader_with_another_secret(self):
        faketls.secure(self.other, secret("other"))
        self.cluster.leader = self.other.address
        self.assertRaisesRegex(
            NoAnswerError,
            f"{self.other.address}: .* a different secret",
            self.client(self.leader, timeout_s=0.4).queues,
        )

    def test_the_token_of_the_matching_secret_is_sent(self):
        credentials = secret("other").credential(), self.credential
        with Client(Endpoint((self.leader.address,), True, credentials)) as client:
            self.assertEqual(client.rights(), WRITER)
        self.assertEqual(self.tokens, [self.credential.token])

    def test_a_node_that_does_not_know_the_token_yet_is_left_for_the_leader(self):
        faketls.secure(self.other, secret(), [Refuse(ErrorCode.NOT_LEADER, self.leader.address)])
        self.assertEqual(self.client(self.other).queues(), [])
        self.assertEqual(len(self.other.connections), 1)

    def test_a_single_node_is_asked_again_until_it_knows_the_token(self):
        address, behind = self.leader.address, Refuse(ErrorCode.NOT_LEADER, self.other.address)
        for call in (
            lambda: self.client(address).kv_get("key", local=address),
            lambda: self.client(address, redirect=False).kv_get("key"),
        ):
            tokens = faketls.secure(self.leader, secret(), [behind])
            self.assertIsNone(call())
            self.assertEqual(len(tokens), 2)
        self.assertEqual(self.other.connections, [])

    def test_a_node_that_never_knows_the_token_is_named(self):
        faketls.secure(self.leader, secret(), [Refuse(ErrorCode.NOT_LEADER)] * 100)
        self.assertRaisesRegex(
            NoAnswerError,
            "does not know the token yet",
            self.client(self.leader, timeout_s=0.2).status,
            self.leader.address,
        )

    def test_a_refused_token_is_not_tried_at_other_nodes(self):
        faketls.secure(self.other, secret(), [Refuse(ErrorCode.UNAUTHENTICATED)])
        self.assert_unauthenticated("says the test", self.client(self.other, self.leader).queues)
        self.assertEqual(self.tokens, [])

    def test_a_request_in_flight_has_an_unknown_outcome_after_a_revocation(self):
        def revoke(_):
            self.leader.connections[-1].answer(Kind.ERROR, 0, REVOKED)
            return fakenode.SILENT_AFTER

        self.leader.handlers = self.leader.handlers | {Kind.REQUEST: revoke, Kind.READ: revoke}
        client = self.client(self.leader)
        with self.assertRaisesRegex(NoAnswerError, "revoked") as raised:
            client.queue().enqueue("a")
        self.assertFalse(raised.exception.known)
        self.assertEqual(len(self.tokens), 1)
        self.assert_unauthenticated("revoked", client.kv_get, "key")
        self.assert_unauthenticated("revoked", client.kv_get, "key", self.leader.address)


class AsyncClientTest(asyncface.OnAsyncClient, ClientTest):
    module = sys.modules[__name__]


class BlockingTest(FakeNodesCase):
    def test_nothing_is_sent_after_a_revocation_of_an_idle_connection(self):
        client = self.client(self.leader)
        client.queue().enqueue("a")
        self.leader.connections[0].answer(Kind.ERROR, 0, REVOKED)
        wait_until(lambda: client._pool._free[0].link.connection.readable, 10, "the error arrives")
        self.assert_unauthenticated("revoked", client.queue().enqueue, "b")
        self.assertEqual(len(self.cluster.bodies), 1)

    def test_part_of_a_record_is_progress(self):
        connection = Connection(self.endpoint(self.leader), clock() + 10)
        self.addCleanup(connection.close)
        theirs = self.leader.connections[0]._socket
        record = theirs.tls.encrypt(encode_frame(Kind.REPLY, 7, bytes(100)))
        theirs.sock.sendall(record[:30])
        self.assertEqual((connection.receive(clock() + 10), connection.held), ([], 30))
        theirs.sock.sendall(record[30:60])
        self.assertEqual((connection.receive_bytes(10), connection.held), (b"", 60))
        theirs.sock.sendall(record[60:])
        connection.take_back(connection.receive_bytes(10))
        self.assertEqual(connection.receive(clock() + 10), [(Kind.REPLY, 7, bytes(100))])
        self.assertEqual(connection.held, 0)

    def test_the_handshake_has_its_own_time_and_is_no_round_trip(self):
        wrap, answer = self.leader.wrap, self.leader.handlers[Kind.AUTH]
        self.leader.wrap = lambda accepted: time.sleep(0.2) or wrap(accepted)
        self.leader.handlers[Kind.AUTH] = lambda body: time.sleep(0.2) or answer(body)
        connection = Connection(self.endpoint(self.leader), clock() + 10, dial_s=0.35)
        connection.close()
        self.assertLess(connection.round_trip_s, 0.35)  # by the steady clock

    def test_open_socket_sends_no_hello(self):
        sock, tls = open_socket(self.endpoint(self.leader), clock() + 10)
        with sock:
            sock.settimeout(10)
            sock.sendall(tls.encrypt(encode_frame(Kind.STATUS, 5, b"")))
            [(kind, request_id, _)] = FrameReader().feed(tls.decrypt(sock.recv(65536)))
        self.assertEqual((kind, request_id), (Kind.STATUS_REPLY, 5))


class GivingUpTest(unittest.TestCase):
    def locked_out(self, *errors, dial_s=1.0, was_reached=False):
        addresses = [f"h:{number}" for number in range(1, len(errors) + 1)]
        search = LeaderSearch(Nodes(Endpoint(tuple(addresses))))
        if was_reached:
            search.nodes.reached(addresses[-1], "")
        return [
            search.locked_out(address, error, dial_s) is not None
            for address, error in zip(addresses, errors, strict=True)
        ]

    def test_slow_nodes_get_more_time_unless_most_nodes_have_another_secret(self):
        pin, slow = PinError("the node has a different secret"), TimeoutError()
        self.assertEqual(self.locked_out(pin, slow, slow), [False] * 3)
        self.assertEqual(self.locked_out(pin, slow, slow, dial_s=8), [False, False, True])
        self.assertEqual(self.locked_out(pin, pin, slow), [False, False, True])
        self.assertEqual(self.locked_out(slow, slow, slow, dial_s=8), [False] * 3)

    def test_one_wrong_node_does_not_end_a_client_whose_other_nodes_restart(self):
        pin, down = PinError("the node has a different secret"), ConnectionRefusedError()
        self.assertEqual(self.locked_out(pin, down, down), [False, False, True])
        self.assertEqual(self.locked_out(pin, down, down, was_reached=True), [False] * 3)
        self.assertEqual(self.locked_out(pin, pin, down, was_reached=True), [False, False, True])


if __name__ == "__main__":
    unittest.main()
