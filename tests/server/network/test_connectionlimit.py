"""For whom a node has room where clients hold all that it has for them."""

import errno
import resource
import socket
import time
import unittest
from unittest import mock

from raftnet.config import Config, NetConfig
from raftnet.errors import ErrorCode
from raftnet.server.network.connectionlimit import ConnectionLimit, allow_descriptors
from raftnet.server.network.idlecheck import ENDS_A_TURN
from raftnet.wire import commands
from raftnet.wire.address import parse_address
from raftnet.wire.frames import Kind, encode_frame
from raftnet.wire.requests import NO_SESSION, decode_error, encode_request
from raftnet.wire.statistics import Page, decode_statistics_reply, encode_statistics
from tests.server.network.test_accepting import LIMIT_S
from tests.server.network.test_refused_connections import LoneLeaderCase

CLIENTS = 4
STATUS = encode_frame(Kind.STATUS, 5, b"")


def request(command: bytes, session: bytes = NO_SESSION) -> bytes:
    """A frame with that command."""
    return encode_frame(Kind.REQUEST, 6, encode_request(session, 1, 0, [command]))


ENQUEUE = request(commands.encode_enqueue(b"q", [b"hello"]))
WAIT = commands.encode_dequeue(b"nothing", 1, 3_600_000)


class FullNodeTest(LoneLeaderCase):
    """A leader with places for four clients, two members and two guests."""

    def config(self) -> Config:
        return Config(net=NetConfig(connections_max=CLIENTS, member_connections=2, guests_max=2))

    def setUp(self):
        super().setUp()
        self.turn_until(lambda: self.replica.state.why_not_serving() is None)

    def connect(self) -> socket.socket:
        """One more, which the node has taken in."""
        before = self.accepting._open.copy()
        sock = socket.create_connection(parse_address(self.address), LIMIT_S)
        self.addCleanup(sock.close)
        self.turn_until(lambda: self.accepting._open - before)
        return sock

    def ask(self, sock: socket.socket, frame: bytes) -> tuple:
        sock.sendall(frame)
        return self.answer(sock)

    def has_ended(self, sock: socket.socket) -> bool:
        sock.setblocking(False)
        try:
            return not sock.recv(1)
        except BlockingIOError:
            return False

    def test_a_member_finds_a_place_and_keeps_it(self):
        clients = [self.connect() for _ in range(CLIENTS + 2)]
        member = self.peer()
        for _ in range(5):
            self.connect()
        self.assertFalse(self.has_ended(member))
        self.assertEqual(
            [self.has_ended(client) for client in clients], [False] * CLIENTS + [True] * 2
        )
        self.assertIsNotNone(self.accepting.peer(7))

    def test_the_status_is_told_and_a_client_must_wait(self):
        clients = [self.connect() for _ in range(CLIENTS)]
        late = self.connect()
        self.assertEqual(self.ask(late, STATUS)[0], Kind.STATUS_REPLY)
        kind, request_id, body = self.ask(late, ENQUEUE)
        code, _, text = decode_error(body)
        self.assertEqual((kind, request_id, code), (Kind.ERROR, 6, ErrorCode.BUSY))
        self.assertIn(f"all {CLIENTS} client connection slots on this node are in use", text)
        clients[0].close()
        self.turn_until(lambda: len(self.accepting._open) == CLIENTS)
        self.assertEqual(self.ask(late, ENQUEUE)[0], Kind.REPLY)
        for _ in range(3):
            self.connect()  # it is no guest any more
        self.assertEqual(self.ask(late, ENQUEUE)[0], Kind.REPLY)

    def test_statistics_say_that_all_places_are_taken(self):
        for _ in range(CLIENTS):
            self.connect()
        member, late = self.peer(), self.connect()
        late.sendall(encode_frame(Kind.STATISTICS, 5, encode_statistics(Page(1))))
        late.shutdown(socket.SHUT_WR)  # as nc does
        kind, _, body = self.answer(late)
        self.assertEqual(kind, Kind.STATISTICS_REPLY)
        told = decode_statistics_reply(body)
        limits = {limit.name: limit for limit in told.limits}
        self.assertEqual(limits["connections_max"][1:], (CLIENTS, CLIENTS))
        self.assertEqual(limits["buffer_bytes_max"][1:], (0, NetConfig().buffer_bytes_max // 2))
        self.assertEqual(told.numbers["peer_connections"], 1)
        self.assertGreater(told.rows("durations")[b"disk_sync"]["total_us"], 0)
        self.assertFalse(self.has_ended(member))

    def test_a_node_that_does_not_lead_names_the_leader(self):
        for _ in range(CLIENTS):
            self.connect()
        late = self.connect()
        with (
            mock.patch.object(type(self.replica.state), "leads", False),
            mock.patch.object(
                self.replica.state,
                "why_not_serving",
                lambda: (ErrorCode.NOT_LEADER, "another one leads"),
            ),
        ):
            _, _, body = self.ask(late, ENQUEUE)
        self.assertEqual(decode_error(body)[0], ErrorCode.NOT_LEADER)

    def test_an_idle_client_gives_way(self):
        clients = [self.connect() for _ in range(CLIENTS)]
        for number, client in enumerate(clients[1:], 1):
            client.sendall(request(WAIT, bytes([number]) * 16))
        self.turn_until(lambda: len(self.replica.gateway._waits) == CLIENTS - 1)
        self.pass_time(70)
        late = self.connect()
        self.assertEqual(self.ask(late, ENQUEUE)[0], Kind.REPLY)
        self.assertEqual(
            [self.has_ended(client) for client in clients], [True] + [False] * (CLIENTS - 1)
        )
        later = self.connect()
        self.assertEqual(self.ask(later, ENQUEUE)[0], Kind.ERROR)

    def test_a_guest_has_a_while_to_say_who_it_is(self):
        for _ in range(CLIENTS + 1):
            self.connect()
        self.server._began -= 10  # what was said so far is long ago
        stopped = mock.Mock(wraps=time, monotonic=mock.Mock(return_value=time.monotonic()))
        with mock.patch("raftnet.server.server.time", stopped):
            first, second = self.connect(), self.connect()
            socks = [
                socket.create_connection(parse_address(self.address), LIMIT_S) for _ in range(3)
            ]
            for sock in socks:
                self.addCleanup(sock.close)
            for _ in range(20):
                self.server._loop.wait(0.001)
            self.assertFalse(self.has_ended(first) or self.has_ended(second))
        self.turn_until(lambda: self.has_ended(first) and self.has_ended(second))

    def test_many_that_are_overdue_are_ended_in_several_turns(self):
        ended = []

        class Overdue:
            closing = "overdue"
            close = ended.append

        self.accepting._ends_at = {Overdue(): 5 for _ in range(ENDS_A_TURN + 7)}
        self.accepting.tick(4)
        self.assertEqual(len(ended), 0)
        self.accepting.tick(5)
        self.assertEqual(len(ended), ENDS_A_TURN)
        self.accepting._ends_at.clear()


class PlacesTest(unittest.TestCase):
    """How many there are."""

    def places(self, soft: int, hard: int, refused_above: int = 1 << 40) -> ConnectionLimit:
        def setrlimit(_, limits):
            if limits[0] > refused_above:
                raise OSError(errno.EINVAL, "no")

        with (
            mock.patch.object(resource, "getrlimit", return_value=(soft, hard)),
            mock.patch.object(resource, "setrlimit", setrlimit),
        ):
            return ConnectionLimit(NetConfig())

    def test_ten_thousand_clients_where_descriptors_allow_it(self):
        self.assertGreaterEqual(self.places(1_024, 1 << 20).clients_max, 10_000)
        self.assertGreaterEqual(self.places(1 << 20, 1 << 20).clients_max, 10_000)
        self.assertGreaterEqual(
            self.places(resource.RLIM_INFINITY, resource.RLIM_INFINITY).clients_max, 10_000
        )

    def test_fewer_where_they_do_not(self):
        places = self.places(100, 100)
        self.assertEqual((places.total, places.clients_max, places.guests_max), (36, 18, 9))
        self.assertLess(self.places(256, 4_096).total, 4_096)

    def test_a_system_that_refuses_so_many(self):
        places = self.places(256, resource.RLIM_INFINITY, refused_above=10_240)
        self.assertGreater(places.clients_max, 8_000)
        self.assertEqual(self.places(256, resource.RLIM_INFINITY, refused_above=0).total, 192)

    def test_what_is_allowed_already_is_left_alone(self):
        with (
            mock.patch.object(resource, "getrlimit", return_value=(50_000, 60_000)),
            mock.patch.object(resource, "setrlimit") as setrlimit,
        ):
            self.assertEqual(allow_descriptors(20_000), 50_000)
        setrlimit.assert_not_called()


if __name__ == "__main__":
    unittest.main()
