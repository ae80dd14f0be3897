"""A write after a pause takes a new session, and no request runs twice because of that."""

import itertools
import random
import sys
import time
import unittest
from unittest import mock

from raftnet.client import Client, NoAnswerError, RefusedError
from raftnet.client.blocking.sockets import send_promptly
from raftnet.client.calls.operation import Command, read_id
from raftnet.client.core import leadersearch
from raftnet.client.core.replacement import ReplacingSession
from raftnet.client.core.session import ClientSession
from raftnet.errors import ErrorCode
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from tests.client import asyncface
from tests.client.test_session import error, frames_of
from tests.support import fakenode
from tests.support.fakenode import FakeCluster, Refuse
from tests.thorough import runs

tearDownModule = asyncface.end_loop
CLOSE = commands.encode_close()


def answer_promptly(accepted):
    send_promptly(accepted)  # or the second of two replies would wait for a TCP acknowledgement
    return accepted


class PausingTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        self.node.wrap = answer_promptly
        self.sessions = self.cluster.machine.sessions
        self.paused_s = 0.0
        wall_clock = time.time
        self.enterContext(mock.patch.object(time, "time", lambda: wall_clock() + self.paused_s))
        self.client = self.new_client()
        self.queue = self.client.queue()

    def new_client(self, **options):
        return self.enterContext(Client([self.node.address], timeout_s=10, **options))

    def pause(self, seconds):
        """Let this time pass for the client and the cluster."""
        self.paused_s += seconds
        self.cluster._started -= seconds
        self.cluster.internal(commands.encode_time())

    def sent(self):
        """Return a word for each request: its session's number, its sequence, and any CLOSE."""
        numbers, words = {}, []
        for body in self.cluster.bodies:
            session, sequence, *_ = requests.decode_request_head(body)
            word = f"{numbers.setdefault(session, len(numbers) + 1)}.{sequence}"
            if body[requests.REQUEST_HEAD_BYTES :] == CLOSE:
                word += ":close"
            words.append(word)
        return words

    def fill_sessions(self):
        self.sessions._config.sessions_max = len(self.sessions.by_id)
        self.sessions._config.waiters_max = 0

    def resume(self, token):
        session, sequence, number = token.split(":")
        return self.new_client(resume=(bytes.fromhex(session), int(sequence), int(number, 16)))

    def test_a_busy_client_keeps_its_session(self):
        for _ in range(40):
            self.queue.enqueue("x")
            self.pause(15)
        self.assertEqual(self.sent(), [f"1.{sequence}" for sequence in range(1, 41)])

    def test_a_write_after_a_pause_closes_the_old_session_first(self):
        self.queue.enqueue("a")
        self.pause(20)
        self.queue.enqueue("b")
        self.queue.enqueue("c")
        self.assertEqual(self.sent(), ["1.1", "1.2:close", "2.1", "2.2"])

    def test_the_write_does_not_wait_for_the_reply_to_the_close(self):
        self.queue.enqueue("a")
        self.pause(20)
        self.node.script.append(fakenode.SILENT_BEFORE)
        self.assertEqual(self.queue.enqueue("b"), 2)
        self.assertEqual(self.sent(), ["1.1", "1.2:close", "2.1"])

    def test_a_write_every_minute_for_an_hour_leaves_one_open_session(self):
        for write in self.queue.enqueue, lambda text: self.queue.enqueue_many([text]):
            before = len(self.sessions.by_id)
            for _ in range(60):
                write("x")
                self.assertLessEqual(len(self.sessions.by_id), before + 1)
                self.pause(60)
        self.assertEqual(len(self.cluster.messages()), 120)

    def test_reads_replace_nothing_and_do_not_end_a_pause(self):
        self.queue.enqueue("a")
        token = self.client.resume_token
        for _ in range(3):
            self.pause(15)
            self.queue.size()
        self.assertEqual(self.sent(), ["1.1"])
        resumed = self.resume(token)
        self.assertEqual(resumed.queue().enqueue("a"), 1)
        resumed.keep_replies()
        self.queue.enqueue("b")
        self.assertEqual(self.sent()[2:], ["1.2:close", "2.1"])

    def test_the_first_write_does_not_use_an_id_that_was_chosen_earlier(self):
        self.queue.size()
        with mock.patch("os.urandom", lambda count: b"n" * count):
            self.queue.enqueue("a")
        self.assertEqual(list(self.sessions.by_id), [b"n" * 16])

    def test_a_call_after_a_freeze_during_a_request(self):
        execute = self.cluster.execute

        def execute_and_freeze(*request):
            reply = execute(*request)
            self.pause(660)
            return reply

        with mock.patch.object(self.cluster, "execute", execute_and_freeze):
            self.queue.enqueue("a")
        self.assertEqual(self.sessions.by_id, {})
        self.queue.enqueue("b")
        self.assertEqual(self.cluster.messages(), [b"a", b"b"])

    def test_a_retry_stays_in_its_session(self):
        self.queue.enqueue("a")
        self.pause(20)
        self.node.script += [None, fakenode.DROP_AFTER]
        self.assertEqual(self.queue.enqueue("b"), 2)
        self.assertEqual(self.sent(), ["1.1", "1.2:close", "2.1", "1.2:close", "2.1"])

    def test_a_request_with_an_unknown_outcome_keeps_its_session_for_resume(self):
        self.queue.enqueue("a")
        self.pause(20)
        self.client.timeout_s = 0.2
        self.node.script += [None, fakenode.SILENT_AFTER]
        with self.assertRaises(NoAnswerError):
            self.queue.enqueue("b")
        token = self.client.resume_token
        self.client.timeout_s = 10
        for text in "cd":
            self.pause(60)
            self.queue.enqueue(text)
        resumed = self.resume(token)
        resumed.queue().size()
        self.pause(60)
        self.assertEqual(resumed.queue().enqueue("b"), 2)
        self.assertEqual(self.cluster.messages(), [b"a", b"b", b"c", b"d"])

    def enqueue_through_outage(self, outage_s):
        """Send a request as a task does. It is executed, but its reply is lost in an outage."""

        def resumes(error, _shard):
            if not error.problem:  # it is no timeout
                return False
            self.pause(outage_s)
            return True

        self.queue.enqueue("a")
        self.pause(20)
        self.client.timeout_s = 0.3
        self.node.script += [None, fakenode.SILENT_AFTER]
        return self.client._perform(
            Command(commands.encode_enqueue(b"default", [b"b"]), read_id, resumes=resumes)
        )

    def test_a_tasks_request_outlasts_an_outage(self):
        self.assertEqual(self.enqueue_through_outage(500), 2)
        self.assertEqual(self.cluster.messages(), [b"a", b"b"])

    def test_a_tasks_request_does_not_run_again_after_its_session_has_expired(self):
        with self.assertRaisesRegex(NoAnswerError, "outcome is no longer available"):
            self.enqueue_through_outage(700)
        self.assertEqual(self.cluster.messages(), [b"a", b"b"])

    def test_at_the_session_limit(self):
        self.sessions._config.sessions_max = 100
        queue = self.new_client().queue("limited")
        queue.enqueue("a")
        queue.enqueue_many(["b"])
        self.fill_sessions()
        with self.assertRaises(RefusedError) as refused:
            self.new_client().queue().enqueue("of a new client")
        self.assertEqual(refused.exception.code, ErrorCode.SESSION_LIMIT)
        for _ in range(2):
            self.pause(30)
            queue.enqueue("c")
            queue.enqueue_many(["d", "e"])
        self.assertEqual(b"".join(self.cluster.messages(b"limited")), b"abcdecde")

    @mock.patch.object(leadersearch, "DIAL_SPAN_S", 0.0)
    def test_random_pauses_and_lost_replies_with_and_without_room_for_sessions(self):
        chance = random.Random(1)
        faults = [
            None,
            None,
            None,
            fakenode.DROP_BEFORE,
            fakenode.DROP_AFTER,
            Refuse(ErrorCode.BUSY),
        ]
        confirmed, refused = [], []
        for number in range(runs(40, 400)):
            text = b"%d" % number
            self.pause(chance.choice([0, 19, 21, 290, 310, 700]))
            self.node.script.clear()
            self.node.script += chance.choices(faults, k=2)
            self.sessions._config.sessions_max = 100
            if chance.random() < 0.3:
                self.fill_sessions()
            try:
                if chance.random() < 0.7:
                    self.queue.enqueue(text)
                else:
                    self.queue.enqueue_many([text])
                confirmed.append(text)
            except (RefusedError, NoAnswerError) as failure:
                self.assertIn("SESSION_LIMIT", str(failure))
                refused.append(text)
        self.assertEqual(self.cluster.messages(), confirmed)
        self.assertLess(len(refused), len(confirmed) / 2)


class AsyncPausingTest(asyncface.OnAsyncClient, PausingTest):
    module = sys.modules[__name__]


class OutageTest(unittest.TestCase):
    """A task's request is retried for as long as an outage lasts, also as a session's first."""

    def setUp(self):
        self.session = ReplacingSession(b"n" * 16, itertools.count(1), ClientSession(b"o" * 16, 5))
        self.session.submit(commands.encode_enqueue(b"q", [b"a"]))
        _, self.request = frames_of(self.session.output(0.0))

    def ask_for_old_session(self):
        (close,) = frames_of(self.session.output(1000.0))
        self.assertEqual(close[1], (b"o" * 16, 5, 4, 1))
        self.assertEqual(self.session.output(1000.0), b"")
        return close[0]

    def test_it_is_sent_again_if_the_cluster_remembers_the_old_session(self):
        self.session.restart_window()
        for code in ErrorCode.BUSY, ErrorCode.ALREADY_ACKNOWLEDGED:
            refusal = self.session.receive(Kind.ERROR, self.ask_for_old_session(), error(code))
            self.assertEqual(refusal.code, ErrorCode.BUSY)
        (again,) = frames_of(self.session.output(1000.0))
        self.assertEqual(again[1:], self.request[1:])

    def test_it_is_not_sent_again_if_its_session_may_have_expired(self):
        self.session.restart_window()
        refusal = self.session.receive(
            Kind.ERROR, self.ask_for_old_session(), error(ErrorCode.SESSION_EXPIRED)
        )
        self.assertEqual(refusal.code, ErrorCode.SESSION_EXPIRED)
        self.assertFalse(self.session.known)

    def test_a_lease_that_waits_does_not_depend_on_the_old_session(self):
        self.session.heard(900.0)
        self.session.restart_window()
        close, again = frames_of(self.session.output(1000.0))
        self.assertEqual(again[1:], self.request[1:])
        self.assertIsNone(
            self.session.receive(Kind.ERROR, close[0], error(ErrorCode.SESSION_EXPIRED))
        )


if __name__ == "__main__":
    unittest.main()
