"""A client that resumes a request shares that request's session with its first owner. It must send
nothing else in that session."""

import sys
import unittest

from raftnet.client import Client
from raftnet.errors import StateRefusedError
from raftnet.wire import requests
from tests.cli import test_commandline
from tests.client import asyncface
from tests.client.asyncface import OnAsyncClient

tearDownModule = asyncface.end_loop


class ResumedSessionTest(unittest.TestCase):
    setUp = test_commandline.CommandLineTest.setUp
    run_words = test_commandline.CommandLineTest.run_words

    def client(self, resume=None):
        return self.enterContext(Client([self.leader.address], 30, resume=resume))

    def token_of(self, call):
        """Return a client that has made the call, and the call's resume token."""
        first = self.client()
        call(first)
        session, sequence, *_ = requests.decode_request_head(self.cluster.bodies[-1])
        return first, f"{session.hex()}:{sequence}"

    def assert_both_are_stored(self, first, second, earlier):
        for number in (1, 2):
            first.queue().enqueue(f"first {number}")
            second.queue().enqueue(f"second {number}")
        later = [b"first 1", b"second 1", b"first 2", b"second 2"]
        self.assertEqual(self.cluster.messages(), earlier + later)

    def test_both_clients_continue_after_the_resumed_call(self):
        first, token = self.token_of(lambda client: client.queue().enqueue("pay"))
        second = self.client(token)
        self.assertEqual(second.queue().enqueue("pay"), 1)
        self.assert_both_are_stored(first, second, [b"pay"])

    def test_both_clients_continue_after_a_resumed_wait(self):
        self.client().queue().enqueue("pay")
        first, token = self.token_of(lambda client: client.queue().lease(60, wait_s=5))
        second = self.client(token)
        self.assertEqual(len(second.queue().lease(60, wait_s=5)), 1)
        self.assert_both_are_stored(first, second, [])

    def test_both_clients_continue_after_a_resumed_refusal(self):
        def overfill(client):
            with self.assertRaises(StateRefusedError):
                client.queue("small").enqueue_batch(["a", "b"])

        self.client().queue("small").configure(max_messages=1)
        first, token = self.token_of(overfill)
        second = self.client(token)
        overfill(second)
        self.assert_both_are_stored(first, second, [])

    def test_closing_the_second_client_leaves_the_session_open(self):
        first, token = self.token_of(lambda client: client.queue().enqueue("pay"))
        with self.client(token) as second:
            second.queue().enqueue("pay")
        first.queue().enqueue("next")
        self.assertEqual(self.cluster.messages(), [b"pay", b"next"])

    def test_a_resumed_command_leaves_the_session_open(self):
        first, token = self.token_of(lambda client: client.queue().enqueue("pay"))
        self.assertEqual(self.run_words("enqueue", "pay", "--resume", token)[:2], (0, "1\n"))
        first.queue().enqueue("next")
        self.assertEqual(self.cluster.messages(), [b"pay", b"next"])


class AsyncResumedSessionTest(OnAsyncClient, ResumedSessionTest):
    module = sys.modules[__name__]
