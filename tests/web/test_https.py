"""HTTPS: the TLS layer under a connection, and the certificate files."""

import asyncio
import contextlib
import functools
import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import tempfile
import unittest
from unittest import mock

from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import RaftnetError
from raftnet.security.generating import make_key_pair
from raftnet.web import command
from raftnet.web.certificates import load_context
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem, Response, Work
from raftnet.web.https import TlsLayer
from tests.support.secretfiles import secret
from tests.web.http.serving import HOST, LIMIT_S, Peer, begin_echo, serving

GET = b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n"
LAST = b"GET /z HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"
STILL = Limits(look_s=LIMIT_S, stop_s=0.05)  # the test advances the clock


def setUpModule():
    if shutil.which("openssl") is None:
        raise unittest.SkipTest("the program openssl is missing")


def read_all(sock):
    """Read until close_notify; an end without it raises SSLEOFError."""
    return b"".join(iter(lambda: sock.recv(1 << 16), b""))


class Layer(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.server_context = load_context(folder, HOST, [], lambda _: None)
        cls.context = ssl.create_default_context(cafile=os.path.join(folder, "cert.pem"))
        cls.context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)

    async def serve(self, begin=begin_echo, limits=STILL):
        asyncio.get_running_loop().set_debug(False)
        self.enterContext(self.assertNoLogs())
        self.served = await self.enterAsyncContext(
            serving(begin, limits, functools.partial(TlsLayer, self.server_context))
        )
        self.room = self.served.server._room

    async def connect(self, context=None):
        sock = self.enterContext(socket.create_connection((HOST, self.served.port), LIMIT_S))
        return self.enterContext(
            await asyncio.to_thread(
                (context or self.context).wrap_socket,
                sock,
                server_hostname=HOST,
                suppress_ragged_eofs=False,
            )
        )

    async def exchange(self, data, half_closes=False):
        sock = await self.connect()
        await asyncio.to_thread(sock.sendall, data)
        if half_closes:
            socket.socket.shutdown(sock, socket.SHUT_WR)
        return await asyncio.to_thread(read_all, sock)

    async def until(self, condition):
        while not condition():
            await asyncio.sleep(0.001)

    def pass_time(self, seconds):
        self.room.now += seconds
        for connection in tuple(self.room.connections):
            connection.look()

    async def test_pipelined_requests_and_a_large_body_end_with_close_notify(self):
        await self.serve()
        body = bytes(range(256)) * 4000
        answers = await self.exchange(GET + POST % len(body) + body + LAST)
        self.assertEqual(answers.count(b"HTTP/1.1 200 OK"), 3)
        self.assertIn(body, answers)

    async def test_a_half_close_still_gets_its_answer(self):
        await self.serve()
        self.assertTrue((await self.exchange(GET, half_closes=True)).endswith(b"GET /a? "))

    async def test_close_notify_cancels_a_wait(self):
        waits, ended = asyncio.Event(), asyncio.Event()

        async def wait(_):
            waits.set()
            try:
                await asyncio.Future()
            finally:
                ended.set()

        await self.serve(lambda _: Work(wait, ends_with_client=True))
        sock = await self.connect()
        sock.sendall(GET)
        await waits.wait()
        sock.setblocking(False)
        self.assertRaises(ssl.SSLWantReadError, sock.unwrap)
        await ended.wait()

    async def test_a_client_that_does_not_read_holds_up_its_stream(self):
        made = []

        async def pieces():
            while len(made) < 1000:
                made.append(None)
                yield bytes(100_000)

        async def answer(_):
            return Response(200, pieces())

        await self.serve(lambda _: Work(answer))
        (await self.connect()).sendall(GET)
        await self.until(lambda: self.room._unread_bytes)
        self.assertLess(len(made), 200)
        while self.room.connections:
            self.pass_time(STILL.unread_s)
            await asyncio.sleep(0.001)

    async def test_plain_http_gets_one_line(self):
        await self.serve()
        status, _, body = await self.served.ask(GET)
        self.assertEqual(status, 400)
        self.assertIn(b"use https:// instead of http://", body)

    async def test_an_old_client_gets_an_alert(self):
        await self.serve()
        old = ssl.create_default_context()
        old.maximum_version = ssl.TLSVersion.TLSv1_2
        with self.assertRaisesRegex(ssl.SSLError, "PROTOCOL_VERSION"):
            await self.connect(old)

    async def test_a_damaged_record_ends_only_its_connection(self):
        await self.serve()
        socket.socket.sendall(await self.connect(), b"\x17\x03\x03\x00\x20" + bytes(32))
        await self.until(lambda: not self.room.connections)
        self.assertIn(b" 200 ", await self.exchange(LAST))

    async def test_a_handshake_has_the_time_of_a_head(self):
        await self.serve()
        silent, slow = await self.served.connect(), await self.served.connect()
        slow.writer.write(b"\x16\x03")
        done = await self.connect()
        done.sendall(GET)
        await asyncio.to_thread(done.recv, 1000)
        self.pass_time(STILL.head_s)
        self.assertEqual(await slow.rest(), b"")
        self.assertEqual(len(self.room.connections), 2)
        self.pass_time(STILL.idle_s)
        self.assertEqual(await silent.rest(), b"")

    async def test_a_full_server_says_so_after_the_handshake(self):
        await self.serve(limits=Limits(connections_max=1, look_s=LIMIT_S, stop_s=0.05))
        (await self.served.connect()).writer.write(b"\x16")
        self.assertIn(b" 503 ", await self.exchange(GET))
        self.pass_time(STILL.gives_way_s)  # the unfinished handshake counts as idle
        self.assertIn(b" 200 ", await self.exchange(LAST))

    async def test_the_body_waits_for_a_late_decision(self):
        decisions = asyncio.Queue()

        def begin(_):
            decisions.put_nowait(decision := asyncio.get_running_loop().create_future())
            return decision

        await self.serve(begin)
        peer = Peer(*await asyncio.open_connection(HOST, self.served.port, ssl=self.context))
        self.served.peers.append(peer)
        peer.writer.write(POST % 900_000 + bytes(900_000))
        decision, (connection,) = await decisions.get(), self.room.connections
        await self.until(lambda: not connection._reads)
        self.assertLess(len(connection._ahead), 200_000)
        decision.set_result(begin_echo(None))
        self.assertEqual((await peer.read_answer())[2], b"POST /? " + bytes(900_000))
        peer.writer.write(POST[:-2] % 5 + b"Expect: 100-continue\r\n\r\n")
        (await decisions.get()).set_exception(Problem(401, "no"))
        self.assertEqual((await peer.read_answer())[0], 401)


class Files(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.certificate, self.key = self.folder / "cert.pem", self.folder / "key.pem"
        self.said = []

    def load(self, host=HOST, *allowed):
        return load_context(str(self.folder), host, allowed, self.said.append)

    def openssl(self, line):
        return subprocess.run(
            ["openssl", *line.split()], cwd=self.folder, check=True, capture_output=True
        ).stdout

    def shake_hands(self, server_context, name, trusted):
        context = ssl.create_default_context(cafile=trusted)
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = context.wrap_bio(down, up, server_hostname=name)
        for end in (client, server_context.wrap_bio(up, down, server_side=True)) * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        client.do_handshake()

    def test_a_new_pair_has_the_names_and_is_kept(self):
        context = self.load("0.0.0.0", "Queue.Example.com:443", "bücher.example", "fd00::7")
        for name in ("queue.example.com", "bücher.example", "fd00::7", "localhost", HOST, "::1"):
            self.shake_hands(context, name, self.certificate)
        for name in ("0.0.0.0", "example.com"):
            self.assertRaises(
                ssl.SSLCertVerificationError, self.shake_hands, context, name, self.certificate
            )
        self.assertEqual(self.key.stat().st_mode & 0o077, 0)
        made = self.certificate.read_bytes()
        self.load()
        self.assertEqual((self.certificate.read_bytes(), len(self.said)), (made, 1))

    def test_a_chain_with_an_rsa_key(self):
        ec = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
        self.openssl(
            f"req -x509 -nodes {ec} -subj /CN=top -keyout top.key -out top.pem "
            "-addext keyUsage=keyCertSign"
        )
        self.openssl(
            f"req -x509 -nodes {ec} -subj /CN=mid -keyout mid.key -out mid.pem "
            "-addext keyUsage=keyCertSign -CA top.pem -CAkey top.key"
        )
        own = self.openssl(
            "req -x509 -nodes -newkey rsa:2048 -subj /CN=own -keyout key.pem -CA "
            "mid.pem -CAkey mid.key -addext subjectAltName=DNS:queue "
            "-addext basicConstraints=CA:FALSE"
        )
        self.certificate.write_bytes(own + (self.folder / "mid.pem").read_bytes())
        self.shake_hands(self.load(), "queue", self.folder / "top.pem")

    def test_faults_get_one_line(self):
        (key, certificate), (other, _) = make_key_pair(), make_key_pair()
        self.key.write_bytes(key)
        encrypted = self.openssl("pkey -in key.pem -aes128 -passout pass:word")
        for key_data, certificate_data, said in (
            (None, certificate, "cannot read '.*key.pem'"),
            (key, None, "cannot read '.*cert.pem'"),
            (other, certificate, "is not the key of the first certificate"),
            (key[:100], certificate, "no complete PRIVATE KEY"),
            (key, certificate + certificate[:200], "no complete CERTIFICATE"),
            (certificate, key, "no complete CERTIFICATE"),
            (b"", b"", "no complete"),
            (key, certificate[:100] + certificate[200:], "OpenSSL rejects"),
            (encrypted, certificate, "is encrypted"),
        ):
            for path, data in ((self.key, key_data), (self.certificate, certificate_data)):
                path.unlink(missing_ok=True)
                if data is not None:
                    path.write_bytes(data)
            with self.subTest(said), self.assertRaisesRegex(RaftnetError, f"^.*{said}.*$"):
                self.load()

    def test_nothing_is_left_if_no_pair_can_be_made(self):
        with self.assertRaisesRegex(RaftnetError, "cannot be used in a certificate"):
            self.load(HOST, "a\n[req]")
        with (
            mock.patch.dict(os.environ, PATH=str(self.folder)),
            self.assertRaisesRegex(RaftnetError, "`openssl`: install it"),
        ):
            self.load()
        self.assertEqual(list(self.folder.iterdir()), [])

    def test_https_is_the_default_with_tokens_off_loopback(self):
        endpoint = Endpoint(("a:1",), credentials=(secret().credential(),))
        for words, is_https in (
            ([], False),
            (["--listen", "10.0.0.1:443", "--insecure"], False),
            (["--listen", "10.0.0.1:443"], True),
        ):
            arguments = command._parser().parse_args([*words, "--plots", f"{self.folder}/plots"])
            with mock.patch("sys.stderr"):
                self.assertEqual(command._https(arguments, endpoint) is not None, is_https)
            self.assertEqual((self.folder / "web-443.https" / "cert.pem").exists(), is_https)


if __name__ == "__main__":
    unittest.main()
