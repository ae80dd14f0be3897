"""A client's machine that vanishes without a word; a client that is only slow, or stopped."""

import socket
import tempfile
import time
import unittest
from unittest import mock

from raftnet.config import Config
from raftnet.node.logs.actionlog import ERROR, ActionLog
from raftnet.node.state import Start
from raftnet.server.network import idlecheck
from raftnet.server.network.sockets import unanswered_ms
from raftnet.server.server import Server
from raftnet.storage.disk import Disk
from raftnet.storage.store import Store
from raftnet.wire import commands
from raftnet.wire.address import parse_address
from raftnet.wire.frames import Kind, encode_frame
from raftnet.wire.requests import encode_request
from raftnet.wire.watches import WatchWhat, encode_watch
from tests.server.network.test_accepting import LIMIT_S, AcceptingCase
from tests.support.systems import needs_tcp_counts
from tests.thorough import only_thorough
from tools.netem import Host, Network, unavailable
from tools.processes import wait_until

PORT = 7_000


def options(sock: socket.socket) -> list[int]:
    """Whether the kernel asks, after how many seconds of silence, how often, how many times."""
    return [
        sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE),
        *(
            sock.getsockopt(socket.IPPROTO_TCP, option)
            for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        ),
    ]


@unittest.skipUnless(hasattr(socket, "TCP_INFO"), "this system has other options")
class AskedTest(AcceptingCase):
    """A connection of a client, as this node's kernel treats it."""

    def setUp(self):
        super().setUp()
        self.sock = socket.create_connection(parse_address(self.address), LIMIT_S)
        self.addCleanup(self.sock.close)
        while not self.accepting._open:
            self.server._loop.wait(0.01)
        (self.connection,) = self.accepting._open
        self.now_ms = 0

    def look(self):
        """The node looks at its connections once more."""
        self.now_ms += 1_000
        self.accepting.tick(self.now_ms)

    def test_an_idle_one_is_asked_by_the_kernel(self):
        asks, idle_s, interval_s, count = options(self.connection.sock)
        self.assertTrue(asks)
        self.assertLess(idle_s + interval_s * count, 15)
        self.assertGreaterEqual(count, 5, "some answers may be lost")

    @needs_tcp_counts
    def test_one_that_reads_nothing_is_not_taken_for_dead(self):
        """Its window is closed, and the kernel asks ever more rarely."""
        self.assertEqual(
            self.connection.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT), 0
        )
        while self.connection.out_bytes < 3_000_000:
            self.connection.send_bytes(bytes(100_000))
            self.connection.flush()
        wait_until(lambda: unanswered_ms(self.connection.sock) == 0, LIMIT_S, "all is taken")
        self.look()
        self.assertFalse(self.connection.closed)

    def test_what_has_arrived_is_looked_at_no_more(self):
        self.connection.send_bytes(b"some bytes")
        self.connection.flush()
        wait_until(lambda: unanswered_ms(self.connection.sock) is None, LIMIT_S, "it arrives")
        self.look()
        with mock.patch.object(idlecheck, "unanswered_ms") as asked:
            self.look()
            asked.assert_not_called()
            self.connection.send_bytes(b"more")
            self.connection.flush()
            asked.return_value = 11_900
            self.look()
            self.assertFalse(self.connection.closed)
            asked.return_value = 12_000
            self.look()
        self.assertTrue(self.connection.closed)


@unittest.skipIf(unavailable(), f"no emulated network: {unavailable()}")
@only_thorough
class VanishedTest(unittest.TestCase):
    """The cable of a machine is pulled, in an emulated network; another one is only quiet."""

    def setUp(self):
        self.network = self.enterContext(Network(3))
        self.here, self.cut_off, self.quiet = self.network.hosts
        config = Config()
        config.net.vanished_ms = 2_000
        directory = self.enterContext(tempfile.TemporaryDirectory())
        store = Store.open(Disk(directory), lambda: 7, lambda line: None)
        address = f"{self.here.address}:{PORT}"
        actions = ActionLog("test", ERROR)
        self.addCleanup(actions.stop)
        with self.here.inside():
            self.server = Server(config, store, Start(address), actions)
        self.addCleanup(self.server.close)
        self.replica = self.server.replica
        self.turn_until(lambda: self.replica.state.why_not_serving() is None)

    def turn_until(self, condition) -> None:
        deadline = time.monotonic() + LIMIT_S
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            self.server._loop.wait(0.02)
            self.server._turn()

    def ask(self, host: Host, kind: int, body: bytes) -> socket.socket:
        """On a connection of its own."""
        with host.inside():
            sock = socket.create_connection((self.here.address, PORT), LIMIT_S)
        self.addCleanup(sock.close)
        sock.sendall(encode_frame(kind, 1, body))
        return sock

    def test_it_waits_and_watches(self):
        for host, queue in ((self.cut_off, b"a"), (self.quiet, b"b")):
            self.ask(
                host,
                Kind.REQUEST,
                encode_request(queue * 16, 1, 0, [commands.encode_dequeue(queue, 1, 3_600_000)]),
            )
            self.ask(host, Kind.WATCH, encode_watch(False, WatchWhat.QUEUE, 0, b"c"))
        machine, watches = self.replica.state.machine, self.replica.watches
        self.turn_until(lambda: len(machine.waits()) == watches.count == 2)
        self.network.isolate(self.cut_off)
        # What the watches are told is on its way then; to the one that waits, nothing is.
        self.ask(
            self.here,
            Kind.REQUEST,
            encode_request(bytes(16), 1, 0, [commands.encode_enqueue(b"c", [b"x"])]),
        )
        self.turn_until(lambda: len(machine.waits()) == watches.count == 1)
        self.assertEqual([session for session, _, _ in machine.waits()], [b"b" * 16])
        self.assertEqual(len(self.server._listener._open), 3)


if __name__ == "__main__":
    unittest.main()
