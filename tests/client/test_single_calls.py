"""A call on a connection that has served others: whatever happens then, it is done exactly once."""

import signal
import unittest
from unittest import mock

from raftnet.client import Client
from raftnet.client.blocking.connection import Connection
from raftnet.client.blocking.link import Link
from raftnet.client.core import liveness, timeouts
from raftnet.errors import ErrorCode, NoAnswerError, StateRefusedError
from tests.support import fakenode
from tests.support.fakenode import FakeCluster, Refuse, next_link


class SingleCallTest(unittest.TestCase):
    """One fake node, two messages in the queue, and waits that no answer outlasts."""

    def setUp(self):
        self.enterContext(mock.patch.object(timeouts, "QUIET_S_MIN", 10.0))
        self.enterContext(mock.patch.object(liveness, "REFRESH_S_FIRST", 60.0))
        self.enterContext(mock.patch.object(timeouts.Timeouts, "round_trip_s", lambda *_: 0.0))
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        self.client = self.enterContext(Client([self.node.address], 10.0))
        self.queue = self.client.queue()
        self.assertEqual([self.queue.enqueue("a"), self.queue.enqueue("b")], [1, 2])

    def shorten_waits(self):
        for name, seconds in (("QUIET_S_MIN", 0.03), ("ANSWER_S_MIN", 0.1)):
            self.enterContext(mock.patch.object(timeouts, name, seconds))

    def test_trouble_changes_nothing(self):
        self.shorten_waits()
        for version, how in enumerate(
            (
                Refuse(ErrorCode.BUSY),
                fakenode.DROP_BEFORE,
                fakenode.DROP_AFTER,
                fakenode.GARBAGE,
                fakenode.SPLIT,
                fakenode.LATE,
                fakenode.DEAF,
                fakenode.HALF,
            ),
            1,
        ):
            with self.subTest(how):
                found = self.queue.enqueue("x")
                self.node.script.append(how)
                self.assertEqual(self.queue.enqueue("c"), found + 1)
                self.node.script.append(how)
                self.assertEqual(self.client.kv_put("key", "value"), version)
                self.assertEqual(self.queue.enqueue("d"), found + 2)
                self.assertEqual(self.cluster.messages()[-3:], [b"x", b"c", b"d"])

    def test_where_all_goes_well_no_turn_is_needed(self):
        with mock.patch.object(Link, "turn", side_effect=AssertionError):
            self.assertEqual(self.queue.enqueue("c"), 3)
            self.assertEqual(self.queue.dequeue().text, "a")
            with self.assertRaises(StateRefusedError):
                self.client.kv_cas("key", "old", "new")
            self.assertGreater(self.client.kv_put("key", "value"), 0)

    def test_a_silent_node_is_asked_for_a_sign_of_life_as_soon_as_ever(self):
        self.shorten_waits()
        waits, real, used = [], Connection._is_ready, next_link(self.client)
        first = used.connection

        def is_ready(connection: Connection, seconds: float, to_write: bool = False) -> bool:
            if not used.liveness.is_probing and connection is first:
                waits.append(seconds)
            return real(connection, seconds, to_write)

        self.node.script.append(fakenode.DEAF)
        with mock.patch.object(Connection, "_is_ready", is_ready):
            self.assertEqual(self.queue.enqueue("c"), 3)
        self.assertEqual(waits, [timeouts.QUIET_S_MIN], "one wait before the probe")

    def test_an_unknown_outcome_can_be_asked_for(self):
        self.shorten_waits()
        self.client.timeout_s = 0.1
        self.node.script += [fakenode.SILENT_AFTER] * 9
        with self.assertRaises(NoAnswerError) as caught:
            self.queue.enqueue("c")
        self.assertFalse(caught.exception.known)
        self.assertTrue(self.client.resume_token.startswith(caught.exception.resume))
        self.node.script.clear()
        session, sequence, number = self.client.resume_token.split(":")
        resume = bytes.fromhex(session), int(sequence), int(number, 16)
        with Client([self.node.address], 10.0, resume=resume) as client:
            self.assertEqual(client.queue().enqueue("c"), 3)
        self.assertEqual(self.cluster.messages(), [b"a", b"b", b"c"])

    def test_a_signal_handler_ends_it(self):
        class Stopped(Exception):
            """No argument, as such errors often have none."""

        class Late(TimeoutError):
            """One that looks like the network's."""

        for kind in (Stopped, Late):

            def strike(*_, kind: type[Exception] = kind) -> None:
                if not self.node.script:  # the node has the request
                    signal.setitimer(signal.ITIMER_REAL, 0)
                    raise kind

            self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, strike))
            self.queue.enqueue("c")
            self.node.script.append(fakenode.SILENT_AFTER)
            signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
            with self.assertRaises(kind):
                self.queue.enqueue("d")
            self.assertEqual(self.queue.dequeue().text, "a" if kind is Stopped else "b")
