"""Requests and answers on real sockets: order, bodies, who may go on, and who is told what."""

import asyncio
import socket
import unittest
from collections.abc import AsyncIterator, Callable
from typing import Any
from unittest import mock

from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem, Request, Response, Work
from raftnet.web.http.outgoing import Outgoing
from tests.support.systems import needs_tcp_counts
from tests.web.http.serving import HOST, Served, echo, serving

GET = b"GET %s HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST %s HTTP/1.1\r\nHost: a\r\n"


class Exchanges(unittest.IsolatedAsyncioTestCase):
    """With whoever keeps to the rules."""

    async def test_a_whole_url_as_target(self):
        async with serving() as served:
            for url in (b"http://a/x?y", b"https://a/x?y"):
                self.assertEqual((await served.ask(GET % url))[2], b"GET /x?y ")

    async def test_one_connection_for_many_requests(self):
        async with serving() as served:
            peer = await served.connect()
            for number in range(3):
                status, headers, body = await peer.ask(
                    POST % b"/x?y" + b"Content-Length: 1\r\n\r\n%d" % number
                )
                self.assertEqual((status, body), (200, b"POST /x?y %d" % number))
                self.assertNotIn("connection", headers)
                self.assertRegex(headers["date"], r"^\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT$")
            peer.writer.write(GET % b"/1" + b"\r\n" + GET % b"/2" + GET % b"/3")
            bodies = [(await peer.read_answer())[2] for _ in range(3)]
            self.assertEqual(bodies, [b"GET /1? ", b"GET /2? ", b"GET /3? "])
            peer.writer.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            self.assertIn(b"\r\nConnection: close\r\n", await peer.rest())

    async def test_earlier_versions(self):
        async with serving() as served:
            peer = await served.connect()
            peer.writer.write(b"GET / HTTP/1.0\r\n\r\n")
            self.assertTrue((await peer.rest()).endswith(b"\r\n\r\nGET /? "))
            peer = await served.connect()
            for _ in range(2):
                _, headers, _ = await peer.ask(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
                self.assertEqual(headers["connection"], "keep-alive")

    async def test_answers_without_a_body(self):
        async def answer(request: Request) -> Response:
            return Response(int(request.path[1:]), b"body")

        async with serving(lambda _: Work(answer)) as served:
            peer = await served.connect()
            self.assertEqual((await peer.ask(GET % b"/200"))[2], b"body")
            _, headers, _ = await peer.ask(b"HEAD /200 HTTP/1.1\r\nHost: a\r\n\r\n", "HEAD")
            self.assertEqual(headers["content-length"], "4")
            for status in (b"/204", b"/304"):
                self.assertNotIn("content-length", (await peer.ask(GET % status))[1])
            self.assertEqual((await peer.ask(GET % b"/404"))[2], b"body")

    async def test_bodies_in(self):
        large = bytes(range(256)) * 2000
        async with serving() as served:
            peer = await served.connect()
            _, _, body = await peer.ask(
                POST % b"/" + b"Content-Length: %d\r\n\r\n" % len(large) + large
            )
            self.assertEqual(body, b"POST /? " + large)
            _, _, body = await peer.ask(
                POST % b"/" + b"Transfer-Encoding: chunked\r\n\r\n5;x=y\r\nhello\r\n0A\r\n, my worl"
                b"d\r\n0\r\nTrailer: 1\r\n\r\n"
            )
            self.assertEqual(body, b"POST /? hello, my world")
            self.assertEqual((await peer.ask(GET % b"/"))[0], 200)

    async def test_a_body_is_asked_for(self):
        def begin(request: Request) -> Work:
            if request.path == "/no":
                raise Problem(404, "nothing there")
            return Work(echo, 10)

        expecting = POST + b"Expect: 100-continue\r\nContent-Length: %d\r\n\r\n"
        async with serving(begin) as served:
            peer = await served.connect()
            self.assertEqual((await peer.ask(expecting % (b"/", 2)))[0], 100)
            self.assertEqual((await peer.ask(b"hi"))[2], b"POST /? hi")
            for path, length, status in ((b"/no", 2, 404), (b"/", 11, 413)):
                peer = await served.connect()
                found, headers, _ = await peer.ask(expecting % (path, length))
                self.assertEqual((found, headers["connection"]), (status, "close"))

    async def test_refused_by_its_head(self):
        """The connection goes on where the body is small."""

        def begin(_: Request) -> Work:
            raise Problem(404, "nothing there", {"X-A": "b"}, code="NOTHING")

        async with serving(begin) as served:
            peer = await served.connect()
            for _ in range(2):
                status, headers, body = await peer.ask(
                    POST % b"/" + b"Content-Length: 3\r\n\r\nabc"
                )
                self.assertEqual((status, headers["x-a"]), (404, "b"))
                self.assertIn(b'"code": "NOTHING"', body)
            peer.writer.write(POST % b"/" + b"Transfer-Encoding: chunked\r\n\r\n")
            self.assertIn(b"Connection: close", await peer.rest())

    async def test_bodies_out_in_pieces(self):
        async def pieces() -> AsyncIterator[bytes]:
            for piece in (b"one", b"", b"two" * 100):
                yield piece

        async def answer(_: Request) -> Response:
            return Response(200, pieces())

        async with serving(lambda _: Work(answer)) as served:
            peer = await served.connect()
            self.assertEqual((await peer.ask(GET % b"/"))[2], b"one" + b"two" * 100)
            await peer.ask(b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n", "HEAD")
            self.assertEqual((await peer.ask(GET % b"/"))[2], b"one" + b"two" * 100)
            peer = await served.connect()
            peer.writer.write(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
            self.assertTrue((await peer.rest()).endswith(b"\r\n\r\none" + b"two" * 100))

    async def test_half_closed(self):
        """As `nc -N` does it: what was asked before is answered."""
        async with serving() as served:
            peer = await served.connect()
            peer.writer.write(GET % b"/1" + GET % b"/2")
            peer.writer.write_eof()
            self.assertEqual((await peer.rest()).count(b" 200 OK"), 2)
            for data in (b"GET / HT", POST % b"/" + b"Content-Length: 5\r\n\r\nabc"):
                peer = await served.connect()
                peer.writer.write(data)
                peer.writer.write_eof()
                self.assertIn(b"incomplete request", await peer.rest())


class Faults(unittest.IsolatedAsyncioTestCase):
    """Of whoever answers: told in the log, once, and the server goes on."""

    async def ask_broken(self, answer: object) -> tuple[int, list[str]]:
        async def call(request: Request) -> Response:
            return await answer(request) if request.path == "/broken" else await echo(request)

        async with serving(lambda _: Work(call)) as served:
            with self.assertLogs("raftnet.web.http", "ERROR") as logs:
                status, _, body = await served.ask(GET % b"/broken")
            self.assertIn(b'"status": 500', body)
            self.assertEqual((await served.ask(GET % b"/"))[0], 200)
        return status, logs.output

    async def test_an_exception(self):
        async def answer(_: Request) -> Response:
            raise KeyError("something")

        status, lines = await self.ask_broken(answer)
        self.assertEqual((status, len(lines)), (500, 1))
        self.assertIn("Traceback", lines[0])

    async def test_a_header_that_would_end_early(self):
        told = []

        async def tell(arrived: bool) -> None:
            told.append(arrived)

        async def answer(_: Request) -> Response:
            return Response(200, b"", {"X-Queue": "a\r\nSet-Cookie: b"}, tell)

        self.assertEqual((await self.ask_broken(answer))[0], 500)
        self.assertEqual(told, [False])

    async def test_a_stream_that_breaks_is_seen_as_such(self):
        errors = [Problem(503, "nobody leads"), KeyError("two"), KeyError("two")]

        async def pieces() -> AsyncIterator[bytes]:
            yield b"one"
            raise errors.pop(0)

        async def answer(_: Request) -> Response:
            return Response(200, pieces())

        async with serving(lambda _: Work(answer)) as served:
            for lines in (1, None):  # a fault of ours has a traceback
                peer = await served.connect()
                peer.writer.write(GET % b"/")
                with self.assertLogs("raftnet.web.http", "WARNING") as logs:
                    self.assertTrue((await peer.rest()).endswith(b"\r\n3\r\none\r\n"))
                self.assertEqual(len(logs.output[0].splitlines()) == lines, lines == 1)
            peer = await served.connect()
            peer.writer.write(b"GET / HTTP/1.0\r\n\r\n")  # its end says that it is whole
            with (
                self.assertLogs("raftnet.web.http", "ERROR"),
                self.assertRaises(ConnectionResetError),
            ):
                await peer.rest()


class Told(unittest.IsolatedAsyncioTestCase):
    """Whether an answer arrived, and what ends with the client."""

    def setUp(self) -> None:
        self.told: asyncio.Queue[bool] = asyncio.Queue()
        self.begun, self.cancelled, self.go = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def wait(self, _: Request) -> Response:
        """Answers when `go` says so."""
        self.begun.set()
        try:
            await self.go.wait()
        except asyncio.CancelledError:
            self.cancelled.set()
            raise
        return Response(200, b"message", {}, self.told.put)

    def begin(self, ends_with_client: bool) -> Callable[[Request], Work]:
        """`wait`, and at /known an answer at once."""
        return lambda head: Work(echo if head.path == "/known" else self.wait, 0, ends_with_client)

    @needs_tcp_counts
    async def test_it_arrives(self):
        self.go.set()
        async with serving(lambda _: Work(self.wait, 0, True)) as served:
            peer = await served.connect()
            for _ in range(2):
                self.assertEqual((await peer.ask(GET % b"/"))[2], b"message")
                self.assertTrue(await self.told.get())

    async def test_the_next_request_waits_until_all_is_told(self):
        self.go.set()
        release = asyncio.Event()

        async def tell(_: bool) -> None:
            await release.wait()

        async def answer(request: Request) -> Response:
            return Response(200, request.path.encode(), {}, tell if request.path == "/1" else None)

        async with serving(lambda _: Work(answer)) as served:
            peer = await served.connect()
            self.assertEqual((await peer.ask(GET % b"/1" + GET % b"/2"))[2], b"/1")
            second = asyncio.ensure_future(peer.read_answer())
            self.assertEqual((await served.ask(GET % b"/3"))[2], b"/3")
            self.assertFalse(second.done())
            release.set()
            self.assertEqual((await second)[2], b"/2")

    async def test_the_client_hangs_up_before(self):
        """What ends with it is cancelled; all else is done, and told that nobody has it."""
        for ends_with_client in (True, False):
            self.setUp()
            async with serving(self.begin(ends_with_client)) as served:
                peer = await served.connect()
                peer.writer.write(GET % b"/")
                await self.begun.wait()
                peer.writer.close()
                if ends_with_client:
                    await self.cancelled.wait()
                    self.assertTrue(self.told.empty())
                else:
                    await served.ask(GET % b"/known")  # the server has seen the end by now
                    self.go.set()
                    self.assertFalse(await self.told.get())

    async def test_it_hangs_up_just_before_the_answer_is_written(self):
        """Which the server can only see afterwards."""
        with socket.socket() as sock:

            async def answer(_: Request) -> Response:
                sock.close()
                return Response(200, b"message", {}, self.told.put)

            async with serving(lambda _: Work(answer, 0, True)) as served:
                sock.connect((HOST, served.port))
                sock.sendall(GET % b"/")
                self.assertFalse(await self.told.get())

    async def test_it_hangs_up_as_soon_as_it_has_the_answer(self):
        """As curl does, perhaps before the server looks again. Whoever has read a part has none."""
        self.go.set()
        write = Outgoing.write
        for size, arrives in ((100_000, True), (10, False)):
            with socket.socket() as sock:

                def write_and_read(
                    *arguments: Any, sock: socket.socket = sock, size: int = size
                ) -> bool:
                    keeps = write(*arguments)
                    sock.recv(size)
                    sock.close()
                    return keeps

                async with serving(lambda _: Work(self.wait, 0, True)) as served:
                    sock.connect((HOST, served.port))
                    sock.sendall(GET % b"/")
                    with mock.patch.object(Outgoing, "write", write_and_read):
                        self.assertEqual(await self.told.get(), arrives)

    async def test_nothing_is_begun_for_whoever_has_left(self):
        """nc -N, with the end right behind the request: it is told what to do, and gets nothing
        that others get again."""
        for ends_with_client in (True, False):
            self.go.clear()
            async with serving(self.begin(ends_with_client)) as served:
                peer = await served.connect()
                peer.writer.write(GET % b"/")
                peer.writer.write_eof()
                await served.ask(GET % b"/known")  # the server has seen the end by now
                self.go.set()
                answer = await peer.rest()
                self.assertIn(b"nc without -N", answer)
                self.assertNotIn(b"message", answer)
                if not ends_with_client:
                    self.assertFalse(await self.told.get())

    async def test_a_stream_ends_with_its_client(self):
        ended = asyncio.Event()

        async def pieces() -> AsyncIterator[bytes]:
            try:
                yield b"one"
                await self.go.wait()
            finally:
                ended.set()

        async def answer(_: Request) -> Response:
            return Response(200, pieces(), {}, self.told.put)

        async with serving(lambda _: Work(answer, 0, True)) as served:
            peer = await served.connect()
            peer.writer.write(GET % b"/")
            await peer.reader.readuntil(b"one\r\n")
            peer.writer.close()
            await ended.wait()
            self.assertFalse(await self.told.get())


class Stopping(unittest.IsolatedAsyncioTestCase):
    """The server ends while clients wait."""

    async def stop(self, served: Served, *requests: bytes) -> list[bytes]:
        """What each client got."""
        peers = [await served.connect() for _ in requests]
        for peer, data in zip(peers, requests, strict=True):
            peer.writer.write(data)
        await self.all_begun.wait()
        await served.server.close()
        return [await peer.rest() for peer in peers]

    async def test_waits_end_and_work_is_finished(self):
        self.all_begun = asyncio.Event()
        begun = []

        async def answer(request: Request) -> Response:
            begun.append(request.path)
            if len(begun) == 3:
                self.all_begun.set()
            if request.path == "/short":
                await self.all_begun.wait()
                return Response(200, b"done")
            await asyncio.Event().wait()
            raise AssertionError

        def begin(head: Request) -> Work:
            return Work(answer, 0, head.path == "/wait")

        async with serving(begin, Limits(stop_s=0.05)) as served:
            wait, short, long, idle = await self.stop(
                served, GET % b"/wait", GET % b"/short", GET % b"/long", b""
            )
            self.assertIn(b" 503 ", wait)
            self.assertIn(b"Retry-After", wait)
            self.assertTrue(short.endswith(b"done"))
            self.assertIn(b'"outcome": "unknown"', long)
            self.assertEqual(idle, b"")
            with self.assertRaises(OSError):
                await served.connect()


if __name__ == "__main__":
    unittest.main()
