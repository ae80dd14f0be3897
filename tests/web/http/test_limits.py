"""Limits: whoever asks for too much is told so, and costs the others nothing."""

import asyncio
import socket
import unittest
from unittest import mock

from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Request, Response, Work
from raftnet.web.http.room import Room
from tests.web.http.serving import HOST, Pipe, begin_echo, serving

GET = b"GET %s HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"
SOON_S = 0.02
LARGE = 500_000 if hasattr(socket, "TCP_NOTSENT_LOWAT") else 10_000_000  # more than sockets hold


def connect(port: int) -> socket.socket:
    """One that holds little of what is not read."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 10_000)
    sock.connect((HOST, port))
    return sock


class Sizes(unittest.IsolatedAsyncioTestCase):
    """Of bodies, and of all of them together."""

    async def test_a_client_that_sends_all_the_same_reads_the_answer(self):
        """Where the socket was closed at once, a reset would take it along."""
        async with serving(lambda _: Work(begin_echo(_).answer, 1000)) as served:
            peer = await served.connect()
            peer.writer.write(POST % 4_000_000 + bytes(4_000_000))
            await peer.writer.drain()
            answer = await peer.rest()
            self.assertIn(b" 413 ", answer)
            self.assertIn(b"for this request is 1000 bytes", answer)
            status, _, body = await served.ask(
                b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3e8\r\n"
                + bytes(1000)
                + b"\r\n1\r\n"
            )
            self.assertEqual(status, 413)
            self.assertNotIn(b'"limit"', body)  # which is a name, and has none here

    async def test_all_bodies_together(self):
        limits = Limits(small_body_bytes=10, bodies_bytes_max=100)
        async with serving(limits=limits) as served:
            first = await served.connect()
            first.writer.write(POST % 91 + bytes(90))
            # answered behind the first one's bytes: they came before
            self.assertEqual((await served.ask(POST % 10 + bytes(10)))[0], 200)
            status, headers, body = await served.ask(POST % 11 + bytes(11))
            self.assertEqual((status, headers["retry-after"]), (503, "1"))
            self.assertIn(b"90 bytes in use", body)
            self.assertEqual((await first.ask(b"x"))[0], 200)
            self.assertEqual((await served.ask(POST % 100 + bytes(100)))[0], 200)

    async def test_more_connections_than_places(self):
        limits = Limits(connections_max=2, refused_connections_max=1, gives_way_s=0)
        release = asyncio.Event()

        async def answer(_: Request) -> Response:
            await release.wait()
            return Response()

        async with serving(lambda _: Work(answer), limits) as served:
            idle, busy, third = [await served.connect() for _ in range(3)]
            self.assertEqual(await idle.rest(), b"")  # it gave way
            for peer in (busy, third):
                peer.writer.write(GET % b"/")
            fourth = await served.connect()
            self.assertIn(b"all 2 connection slots are busy", await fourth.rest())
            fifth = await served.connect()  # the fourth has not closed its side
            self.assertEqual(await fifth.rest(), b"")
            release.set()
            self.assertEqual((await busy.read_answer())[0], 200)


class Times(unittest.IsolatedAsyncioTestCase):
    """For whatever does not come."""

    async def test_what_dribbles_in(self):
        limits = Limits(head_s=SOON_S, body_s=SOON_S, look_s=SOON_S / 4)
        async with serving(limits=limits) as served:
            for data, words in (
                (b"GET / HTTP/1.1\r\n", b"rest of the headers"),
                (POST % 2 + b"x", b"rest of the body"),
            ):
                peer = await served.connect()
                peer.writer.write(data)
                answer = await peer.rest()
                self.assertIn(b" 408 ", answer)
                self.assertIn(words, answer)

    async def test_idle(self):
        async with serving(limits=Limits(idle_s=SOON_S, look_s=SOON_S / 4)) as served:
            with mock.patch.object(served.server._room, "look"):  # its clock stands still
                peer = await served.connect()
                self.assertEqual((await peer.ask(GET % b"/"))[0], 200)
            self.assertEqual(await peer.rest(), b"")

    async def test_a_client_that_reads_nothing(self):
        """It holds one answer and no more, for a while; it is told as not arrived."""
        answered, told = [], asyncio.Queue()

        async def answer(_: Request) -> Response:
            answered.append(1)
            return Response(200, bytes(LARGE), {}, told.put)

        limits = Limits(unread_s=SOON_S, look_s=SOON_S / 4)
        async with serving(lambda _: Work(answer), limits) as served:
            with connect(served.port) as sock:
                sock.sendall(GET % b"/" * 3)
                self.assertFalse(await told.get())
            self.assertEqual(len(answered), 1)

    async def test_too_many_that_read_nothing(self):
        """The one that does not for longest gives way at once."""
        told = asyncio.Queue()

        async def answer(request: Request) -> Response:
            async def tell(arrived: bool) -> None:
                await told.put((request.path, arrived))

            return Response(200, bytes(LARGE), {}, tell)

        async with serving(lambda _: Work(answer), Limits(unread_bytes_max=LARGE + 100)) as served:
            with connect(served.port) as first, connect(served.port) as second:
                first.sendall(GET % b"/1")
                await served.connect()
                second.sendall(GET % b"/2")
                self.assertEqual(await told.get(), ("/1", False))

    async def test_requests_sent_ahead(self):
        """What is too much stays with the client, and comes later."""
        release = asyncio.Event()

        async def answer(_: Request) -> Response:
            await release.wait()
            return Response(200, b"x")

        limits = Limits(ahead_bytes_max=1000)
        pipe = Pipe(lambda _: Work(answer), Room(limits))
        pipe.feed(GET % b"/first")
        for _ in range(1 + 1000 // len(GET % b"/")):
            self.assertFalse(pipe.is_paused)
            pipe.feed(GET % b"/")
        self.assertTrue(pipe.is_paused)
        async with serving(lambda _: Work(answer), limits) as served:
            peer = await served.connect()
            count = 200_000
            peer.writer.write(GET % b"/" + GET % (b"/" + b"x" * 10_000) * (count // 10_000))
            await served.connect()
            release.set()
            for _ in range(1 + count // 10_000):
                self.assertEqual((await peer.read_answer())[0], 200)
        self.assertFalse(pipe.is_paused)


if __name__ == "__main__":
    unittest.main()
