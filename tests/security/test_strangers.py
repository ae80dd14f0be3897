"""What a node with a secret does with a connection before and just after AUTH.

The node runs in this thread, and its clock is stepped."""

import logging
import os
import random
import socket
import ssl
import tempfile
import time
import unittest
from unittest import mock

from raftnet.config import Config, NetConfig
from raftnet.errors import ErrorCode, PinError
from raftnet.node.logs.actionlog import ActionLog
from raftnet.node.state import Start
from raftnet.security.credentials import Credential
from raftnet.security.tls import Tls
from raftnet.server.network.security import Security
from raftnet.server.server import Server
from raftnet.storage.disk import Disk
from raftnet.storage.store import Store
from raftnet.wire import greeting
from raftnet.wire.address import parse_address
from raftnet.wire.auth import ROOT_GRANT, decode_auth_reply, encode_auth
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from raftnet.wire.requests import decode_error
from tests.support.secretfiles import secret
from tools.processes import free_ports

LIMIT_S = 30.0
STATUS = encode_frame(Kind.STATUS, 9, b"")


def auth(token, request_id=0):
    return encode_frame(Kind.AUTH, request_id, encode_auth(token))


class Caller:
    """A client's connection. The node is served whenever this waits."""

    def __init__(self, case, credential=None):
        self.case, self.tls, self.reader = case, None, FrameReader()
        self.sock = socket.create_connection(parse_address(case.address), LIMIT_S)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.setblocking(False)
        case.addCleanup(self.sock.close)
        if credential is not None:
            self.tls = Tls.client([credential])
            self.sock.sendall(self.tls.handshake())
            while not self.tls.is_established:
                self.sock.sendall(self.tls.handshake(self.receive()))

    def send(self, *frames):
        data = b"".join(frames)
        self.sock.sendall(data if self.tls is None else self.tls.encrypt(data))
        return self

    def poll(self):
        """Return what has arrived: b"" at the end of the connection, None for nothing yet."""
        try:
            return self.sock.recv(65536)
        except BlockingIOError:
            return None
        except ConnectionResetError:
            return b""

    def receive(self):
        found = []
        self.case.serve(lambda: found.append(self.poll()) or found[-1] is not None)
        return found[-1]

    def frames(self, count=None):
        """Return that many frames, or all until the connection ends."""
        frames = []
        while len(frames) != count and (data := self.receive()):
            frames += self.reader.feed(data if self.tls is None else self.tls.decrypt(data))
        return frames


class StrangersCase(unittest.TestCase):
    secrets = ("cluster",)
    allows_plain = False

    def setUp(self):
        security = Security([secret(name) for name in self.secrets], self.allows_plain)
        self.root = secret().credential()
        directory = self.enterContext(tempfile.TemporaryDirectory())
        store = Store.open(Disk(os.path.join(directory, "node")), lambda: 1, lambda line: None)
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        actions = ActionLog("test", logging.CRITICAL)
        self.addCleanup(actions.stop)
        start = Start(self.address, join="127.0.0.1:1", is_secured=True)
        net = NetConfig(strangers_max=4, strangers_queued_max=4, connections_max=8)
        self.server = Server(Config(net=net), store, start, actions, security=security)
        self.addCleanup(self.server.close)
        self.now_ms = 0
        self.server.now_ms = lambda: self.now_ms
        self.listener = self.server._listener
        self.waiting = self.listener._strangers.waiting

    def serve(self, condition):
        """Read and answer until the condition holds. The node takes no turn, so it dials nobody."""
        deadline, answers = time.monotonic() + LIMIT_S, self.server.replica.state.answers
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            self.server._loop.wait(0.002)
            while answers:
                self.server.replica.state.links.answer(*answers.pop(0))
            self.server.flush()

    def step(self, now_ms):
        self.now_ms = now_ms
        self.listener.tick(now_ms)

    def client(self, credential=None):
        credential = credential or self.root
        caller = Caller(self, credential).send(auth(credential.token))
        self.assertEqual([frame[0] for frame in caller.frames(1)], [Kind.AUTH_REPLY])
        return caller

    def assert_served(self, caller):
        self.assertEqual(caller.send(STATUS).frames(1)[0][:2], (Kind.STATUS_REPLY, 9))

    def assert_refused(self, caller, *words, request_id=0):
        """The caller receives one ERROR, and then the end of the connection."""
        ((kind, its_id, body),) = caller.frames()
        code, leader, text = decode_error(body)
        self.assertEqual(
            (kind, its_id, code, leader), (Kind.ERROR, request_id, ErrorCode.UNAUTHENTICATED, "")
        )
        for word in words:
            self.assertIn(word, text)
        self.assertNotIn(self.root.token[-20:-2], text)
        self.assertFalse(self.listener._open)


class AuthTest(StrangersCase):
    def test_frames_may_follow_at_once_even_if_they_fill_the_record(self):
        caller = Caller(self, self.root)
        caller.send(auth(self.root.token, 7), greeting.FRAME, STATUS * 2000)
        frames = caller.frames(2002)
        self.assertEqual(
            [frame[:2] for frame in frames],
            [(Kind.AUTH_REPLY, 7), (Kind.HELLO_REPLY, 0), *[(Kind.STATUS_REPLY, 9)] * 2000],
        )
        self.assertEqual(decode_auth_reply(frames[0][2]), ROOT_GRANT)
        self.assertFalse(self.waiting)

    def test_auth_may_arrive_byte_by_byte(self):
        caller = Caller(self, self.root)
        for byte in auth(self.root.token):
            caller.send(bytes([byte]))
            self.server._loop.wait(0)
        self.assertEqual(caller.frames(1)[0][0], Kind.AUTH_REPLY)

    def test_every_other_first_frame_is_refused(self):
        for kind in {*Kind, 200} - {Kind.AUTH}:
            for credential in (None, self.root):
                with self.subTest(kind=kind, tls=bool(credential)):
                    first = encode_frame(kind, 5, encode_auth(self.root.token))
                    caller = Caller(self, credential).send(first, STATUS)
                    self.assert_refused(caller, "RAFTNET_URL", "--secret", request_id=5)
                    caller.sock.close()
        self.assertEqual(
            self.server.replica.state.refusals[ErrorCode.UNAUTHENTICATED], 2 * len(Kind)
        )

    def test_a_token_is_not_accepted_without_tls(self):
        self.assert_refused(Caller(self).send(auth(self.root.token), STATUS), "RAFTNET_URL")

    def test_wrong_tokens(self):
        token = self.root.token
        other_digit = "1" if token[-1] == "0" else "0"
        for wrong in (
            token[:-1] + other_digit,
            token[:-1],
            token + "0",
            token.upper(),
            "",
            "ä",
            "shop" + token[4:],
            secret("other").credential().token,
        ):
            with self.subTest(wrong=wrong):
                caller = Caller(self, self.root).send(auth(wrong), STATUS)
                self.assert_refused(caller, "the token is not valid")
                caller.sock.close()
        caller = Caller(self, self.root).send(encode_frame(Kind.AUTH, 0, b"\xff"))
        self.assert_refused(caller, "the token is not valid")

    def test_a_genuine_token_that_the_state_lacks_is_not_root(self):
        for name, token_id in (("shop", 0), ("root", 1), ("root", 1 << 32), ("shop", 1 << 32)):
            with self.subTest(name=name, token_id=token_id):
                caller = Caller(self, self.root)
                caller.send(auth(secret().credential(name, token_id).token), STATUS)
                self.assertEqual([frame[0] for frame in caller.frames()], [Kind.ERROR])
                caller.sock.close()

    def test_other_protocols_and_a_long_first_frame_are_refused(self):
        self.assert_refused(Caller(self).send(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"))
        long_frame = encode_frame(Kind.AUTH, 0, bytes(1024))
        self.assert_refused(Caller(self, self.root).send(long_frame[:16]))

    def test_damaged_handshakes_and_first_frames_admit_nobody(self):
        draw = random.Random(1)
        for number in range(300):
            caller = Caller(self, self.root if number % 3 == 0 else None)
            data = bytearray(
                auth(self.root.token) if number % 3 < 2 else Tls.client([self.root]).handshake()
            )
            data[draw.randrange(len(data))] ^= draw.randrange(1, 256)
            caller.send(data[: draw.choice((len(data), draw.randrange(1, len(data))))])
            caller.sock.shutdown(socket.SHUT_WR)
            while caller.receive():
                self.assertFalse(self.listener._open)
            caller.sock.close()
        self.assert_served(self.client())

    def test_tls_1_2_is_refused(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        hello = Tls(context, [self.root]).handshake()
        self.assertEqual(Caller(self).send(hello).receive(), b"")

    def test_a_half_closed_client_gets_its_answers(self):
        caller = Caller(self, self.root).send(auth(self.root.token), STATUS, STATUS)
        caller.sock.shutdown(socket.SHUT_WR)
        self.assertEqual(len(caller.frames()), 3)
        self.assertFalse(self.listener._open)

    def test_close_notify_is_a_half_close(self):
        for is_early in (True, False):
            with self.subTest(is_early=is_early):
                caller = Caller(self, self.root) if is_early else self.client()
                data = caller.tls.encrypt(auth(self.root.token) * is_early + STATUS)
                with self.assertRaises(ssl.SSLWantReadError):
                    caller.tls._ssl.unwrap()
                caller.sock.sendall(data + caller.tls._outgoing.read())
                self.assertEqual(caller.frames()[-1][0], Kind.STATUS_REPLY)

    def test_a_flipped_bit_ends_only_its_connection(self):
        bystander = self.client()
        for place in (0, 5, 20, -1):
            caller = self.client()
            data = bytearray(caller.tls.encrypt(STATUS))
            data[place] ^= 1
            caller.sock.sendall(data)
            self.serve(lambda: len(self.listener._open) == 1)
            self.assert_served(bystander)


class LimitsTest(StrangersCase):
    def test_a_stranger_has_30_s(self):
        client, callers = self.client(), [Caller(self), Caller(self, self.root).send(b"\0")]
        self.serve(lambda: len(self.waiting) == 2)
        self.assertIn(30_000, self.listener.deadlines_ms())
        self.step(29_999)
        self.assertEqual(len(self.waiting), 2)
        self.step(30_000)
        self.assertEqual([caller.frames() for caller in callers], [[], []])
        self.assert_served(client)

    def test_a_stranger_may_send_16_kib_in_its_handshake(self):
        hello = b"\x01" + (100_000).to_bytes(3, "big") + bytes(996)  # the start of a long one
        caller = Caller(self)
        for piece in (hello, *[bytes(1000)] * 15):
            caller.send(b"\x16\x03\x01" + len(piece).to_bytes(2, "big") + piece)
        self.serve(lambda: self.waiting and next(iter(self.waiting)).received_bytes == 16 * 1005)
        caller.send(b"\x16\x03\x01\x03\xe8" + bytes(1000))
        self.assertEqual(caller.receive(), b"")

    def test_a_refused_stranger_that_keeps_sending_is_closed(self):
        Caller(self).send(STATUS * 3000)
        self.serve(lambda: self.server.replica.state.refusals and not self.waiting)

    def test_the_oldest_stranger_gives_way_after_1_s_and_no_client_does(self):
        client = self.client()
        strangers = [Caller(self) for _ in range(5)]
        self.serve(lambda: self.listener._strangers.queued)
        for now_ms in (500, 999):
            self.step(now_ms)
            self.assert_served(client)
            self.assertEqual([each.poll() for each in strangers], [None] * 5)
        self.step(1_100)
        self.assertEqual(strangers[0].receive(), b"")
        self.assert_served(self.client())
        self.assertEqual([each.poll() for each in strangers], [b"", b"", None, None, None])
        self.assert_served(client)

    def test_the_newest_queued_connection_gets_the_next_slot(self):
        strangers = [Caller(self) for _ in range(7)]
        newest = Caller(self).send(STATUS)
        self.serve(lambda: len(self.listener._strangers.queued) == 4)
        strangers[0].sock.close()
        self.serve(lambda: len(self.waiting) == 3)
        self.step(1)
        self.assert_refused(newest, request_id=9)

    def test_a_full_queue_pauses_accepting_and_then_loses_its_oldest(self):
        strangers = [Caller(self) for _ in range(9)]
        self.serve(lambda: self.listener._paused_until_ms)
        self.assertEqual([each.poll() for each in strangers], [None] * 9)
        for stranger in self.waiting:
            stranger.since_ms = 5_000  # they keep their slots
        self.step(1_000)
        self.assertEqual(strangers[4].receive(), b"")
        self.step(30_000)
        self.assertEqual([each.receive() for each in strangers[5:8]], [b""] * 3)

    def test_evictions_are_spread_over_time(self):
        strangers = self.listener._strangers
        strangers._slots = strangers._queued_max = 80
        for _ in range(160):
            Caller(self)
        self.serve(lambda: len(strangers.queued) == 80)
        for now_ms, left in ((1_000, 30), (1_000, 29), (1_000, 29), (1_010, 19)):
            self.step(now_ms)
            self.assertEqual(len(strangers.queued), left)

    def test_a_turn_does_about_ten_handshakes(self):
        self.listener._strangers._slots = 100
        callers = [Caller(self) for _ in range(40)]
        self.serve(lambda: len(self.waiting) == 40)
        for caller in callers:
            caller.send(Tls.client([self.root]).handshake())
        done = 0
        while done < 40:
            self.server._loop.wait(LIMIT_S)
            before, done = done, sum(each.tls is not None for each in self.waiting)
            self.assertLessEqual(done - before, 12)

    def test_a_slow_reader_gets_everything_and_urgent_frames_overtake(self):
        caller = self.client()
        (connection,) = self.listener._open
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
        bodies = [bytes([number]) * 100_001 for number in range(10)]
        for body in bodies:
            connection.send_bytes(encode_frame(Kind.APPEND, 0, body))
        connection.flush()
        self.assertTrue(connection.sock.unsent)
        connection.send_urgent(encode_frame(Kind.HEARTBEAT, 0, b""))
        connection.close_after_flush("done")
        received = [body for _, _, body in caller.frames()]
        self.assertLess(received.index(b""), 5)
        self.assertEqual([body for body in received if body], bodies)

    def test_the_rest_of_the_last_record_is_sent_before_closing(self):
        caller = self.client()
        (connection,) = self.listener._open
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
        count = 0
        while not connection.sock.unsent:
            connection.send_bytes(encode_frame(Kind.APPEND, 0, bytes(9_000)))
            connection.flush()
            count += 1
        self.assertEqual(connection.out_bytes, 0)
        connection.close_after_flush("done")
        self.assertEqual(len(caller.frames()), count)


class TransitionTest(StrangersCase):
    secrets = ("cluster", "other")
    allows_plain = True

    def outdated(self):
        return dict(self.listener.numbers(None, None).outdated_callers().rows)

    def test_the_server_name_selects_the_certificate(self):
        for name in self.secrets:
            self.assert_served(self.client(secret(name).credential()))
        with self.assertRaisesRegex(PinError, f"different secret .pin {self.root.pin}"):
            Caller(self, secret("third").credential())

    def test_the_server_name_may_arrive_in_pieces(self):
        caller, tls = Caller(self), Tls.client([secret("other").credential()])
        for byte in tls.handshake():
            caller.send(bytes([byte]))
            self.server._loop.wait(0)
        while not tls.is_established:
            tls.handshake(caller.receive())

    def test_a_server_name_that_is_not_ascii_prints_nothing(self):
        hello = Tls.client([self.root]).handshake().replace(b".raftnet", b".raftne\xff")
        with mock.patch("sys.unraisablehook") as hook:
            Caller(self).send(hello).receive()
        hook.assert_not_called()

    def test_a_token_counts_only_under_its_own_certificate(self):
        mixed = Credential(secret("other").pin, self.root.token)
        self.assert_refused(Caller(self, mixed).send(auth(mixed.token)))

    def test_plain_callers_are_served_and_listed_for_an_hour(self):
        self.client()
        self.assertEqual(self.outdated(), {})
        callers = [Caller(self), Caller(self)]
        for caller in callers:
            self.assert_served(caller)
        self.assertEqual(self.outdated(), {b"127.0.0.1": (1, 2, 0)})
        for caller in callers:
            caller.sock.close()
        self.serve(lambda: len(self.listener._open) == 1)
        self.now_ms = 5_000
        self.assertEqual(self.outdated(), {b"127.0.0.1": (1, 0, 5_000)})
        self.now_ms = 3_600_000
        self.assertEqual(self.outdated(), {})

    def test_callers_with_the_old_secret_are_listed(self):
        self.client(secret("other").credential())
        self.assertEqual(self.outdated(), {b"127.0.0.1": (0, 1, 0)})
        self.assertEqual(
            self.listener.numbers(None, None).security,
            {"secrets": 2, "accepts_plain": 1, "unauthenticated_connections": 0},
        )
