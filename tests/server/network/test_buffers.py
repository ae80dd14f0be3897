"""What a node holds for all its clients together has a bound; the worst make room for others."""

import socket
import unittest
from unittest import mock

from raftnet.config import MIB, Config, NetConfig
from raftnet.errors import ErrorCode
from raftnet.wire import commands
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from raftnet.wire.requests import NO_SESSION, decode_error, encode_read, encode_request
from tests.server.network.test_accepting import LIMIT_S
from tests.server.network.test_refused_connections import LoneLeaderCase
from tests.thorough import only_thorough

BOUND = 8 * MIB
LARGE = 3 * MIB // 2


def request(request_id: int, size: int) -> bytes:
    """A frame with a message of that size."""
    command = commands.encode_enqueue(b"q", [bytes(size)])
    return encode_frame(Kind.REQUEST, request_id, encode_request(NO_SESSION, 1, 0, [command]))


class SmallBuffersTest(LoneLeaderCase):
    """A leader that has 4 MiB for all frames that come, and as much for answers."""

    def config(self) -> Config:
        return Config(net=NetConfig(buffer_bytes_max=BOUND))

    def setUp(self):
        super().setUp()
        self.turn_until(lambda: self.replica.state.why_not_serving() is None)
        self.buffers = self.accepting._buffers

    def connect(self) -> tuple:
        """A client's socket, and the node's end of it."""
        before = self.accepting._open.copy()
        sock = socket.create_connection(parse_address(self.address), LIMIT_S)
        self.addCleanup(sock.close)
        self.turn_until(lambda: self.accepting._open - before)
        (connection,) = self.accepting._open - before
        return sock, connection

    def begin(self, sock: socket.socket, connection, frame: bytes) -> None:
        """Send that beginning of a frame; the node has it then."""
        reader = connection.reader
        come = reader.offset + reader.held + len(frame)
        sock.setblocking(False)
        left = memoryview(frame)

        def all_came() -> bool:
            nonlocal left
            try:
                left = left[sock.send(left) :] if left else left
            except BlockingIOError:
                pass
            return reader.offset + reader.held >= come

        self.turn_until(all_came)

    def ask_and_not_read(self, count: int) -> tuple:
        """A client that asked for so many times 1 MB and takes little of it."""
        sock, connection = self.connect()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
        peek = encode_frame(Kind.READ, 1, encode_read(False, commands.encode_peek(b"q", 1)))
        sock.sendall(peek * count)
        self.turn_until(
            lambda: (
                connection.closed
                or connection._owed == 0
                and connection.reader.offset == len(peek) * count
            )
        )
        return sock, connection

    def test_a_large_frame_that_finds_no_room(self):
        first, second = self.connect(), self.connect()
        self.begin(*first, request(1, LARGE)[:MIB])
        self.assertGreater(self.buffers.frames.total, LARGE)
        frame = request(2, LARGE)
        self.begin(*second, frame[:-1])
        kind, request_id, body = self.answer(second[0])
        code, _, text = decode_error(body)
        self.assertEqual((kind, request_id, code), (Kind.ERROR, 2, ErrorCode.BUSY))
        self.assertIn("8 MiB", text)
        self.assertEqual(second[1].reader._pieces, [])
        self.assertLess(self.buffers.frames.total, 2 * LARGE)
        # Others, and the same client, go on.
        self.begin(*second, frame[-1:] + request(3, 10))
        self.assertEqual(self.answer(second[0])[:2], (Kind.REPLY, 3))
        third = self.connect()
        ordinary = request(4, 300_000)
        self.begin(*third, ordinary[:100_000])
        self.begin(*third, ordinary[100_000:])
        self.assertEqual(self.answer(third[0])[:2], (Kind.REPLY, 4))

    def test_who_stands_still_makes_room(self):
        still, moving, late = self.connect(), self.connect(), self.connect()
        self.begin(*still, request(1, LARGE)[:MIB])
        self.begin(*moving, request(1, 500_000)[:100_000])
        self.pass_time(6)
        self.begin(*moving, bytes(100))
        self.assertFalse(still[1].closed)  # nobody needs the room
        self.begin(*late, request(2, LARGE))
        self.assertEqual(decode_error(self.answer(late[0])[2])[0], ErrorCode.BUSY)
        self.turn_until(lambda: still[1].closed)
        self.assertEqual(decode_error(self.answer(still[0])[2])[0], ErrorCode.BUSY)
        self.assertFalse(moving[1].closed)
        self.assertLess(self.buffers.frames.total, MIB)

    def enqueue_a_megabyte(self) -> None:
        sock, connection = self.connect()
        self.begin(sock, connection, request(1, 1_000_000))
        self.assertEqual(self.answer(sock)[0], Kind.REPLY)

    @only_thorough
    def test_answers_that_nobody_takes(self):
        self.enqueue_a_megabyte()
        member = self.peer()
        (identified,) = self.accepting._peer_of.values()
        identified.send_bytes(bytes(12 * MIB))
        worst, modest = self.ask_and_not_read(4), self.ask_and_not_read(3)
        self.turn_until(lambda: worst[1].closed)
        self.assertFalse(modest[1].closed or identified.closed)
        self.assertLessEqual(self.buffers.answers.total, BOUND // 2)
        # Those who do not read keep nobody from sending.
        self.assertGreater(self.buffers.answers.total, BOUND // 4)
        self.enqueue_a_megabyte()
        modest[0].setblocking(False)
        reader, answers = FrameReader(), []

        def read() -> bool:
            try:
                answers.extend(reader.feed(modest[0].recv(MIB)))
            except BlockingIOError:
                pass
            return len(answers) == 3

        self.turn_until(read)
        self.turn_until(lambda: not self.buffers.answers.total)
        member.close()

    def test_who_takes_nothing_for_a_minute(self):
        self.enqueue_a_megabyte()
        _, connection = self.ask_and_not_read(3)
        # The kernels still move a few bytes at moments of their own; here none arrives.
        self.enterContext(
            mock.patch(
                "raftnet.server.network.idlecheck.bytes_under_way", lambda _: connection.sent_bytes
            )
        )
        self.pass_time(50)
        self.assertFalse(connection.closed)
        self.pass_time(20)
        self.assertTrue(connection.closed)
        self.assertEqual((self.buffers.answers.total, self.buffers.answers.sizes), (0, {}))


if __name__ == "__main__":
    unittest.main()
