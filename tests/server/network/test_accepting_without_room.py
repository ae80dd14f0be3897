"""A node that can open no more descriptors: it waits for room, says so once, and goes on."""

import errno
import os
import socket
import unittest

from raftnet.wire.address import parse_address
from tests.server.network.test_accepting import LIMIT_S, AcceptingCase


class FailingListener:
    """The real one, which fails with the `errors` first, or with `always`."""

    def __init__(self, listener):
        self._listener = listener
        self.fileno, self.close = listener.fileno, listener.close
        self.errors = []
        self.always = 0
        self.asked = 0

    def accept(self):
        self.asked += 1
        error = self.always or self.errors and self.errors.pop(0)
        if error:
            raise OSError(error, os.strerror(error))
        return self._listener.accept()


class WithoutRoomTest(AcceptingCase):
    """Somebody wants in."""

    def setUp(self):
        super().setUp()
        self.lines = []
        self.server.actions.say = lambda kind, text, *values, level=0: self.lines.append(
            text % values
        )
        self.listener = FailingListener(self.accepting._listeners[0])
        self.accepting._listeners[0] = self.listener
        sock = socket.create_connection(parse_address(self.address), LIMIT_S)
        self.addCleanup(sock.close)

    def turns(self, count: int = 20) -> None:
        for _ in range(count):
            self.server._loop.wait(0.001)

    def test_each_way_to_have_none(self):
        for error in (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM):
            with self.subTest(errno.errorcode[error]):
                self.listener.always, self.listener.asked = error, 0
                self.turns()
                self.assertEqual(self.listener.asked, 1)
                (deadline_ms,) = self.accepting.deadlines_ms()
                self.assertLessEqual(deadline_ms - self.server.now_ms(), 1_000)
                self.accepting.tick(deadline_ms - 1)
                self.turns()
                self.assertEqual(self.listener.asked, 1)
                self.accepting.tick(deadline_ms)
        self.assertEqual(len(self.lines), 1, self.lines)
        self.listener.always = 0
        self.turns()
        self.assertEqual(len(self.accepting._open), 1)
        self.assertEqual(self.accepting.deadlines_ms(), [])

    def test_one_that_is_gone_already_holds_up_nobody(self):
        self.listener.errors = [errno.ECONNABORTED]
        self.turns(1)
        self.assertEqual(len(self.accepting._open), 1)

    def test_the_node_may_stop_meanwhile(self):
        self.listener.always = errno.EMFILE
        self.turns()
        self.accepting.close()
        self.assertEqual(self.listener.fileno(), -1)
        self.accepting._listeners[0] = socket.socket()  # for the end of the test


if __name__ == "__main__":
    unittest.main()
