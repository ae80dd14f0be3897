"""A take is final only when the client's machine has the answer; over real sockets."""

import asyncio
import ctypes
import errno
import socket
import struct
import sys
import unittest
from unittest import mock

from raftnet.web.api import delivery
from raftnet.web.http.limits import Limits
from raftnet.web.http.outgoing import Outgoing
from tests.web.api.asking import LIMIT_S, ApiCase
from tests.web.http.serving import HOST, serving

REQUEST = b"POST /queues/jobs/%s HTTP/1.1\r\nHost: localhost\r\n\r\n"
SO_ATTACH_FILTER, SO_DETACH_FILTER, SO_NWRITE = 26, 27, 0x1024


def drop_incoming(sock):
    """Make a socket ignore all packets, like a machine that is switched off."""
    program = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))  # return 0
    try:
        sock.setsockopt(
            socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program))
        )
    except PermissionError:
        raise unittest.SkipTest("this kernel needs root for a filter on a TCP socket") from None


def accept_incoming(sock):
    sock.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)


@unittest.skipUnless(sys.platform == "linux", "needs the socket filters of Linux")
class ArrivalCase(ApiCase):
    """A server whose clock stands still until the test advances it."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.served = await self.enterAsyncContext(
            serving(self.api.begin, Limits(look_s=LIMIT_S, stop_s=0.05))
        )
        self.queue = self.client.queue("jobs")
        self.written = asyncio.Event()
        self.after_write = lambda: None
        drain = Outgoing.drain

        async def noting(out):
            await drain(out)
            if not out.streams:
                self.after_write()
                self.written.set()

        self.enterContext(mock.patch.object(Outgoing, "drain", noting))

    async def request(self, data=REQUEST % b"take", messages=("a",), is_deaf=False):
        """Enqueue, send a request, and return the client's socket once the answer is written."""
        await self.queue.enqueue_batch(list(messages))
        self.written.clear()
        self.sock = sock = self.enterContext(socket.create_connection((HOST, self.served.port)))
        if is_deaf:
            drop_incoming(sock)
        sock.sendall(data)
        await self.written.wait()
        return sock

    def pass_time_limit(self):
        self.served.server._room.now += Limits().unread_s

    async def counts(self):
        """Return the numbers of ready and leased messages, as the API reports them."""
        with mock.patch.object(delivery, "_TCP_DELAY_S", 0.02, create=True):
            found = (await self.get("/queues/jobs", accept="application/json")).json
        return found["ready"], found["leased"]

    async def ready_at_last(self):
        """Wait until no message is leased, and return how many are ready."""
        while (found := await self.counts())[1]:
            await asyncio.sleep(0.001)
        return found[0]


class AcknowledgedTest(ArrivalCase):
    """The system reports unacknowledged bytes."""

    async def test_a_vanished_client_loses_nothing(self):
        for place, target in enumerate((b"take", b"take?wait=60", b"take?count=9", b"lease")):
            with self.subTest(target):
                await self.request(REQUEST % target, ("a", "b"), is_deaf=True)
                self.assertEqual(sum(await self.counts()), 2 * place + 2)
                self.pass_time_limit()
                self.assertEqual(await self.ready_at_last(), 2 * place + 2)

    async def test_an_answer_in_chunks(self):
        with mock.patch("raftnet.web.api.answers._LONG_BYTES", 0):
            await self.request(REQUEST % b"take?count=2", ("a", "b"), is_deaf=True)
        self.assertEqual(await self.counts(), (0, 2))
        self.pass_time_limit()
        self.assertEqual(await self.ready_at_last(), 2)

    async def test_a_client_that_returns_in_time_gets_the_message(self):
        sock = await self.request(is_deaf=True)
        self.assertEqual(await self.counts(), (0, 1))
        accept_incoming(sock)
        self.assertEqual(await self.ready_at_last(), 0)
        self.assertTrue(sock.recv(1000).endswith(b"\r\n\r\na"))

    async def test_a_client_that_returns_too_late_gets_no_copy(self):
        sock = await self.request(is_deaf=True)
        self.pass_time_limit()
        self.assertEqual(await self.ready_at_last(), 1)
        accept_incoming(sock)
        sock.settimeout(LIMIT_S)
        with self.assertRaises(ConnectionError):
            sock.sendall(b"\r\n")
            sock.recv(1000)

    async def test_a_reset_after_the_whole_answer_is_an_arrival(self):
        sock = await self.request(is_deaf=True)
        self.assertEqual(await self.counts(), (0, 1))
        accept_incoming(sock)
        sock.settimeout(LIMIT_S)
        sock.recv(1000)  # blocks the server, which then sees the ACK and the reset together
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.close()
        self.assertEqual(await self.ready_at_last(), 0)

    async def test_a_server_that_stops_gives_the_message_back(self):
        await self.request(is_deaf=True)
        await self.served.server.close()
        await self.api._service.acks.settled(LIMIT_S)
        self.assertEqual(await self.counts(), (1, 0))

    async def test_other_connections_see_a_take_whose_acknowledgement_is_late(self):
        self.enterContext(mock.patch.object(delivery, "_TCP_DELAY_S", LIMIT_S, create=True))
        await self.queue.configure(max_messages=1)
        accept_incoming(await self.request(is_deaf=True))
        listed, enqueued = await asyncio.gather(
            self.get("/queues/jobs", accept="application/json"), self.post("/queues/jobs", "b")
        )
        self.assertEqual((listed.json["leased"], enqueued.status), (0, 201))

    async def test_macos_is_asked_with_so_nwrite(self):
        left = 100
        getsockopt = socket.socket.getsockopt

        def of_macos(sock, level, option):
            return left if option == SO_NWRITE else getsockopt(sock, level, option)

        with (
            mock.patch.object(socket.socket, "getsockopt", of_macos),
            mock.patch.object(sys, "platform", "darwin"),
        ):
            await self.request()
            self.assertEqual(await self.counts(), (0, 1))
            left = 0
            self.assertEqual(await self.ready_at_last(), 0)


class WithoutCountTest(ArrivalCase):
    """The system does not report unacknowledged bytes, as on Windows."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.enterContext(mock.patch("fcntl.ioctl", side_effect=OSError(errno.EOPNOTSUPP, "")))

    async def test_a_clean_close_is_an_arrival_and_a_reset_is_not(self):
        for read_bytes, ready in ((1000, 0), (10, 1)):

            def read_and_close(read_bytes=read_bytes):
                self.sock.recv(read_bytes)
                self.sock.close()

            self.after_write = read_and_close
            await self.request()
            self.assertEqual(await self.ready_at_last(), ready)

    async def test_a_close_that_crossed_the_answer_is_no_arrival(self):
        self.enterContext(mock.patch("raftnet.web.http.arrival._RESET_S", LIMIT_S))
        sock = await self.request()
        sock.shutdown(socket.SHUT_WR)
        self.assertEqual(await self.counts(), (0, 1))
        sock.close()  # with the answer unread: a reset
        self.assertEqual(await self.ready_at_last(), 1)

    async def test_the_next_request_is_an_arrival(self):
        sock = await self.request()
        self.assertEqual(await self.counts(), (0, 1))
        sock.sendall(REQUEST % b"take")
        self.assertEqual(await self.ready_at_last(), 0)

    async def test_pipelined_requests_are_not_held_up(self):
        await self.request(REQUEST % b"take" * 3, ("a", "b"))
        while await self.counts() != (0, 0):
            await asyncio.sleep(0.001)

    async def test_a_connection_that_lasts_is_an_arrival(self):
        await self.request()
        self.assertEqual(await self.counts(), (0, 1))
        self.pass_time_limit()
        self.assertEqual(await self.ready_at_last(), 0)

    async def test_a_client_may_read_until_the_server_closes(self):
        await self.queue.enqueue("a")
        peer = await self.served.connect()
        peer.writer.write(b"POST /queues/jobs/take HTTP/1.0\r\n\r\n")
        self.assertTrue((await peer.rest()).endswith(b"\r\n\r\na"))
        peer.writer.close()
        self.assertEqual(await self.ready_at_last(), 0)


if __name__ == "__main__":
    unittest.main()
