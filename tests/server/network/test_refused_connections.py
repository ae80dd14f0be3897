"""A connection that is refused or closed is in no table any more: nothing uses its socket later."""

import socket
import time
import unittest

from raftnet.errors import ErrorCode
from raftnet.server.network.loop import Loop
from raftnet.wire import commands, requests
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from raftnet.wire.operations import STATE_VERSION
from tests.node.serving.test_gateway import GatewayCase
from tests.server.network.test_accepting import LIMIT_S, AcceptingCase


class LoneLeaderCase(AcceptingCase):
    """A node that founded a cluster alone; the others are played by sockets."""

    def setUp(self):
        super().setUp()
        self.replica = self.server.replica
        # Skip the time for which a node waits before it founds a cluster alone.
        self.server._began -= self.config().raft.lone_founder_ms / 1000
        self.turn_until(lambda: self.replica.state.leads)

    def turn_until(self, condition):
        deadline = time.monotonic() + LIMIT_S
        while not condition():
            self.assertLess(time.monotonic(), deadline, "it does not come to that")
            self.server._loop.wait(0.001)
            self.server._turn()

    def pass_time(self, seconds):
        """So long; everybody is looked at before and after it."""
        upkeep = self.accepting._upkeep
        for passed in (0, seconds):
            self.server._began -= passed
            upkeep._scan_ms = 0
            self.turn_until(lambda: upkeep._scan_ms)

    def greet(self, sock, node_id=7, cluster_id=None, process=1):
        """Greeted, and answered; `process`: how often its directory was started."""
        cluster_id = cluster_id or self.replica.state.cluster_id
        hello = requests.Hello(
            requests.ROLE_PEER,
            cluster_id,
            node_id,
            process,
            0,
            "127.0.0.1:9",
            process,
            state_version=STATE_VERSION,
        )
        sock.sendall(encode_frame(Kind.HELLO, 1, requests.encode_hello(hello)))
        return self.answer(sock)

    def answer(self, sock):
        reader, frames = FrameReader(), []
        sock.setblocking(False)

        def came():
            try:
                frames.extend(reader.feed(sock.recv(65536)))
            except BlockingIOError:
                return False
            return bool(frames)

        self.turn_until(came)
        return frames[0]

    def peer(self, **how):
        sock = socket.create_connection(parse_address(self.address), LIMIT_S)
        self.addCleanup(sock.close)
        self.assertEqual(self.greet(sock, **how)[0], Kind.HELLO_REPLY)
        return sock


class RefusedPeerTest(LoneLeaderCase):
    """Peers."""

    def assert_nobody_is_left(self):
        """All have ended; then timeouts change."""
        self.turn_until(lambda: not self.accepting._open)
        self.accepting.set_patience(5_000)
        self.assertFalse(self.accepting.has_peer_at("127.0.0.1:9"))
        self.assertEqual(self.accepting._peer_of, {})

    def test_removed(self):
        sock = self.peer()
        refusal = ErrorCode.REMOVED, "it was removed"
        self.replica.handshake.why_unwelcome = lambda hello: refusal
        self.accepting.greet_again()
        self.accepting.set_patience(1_000)
        self.assertEqual(self.answer(sock)[0], Kind.ERROR)
        self.assert_nobody_is_left()

    def test_damaged_frame_then_another_process_of_that_node(self):
        sock = self.peer()
        sock.sendall(b"this is no frame of ours")
        self.assertEqual(self.answer(sock)[0], Kind.ERROR)
        self.turn_until(lambda: not self.accepting._open)
        self.peer(process=2).close()
        self.assert_nobody_is_left()

    def test_another_node_than_before(self):
        """A node that was removed before it was taken in goes on under another id."""
        sock = self.peer()
        self.assertEqual(self.greet(sock, node_id=8)[0], Kind.HELLO_REPLY)
        self.assertIsNone(self.accepting.peer(7))
        sock.close()
        self.assert_nobody_is_left()

    def test_of_no_cluster_any_more(self):
        sock = self.peer()
        self.assertEqual(self.greet(sock, cluster_id=bytes(16))[0], Kind.HELLO_REPLY)
        self.assertIsNone(self.accepting.peer(7))
        sock.close()
        self.assert_nobody_is_left()

    def test_nothing_that_follows_a_refusal_is_done(self):
        sock = self.peer()
        hello = requests.Hello(
            requests.ROLE_PEER,
            self.replica.state.cluster_id,
            7,
            1,
            0,
            "127.0.0.1:9",
            1,
            state_version=STATE_VERSION,
        )
        again = encode_frame(Kind.HELLO, 1, requests.encode_hello(hello))
        sock.sendall(encode_frame(Kind.HELLO, 1, b"") + again)
        self.assertEqual(self.answer(sock)[0], Kind.ERROR)
        self.assert_nobody_is_left()

    def test_one_that_does_not_read_why(self):
        self.peer()
        (connection,) = self.accepting._open
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
        connection.send_bytes(bytes(20_000_000))
        self.accepting._refuse(connection, 0, ErrorCode.BAD_REQUEST, "as a test")
        self.server.flush()
        self.assertFalse(connection.closed)
        (deadline_ms,) = self.accepting.deadlines_ms()
        self.accepting.tick(deadline_ms)
        self.assertTrue(connection.closed)
        self.assert_nobody_is_left()


class LateThreadTest(unittest.TestCase):
    """A thread has something to say, and the loop is closed already."""

    def test_it_wakes_nobody(self):
        loop = Loop()
        loop.wake()
        loop.close()
        loop.wake()


class WaitOfOneThatHasGoneTest(GatewayCase):
    """It asked for its wait again, and ended while a quorum was heard about its session."""

    def test_nobody_waits_there(self):
        command = commands.encode_dequeue(b"q", 1, 60_000)
        self.send(1, command=command, client="a")
        self.commit()
        self.gateway.client_gone("b")
        self.send(1, command=command, client="b", confirmed=True)
        self.commit()
        self.assertEqual(self.machine.waits(), [])


if __name__ == "__main__":
    unittest.main()
