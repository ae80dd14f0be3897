"""listen: one socket for each address that a name has here."""

import contextlib
import errno
import socket
import unittest
from unittest import mock

from raftnet.errors import RaftnetError
from raftnet.server.network.sockets import listen
from tests.support.systems import needs_second_loopback
from tools.processes import free_ports

LIMIT_S = 20.0


class ListenTest(unittest.TestCase):
    """A name means what the test says."""

    def setUp(self):
        (self.port,) = free_ports(1)

    def listen(self, *hosts: str) -> list[socket.socket]:
        """At a name with these addresses."""
        real = socket.getaddrinfo

        def look_up(host, *arguments, **options):
            return [place for each in hosts for place in real(each, *arguments, **options)]

        with mock.patch("socket.getaddrinfo", look_up):
            listeners = listen(f"name:{self.port}", 5)
        for listener in listeners:
            self.addCleanup(listener.close)
        return listeners

    def places(self, listeners: list[socket.socket]) -> list[str]:
        return [listener.getsockname()[0] for listener in listeners]

    @needs_second_loopback
    def test_all_of_them(self):
        self.assertEqual(
            self.places(self.listen("127.0.0.1", "127.0.0.2", "127.0.0.1")),
            ["127.0.0.1", "127.0.0.2"],
        )
        for host in ("127.0.0.1", "127.0.0.2"):
            socket.create_connection((host, self.port), LIMIT_S).close()

    @unittest.skipUnless(socket.has_ipv6, "this Python has no IPv6")
    def test_both_families(self):
        with contextlib.closing(socket.socket(socket.AF_INET6)) as sock:
            try:
                sock.bind(("::1", 0))
            except OSError as error:
                self.skipTest(f"this machine has no ::1: {error}")
        self.assertEqual(self.places(self.listen("::1", "127.0.0.1")), ["::1", "127.0.0.1"])

    def test_those_of_other_machines_are_left_out(self):
        self.assertEqual(self.places(self.listen("192.0.2.1", "127.0.0.1")), ["127.0.0.1"])
        with self.assertRaisesRegex(
            RaftnetError,
            f"cannot listen on name:{self.port}: Cannot.* use one of this machine's own addresses",
        ):
            self.listen("192.0.2.1")

    @needs_second_loopback
    def test_where_one_is_taken_none_is_kept(self):
        with socket.create_server(("127.0.0.2", self.port)):
            with self.assertRaisesRegex(RaftnetError, "the address is already in use"):
                self.listen("127.0.0.1", "127.0.0.2")
            with contextlib.closing(socket.socket()) as sock:
                self.assertEqual(sock.connect_ex(("127.0.0.1", self.port)), errno.ECONNREFUSED)


if __name__ == "__main__":
    unittest.main()
