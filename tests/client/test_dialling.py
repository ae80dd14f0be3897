"""Both clients beside a silent node, on real sockets.

A dial has an hour here, so a client that waits for the silent node fails its call.
"""

import asyncio
import contextlib
import select
import socket
import subprocess
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, Endpoint, NoAnswerError, RefusedError
from raftnet.client.blocking import lookups
from raftnet.client.blocking.connection import Connection
from raftnet.client.core import race, silences, timeouts
from raftnet.client.internal.running import wait_for_new_key
from raftnet.errors import ErrorCode
from raftnet.wire import greeting
from raftnet.wire.address import parse_address
from raftnet.zatt import cluster as zatt_cluster
from tests.client import asyncface, faketls, test_link
from tests.client.asyncface import OnAsyncClient
from tests.support.fakenode import FakeCluster, Refuse
from tests.support.secretfiles import secret
from tools.processes import ROOT, wait_until

tearDownModule = asyncface.end_loop
LIMIT_S = 10.0
TLS_HANDSHAKE = 0x16
AT_EXIT = """
import sys
from raftnet.client import Client

class Farewell:
    def __del__(self, Client=Client, address=sys.argv[1]):
        with Client(address) as client:
            client.queue().enqueue("a")

Farewell()      # loads all modules
at_exit = Farewell()
"""


class Frozen:
    """A listener whose kernel accepts connections that nobody reads."""

    def __init__(self, test, backlog=64):
        self.listener = test.enterContext(socket.create_server(("127.0.0.1", 0), backlog=backlog))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"

    def received(self):
        """Return what each connection has sent before the client closed it."""
        found = []
        self.listener.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                with self.listener.accept()[0] as sock, sock.makefile("rb") as file:
                    sock.settimeout(LIMIT_S)
                    found.append(file.read())
        return found


class Unplugged(Frozen):
    """A listener whose backlog is full, so that the kernel drops new connections' packets."""

    def __init__(self, test):
        super().__init__(test, backlog=0)
        for _ in range(4):
            waiting = test.enterContext(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(self.listener.getsockname())


def make_slow(node):
    """Make a fake node answer each new connection only after the dial's head start is over."""
    wrap = node.wrap

    def wrap_late(accepted):
        time.sleep(2 * race.HEAD_START_S_MIN)
        return wrap(accepted)

    node.wrap = wrap_late


class DiallingCase(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.object(timeouts, "DIAL_S_MIN", 3600.0))
        self.enterContext(mock.patch.object(timeouts, "TIMEOUT_S_MAX", 3600.0))
        self.enterContext(mock.patch.dict(silences.overtaken_at, clear=True))  # ports are reused
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader, self.follower = self.cluster.node(), self.cluster.node()

    def client(self, *nodes, timeout_s=LIMIT_S, credentials=()):
        servers = tuple(getattr(node, "address", node) for node in nodes)
        return self.enterContext(Client(Endpoint(servers, True, credentials), timeout_s))

    def name(self, *nodes, before=lambda: None):
        """Return a host name that resolves to these nodes, after a call of `before`."""
        system = socket.getaddrinfo

        def look_up(host, port, *rest, **options):
            if host != "nodes.test" or options.get("flags", 0) & socket.AI_NUMERICHOST:
                return system(host, port, *rest, **options)
            before()
            return [
                info
                for node in nodes
                for info in system(*parse_address(node.address), type=socket.SOCK_STREAM)
            ]

        self.enterContext(mock.patch.object(socket, "getaddrinfo", look_up))
        return "nodes.test:5001"

    def hanging_name(self):
        """Return a name whose look-ups hang until the test ends, and a list with one item each."""
        released, begun = threading.Event(), []

        def hang():
            begun.append(1)
            released.wait()

        name = self.name(self.leader, before=hang)
        self.addCleanup(
            wait_until,
            lambda: not any(thread.name == "raftnet look-up" for thread in threading.enumerate()),
            LIMIT_S,
            "them",
        )
        self.addCleanup(released.set)
        return name, begun

    def assert_enqueues(self, client):
        before = self.cluster.messages()
        client.queue().enqueue("a")
        self.assertEqual(self.cluster.messages(), [*before, b"a"])


class NewClientTest(DiallingCase):
    def test_a_healthy_leader_is_the_only_node_dialled(self):
        self.assert_enqueues(self.client(self.leader, self.follower))
        self.assertEqual((len(self.leader.connections), len(self.follower.connections)), (1, 0))

    def test_two_silent_nodes_are_passed(self):
        frozen = Frozen(self)
        self.assert_enqueues(self.client(frozen, Unplugged(self), self.follower))
        self.assertEqual(frozen.received(), [greeting.FRAME])

    def test_a_silent_node_behind_one_name_is_passed(self):
        name = self.name(Frozen(self), Unplugged(self), self.leader)
        self.assert_enqueues(self.client(name))

    def test_a_proxy_that_accepts_and_closes_has_not_answered(self):
        proxy = test_link.Stub(lambda stub, sock, number: sock.recv(len(greeting.FRAME)))
        self.addCleanup(proxy.close)
        self.assert_enqueues(self.client(self.name(proxy, self.leader)))

    def test_only_the_winner_gets_the_token(self):
        tokens, frozen = faketls.secure(self.leader, secret()), Frozen(self)
        credential = secret().credential("shop", 1 << 32)
        self.assert_enqueues(self.client(frozen, self.leader, credentials=(credential,)))
        (sent,) = frozen.received()
        self.assertEqual((sent[0], len(sent)), (TLS_HANDSHAKE, 5 + int.from_bytes(sent[3:5])))
        self.assertEqual(tokens, [credential.token])

    def test_a_slow_look_up_is_passed(self):
        self.assert_enqueues(self.client(self.hanging_name()[0], self.leader))

    def test_a_slow_look_up_keeps_to_the_time_limit_and_runs_once(self):
        name, begun = self.hanging_name()
        client = self.client(name, timeout_s=0.1)
        for _ in range(3):
            with self.assertRaisesRegex(NoAnswerError, "not executed"):
                client.queue().enqueue("a")
        self.assertEqual(begun, [1])

    def test_a_slow_leader_is_not_hidden_by_a_quick_follower(self):
        make_slow(self.leader)
        self.assert_enqueues(self.client(self.leader, self.follower))
        self.assertEqual(len(self.follower.connections), 1)

    def test_a_rivals_refusal_is_not_final(self):
        faketls.secure(self.leader, secret())
        faketls.secure(self.follower, secret(), [Refuse(ErrorCode.UNAUTHENTICATED)])
        make_slow(self.leader)
        self.assert_enqueues(
            self.client(self.leader, self.follower, credentials=(secret().credential(),))
        )

    def test_a_wrong_secret_is_reported_although_a_node_is_silent(self):
        self.enterContext(mock.patch.object(timeouts, "DIAL_S_MIN", 0.15))
        self.enterContext(mock.patch.object(race, "PAUSE_S_MAX", 0.0))  # head starts stay shorter
        for node in (self.leader, self.follower):
            faketls.secure(node, secret("other"))
        client = self.client(
            Frozen(self), self.leader, self.follower, credentials=(secret().credential(),)
        )
        with self.assertRaisesRegex(RefusedError, "different secret"):
            client.queue().enqueue("a")


class AsyncNewClientTest(OnAsyncClient, NewClientTest):
    module = sys.modules[__name__]


class AsyncClosingTest(DiallingCase):
    def test_closing_a_client_that_is_dialling_leaves_no_task(self):
        async def give_up():
            async with AsyncClient([Frozen(self).address, Unplugged(self).address], 0.1) as client:
                with self.assertRaises(NoAnswerError):
                    await client.queue().size()
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})

        asyncio.run(give_up())


class BlockingDialTest(DiallingCase):
    def test_zatts_dictionary_passes_a_silent_node(self):
        self.enterContext(mock.patch.object(zatt_cluster, "_CONNECT_S", 3600.0))
        self.enterContext(mock.patch.object(zatt_cluster, "_CONNECT_S_MAX", 3600.0))
        status = zatt_cluster._first_status(Endpoint((Frozen(self).address, self.leader.address)))
        self.assertEqual(status.address, self.leader.address)

    def test_an_ip_address_needs_no_thread(self):
        with mock.patch.object(lookups, "start_thread", side_effect=AssertionError):
            self.assert_enqueues(self.client(Frozen(self), self.leader))

    def test_a_name_is_looked_up_in_the_caller_if_no_thread_can_start(self):
        with mock.patch.object(lookups, "start_thread", side_effect=RuntimeError("too many")):
            self.assert_enqueues(self.client(self.name(self.leader)))

    def test_a_name_is_looked_up_while_the_interpreter_exits(self):
        address = self.leader.address.replace("127.0.0.1", "localhost")
        subprocess.run([sys.executable, "-c", AT_EXIT, address], cwd=ROOT, timeout=60, check=True)
        self.assertEqual(self.cluster.messages(), [b"a", b"a"])

    @unittest.skipUnless(hasattr(select, "poll"), "this system has no poll")
    def test_select_serves_if_there_is_no_poll(self):
        self.addCleanup(setattr, select, "poll", select.poll)
        del select.poll
        self.assert_enqueues(self.client(Frozen(self), "127.0.0.1:1", Unplugged(self), self.leader))


class OldClientCase(DiallingCase):
    def freeze_leader(self):
        """Make its connections silent, and the follower the leader."""
        for connection in self.leader.connections:
            connection._deaf = True
        self.cluster.leader = self.follower.address


class IdleConnectionsTest(OldClientCase):
    IDLE = 4

    def setUp(self):
        super().setUp()
        self.old = self.client(self.leader, self.follower)
        with ThreadPoolExecutor(self.IDLE) as threads:
            for _ in range(self.IDLE):
                threads.submit(self.old.queue("start").dequeue, wait_s=LIMIT_S)
            wait_until(lambda: len(self.cluster.waits()) == self.IDLE, LIMIT_S, "the waits")
            self.client(self.leader).queue("start").enqueue_batch(["go"] * self.IDLE)

    def connected_to_old_leader(self):
        """Return how many channels the client would use with a connection to the old leader."""
        channels = [self.old._pool.take() for _ in range(self.IDLE)]
        for channel in channels:
            self.old._pool.give_back(channel)
        return sum(
            channel.link.connection is not None and channel.link.address == self.leader.address
            for channel in channels
        )

    def test_a_call_that_finds_the_node_silent_tells_the_others(self):
        for name in ("QUIET_S_MIN", "ANSWER_S_MIN"):
            self.enterContext(mock.patch.object(timeouts, name, 0.05))
        self.old._nodes.timeouts.measured(self.leader.address, 0.0)  # it caches its limits
        self.freeze_leader()
        self.assert_enqueues(self.old)
        self.assertEqual(self.connected_to_old_leader(), 0)

    def test_a_call_that_times_out_tells_the_others(self):
        self.freeze_leader()
        self.old.timeout_s = 0.1
        with self.assertRaises(NoAnswerError):
            self.old.queue().enqueue("lost")
        self.assertEqual(self.connected_to_old_leader(), 0)
        dialled = len(self.leader.connections)
        self.assert_enqueues(self.old)
        self.assertEqual(len(self.leader.connections), dialled)

    def test_a_call_that_is_interrupted_tells_the_others(self):
        self.freeze_leader()
        with (
            mock.patch.object(Connection, "_is_ready", side_effect=KeyboardInterrupt),
            self.assertRaises(KeyboardInterrupt),
        ):
            self.old.queue().enqueue("lost")
        self.assertEqual(self.connected_to_old_leader(), 0)

    def test_another_client_of_the_process_need_not_wait(self):
        other = self.client(self.leader, self.follower)
        other.queue().size()
        self.freeze_leader()
        other.timeout_s = 0.1
        with self.assertRaises(NoAnswerError):
            other.queue().size()
        dialled = len(self.leader.connections)
        self.assertEqual(self.connected_to_old_leader(), 0)
        self.assert_enqueues(self.old)
        self.assertEqual(len(self.leader.connections), dialled)

    def test_closing_does_not_wait_for_a_node_that_was_found_silent(self):
        self.freeze_leader()
        self.old.timeout_s = 0.1
        with self.assertRaises(NoAnswerError):
            self.old.queue().enqueue("lost")
        with mock.patch.object(Connection, "send", side_effect=AssertionError):
            self.old.close()

    def test_a_wait_that_ends_as_planned_leaves_all_connections_open(self):
        self.assertIsNone(wait_for_new_key(self.old, b"missing", 0.1))
        self.assertEqual(self.connected_to_old_leader(), self.IDLE)

    def test_a_refusal_leaves_the_other_connections_open(self):
        self.leader.script.append(Refuse(ErrorCode.BAD_REQUEST))
        with self.assertRaises(RefusedError):
            self.old.queue().enqueue("refused")
        self.assertEqual(self.connected_to_old_leader(), self.IDLE - 1)


class AsyncOldClientTest(OnAsyncClient, OldClientCase):
    module = sys.modules[__name__]

    def test_calls_with_a_short_time_limit_do_not_stay_with_a_silent_node(self):
        for name in ("QUIET_S_MIN", "ANSWER_S_MIN"):
            self.enterContext(mock.patch.object(timeouts, name, 0.1))
        client = self.client(self.leader, self.follower)
        client.queue().size()
        self.freeze_leader()
        client.timeout_s = 0.05
        with self.assertRaises(NoAnswerError):
            client.queue().size()
        wait_until(self.leader.connections[0].has_ended, LIMIT_S, "the end of the connection")
        client.timeout_s = LIMIT_S
        self.assert_enqueues(client)


if __name__ == "__main__":
    unittest.main()
