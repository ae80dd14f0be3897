"""Requests that come back when their session may have ended: nothing happens a second time."""

import time
import unittest
from unittest import mock

from raftnet.cli.arguments import resumed
from raftnet.client import Client, NoAnswerError
from raftnet.client.core import clocks
from tests.client.test_client import unused_address
from tests.support import fakenode
from tests.support.fakenode import FakeCluster


class LateTest(unittest.TestCase):
    """A message whose id never came back, and its token."""

    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()

    def enqueue(self, resume=None, minutes: float = 0.0) -> int:
        """So much later."""
        later = time.time() + 60 * minutes
        with (
            mock.patch("raftnet.client.core.resume.time.time", lambda: later),
            Client([self.node.address], 0.3, resume=resume) as client,
        ):
            try:
                return client.queue().enqueue("x")
            finally:
                self.token = client.resume_token

    def lose(self, how: int) -> tuple:
        """The token of one whose answer is lost."""
        self.node.script.append(how)
        with self.assertRaises(NoAnswerError):
            self.enqueue()
        return resumed(self.token)

    def test_the_kept_reply_is_given_while_the_session_lives(self):
        self.assertEqual(self.enqueue(self.lose(fakenode.SILENT_AFTER), minutes=9), 1)
        self.assertEqual(self.cluster.messages(), [b"x"])

    def test_nothing_is_executed_when_it_has_ended(self):
        token = self.lose(fakenode.SILENT_BEFORE)
        with self.assertRaises(NoAnswerError) as caught:
            self.enqueue(token, minutes=9)
        self.assertEqual((caught.exception.known, caught.exception.resume), (False, None))
        self.assertEqual(self.cluster.messages(), [])

    def test_soon_it_is_executed_if_it_never_was(self):
        self.assertEqual(self.enqueue(self.lose(fakenode.SILENT_BEFORE), minutes=3), 1)

    def test_a_token_without_a_time(self):
        session, sequence, number = self.lose(fakenode.SILENT_BEFORE)
        self.assertEqual(self.enqueue((session, sequence, number & 0xFFFFFFFF), minutes=9), 1)

    def test_the_time_of_the_first_sending_stays(self):
        token = self.lose(fakenode.SILENT_AFTER)
        self.node.script.append(fakenode.SILENT_AFTER)
        with self.assertRaises(NoAnswerError):
            self.enqueue(token, minutes=4)
        self.assertEqual(resumed(self.token), token)

    def test_a_machine_that_slept_sends_nothing_again(self):
        """Its monotonic clock stood still meanwhile."""
        self.node.script.append(fakenode.DROP_BEFORE)
        client = Client([self.node.address, unused_address()], 5.0)
        self.addCleanup(client.close)
        real, slept = time.time, [0.0]
        lost = fakenode._Connection._handle

        def sleep(node, kind, *rest) -> bool:
            goes_on = lost(node, kind, *rest)
            if not goes_on:
                slept[0] = 1200.0
            return goes_on

        with (
            mock.patch.object(fakenode._Connection, "_handle", sleep),
            mock.patch.object(clocks.time, "time", lambda: real() + slept[0]),
            self.assertRaises(NoAnswerError) as caught,
        ):
            client.queue().enqueue("x")
        self.assertFalse(caught.exception.known)
        self.assertEqual(self.cluster.messages(), [])


if __name__ == "__main__":
    unittest.main()
