"""The client under libraries that replace sockets with Python code, and the errors of other
systems. tests/environments/platforms/long_greenthreads.py runs the real gevent and eventlet."""

import errno
import functools
import select
import signal
import socket
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Client, NoAnswerError
from tests.client import asyncface
from tests.support import fakenode
from tests.support.fakenode import FakeCluster

tearDownModule = asyncface.end_loop
DEAD = "127.0.0.1:1"


class WrappedCase(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()

    def enqueue(self, servers):
        with Client(servers, timeout_s=10) as client:
            client.queue().enqueue("a")


class FailOverTest(WrappedCase):
    def test_the_next_node_is_tried_after_an_error_of_a_wrapped_socket(self):
        errors = [
            ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused"),
            OSError(errno.EHOSTUNREACH, "No route to host"),
            TimeoutError("timed out"),
            TimeoutError(errno.ETIMEDOUT, "Connection timed out"),
            OSError("the proxy cannot connect"),
        ]

        class Wrapped(socket.socket):
            def connect(self, address):
                if address[1] == 1:
                    raise error
                super().connect(address)

        for error in errors:
            with self.subTest(error), mock.patch.object(socket, "socket", Wrapped):
                self.enqueue([DEAD, self.node.address])
        self.assertEqual(self.cluster.messages(), [b"a"] * len(errors))

    def test_the_next_node_is_tried_after_an_error_of_a_wrapped_look_up(self):
        def look_up(host, *rest, real=socket.getaddrinfo, **options):
            if host == "gone.invalid":
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return real(host, *rest, **options)

        with mock.patch.object(socket, "getaddrinfo", look_up):
            self.enqueue(["gone.invalid:5001", self.node.address])
        self.assertEqual(self.cluster.messages(), [b"a"])

    def test_a_request_is_sent_again_after_a_wrapped_socket_was_reset(self):
        resets = [ConnectionResetError(errno.ECONNRESET, "Connection reset by peer")]

        class Wrapped(socket.socket):
            def recv_into(_, *rest):
                if resets and self.cluster.messages():
                    raise resets.pop()
                return super().recv_into(*rest)

        self.node.script.append(fakenode.DROP_AFTER)
        with mock.patch.object(socket, "socket", Wrapped):
            self.enqueue([self.node.address])
        self.assertEqual((resets, self.cluster.messages()), ([], [b"a"]))

    @unittest.skipUnless(hasattr(select, "poll"), "this system has no poll")
    def test_poll_may_be_removed_after_the_import(self):
        self.addCleanup(setattr, select, "poll", select.poll)
        del select.poll
        self.enqueue([self.node.address])
        self.assertEqual(self.cluster.messages(), [b"a"])


@unittest.skipUnless(hasattr(signal, "SIGUSR1"), "this system has no SIGUSR1")
class SignalHandlerTest(WrappedCase):
    def test_its_exception_passes_through_even_if_it_looks_like_the_networks(self):
        def strike(*_):
            raise error

        class Striker:
            def __call__(self, *_):
                raise error

        class Interrupted(socket.socket):
            def connect(self, address):
                signal.raise_signal(signal.SIGUSR1)

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.getsignal(signal.SIGUSR1))
        for handler in (strike, functools.partial(strike, 1), Striker(), Striker().__call__):
            for error in (
                TimeoutError("timed out"),
                TimeoutError(errno.ETIMEDOUT, "too long"),
                BrokenPipeError(errno.EPIPE, "Broken pipe"),
            ):
                signal.signal(signal.SIGUSR1, handler)
                with (
                    self.subTest(handler=handler, error=error),
                    mock.patch.object(socket, "socket", Interrupted),
                    self.assertRaises(OSError) as caught,
                ):
                    self.enqueue([self.node.address])
                self.assertIs(caught.exception, error)


class ErrorWordsTest(WrappedCase):
    def test_the_codes_of_macos_and_windows_are_put_into_words(self):
        errors = (
            socket.gaierror(8, "nodename nor servname provided, or not known"),
            socket.gaierror(11001, "getaddrinfo failed"),
            socket.gaierror(-2, "Name or service not known"),
            ConnectionRefusedError(10061, "the target machine refused it"),
        )
        for error in errors:
            for client in (Client(DEAD), asyncface.Faced(AsyncClient(DEAD))):
                with (
                    self.subTest(error=error, client=type(client)),
                    client,
                    mock.patch.object(socket, "getaddrinfo", side_effect=error),
                ):
                    with self.assertRaises(NoAnswerError) as caught:
                        client.status(DEAD)
                    self.assertEqual(str(caught.exception), f"{DEAD}: {error.strerror.lower()}")


if __name__ == "__main__":
    unittest.main()
