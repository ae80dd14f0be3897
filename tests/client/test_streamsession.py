"""A stream's session starts again if the cluster has forgotten it, but never repeats a command."""

import itertools
import unittest

from raftnet.client.core.slotsessions import StreamSession
from raftnet.errors import ErrorCode
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.slots import slot_of_session
from tests.client.test_session import error, frames_of

A, B, C, D = (commands.encode_enqueue(b"q", [body]) for body in (b"a", b"b", b"c", b"d"))


class ForgottenSessionTest(unittest.TestCase):
    def setUp(self):
        self.session = StreamSession(7, itertools.count(1))
        self.session.receive(Kind.REPLY, self.send(A)[0], requests.encode_reply_enqueued(1, 1, 50))

    def send(self, *some):
        self.session.submit_many(list(some))
        (frame,) = frames_of(self.session.output(0.0))
        return frame

    def expire(self, frame):
        refusal = self.session.receive(Kind.ERROR, frame[0], error(ErrorCode.SESSION_EXPIRED))
        return refusal and refusal.code

    def test_commands_that_were_not_executed_are_sent_again_in_order(self):
        old, first, second = self.session.session, self.send(B), self.send(C)
        self.session.submit(D)
        self.assertEqual([self.expire(first), self.expire(second)], [ErrorCode.BUSY, None])
        _, (new, *numbers), body = self.send()
        self.assertNotEqual(new, old)
        self.assertEqual((slot_of_session(new), numbers), (7, [1, 0, 3]))
        self.assertEqual(body[requests.REQUEST_HEAD_BYTES :], B + C + D)
        self.assertEqual([each.first_message_id for each in self.session.take_answers()], [50])

    def test_a_command_with_an_unknown_outcome_is_not(self):
        self.send(B)
        self.session.connection_lost()
        self.assertEqual(self.expire(self.send()), ErrorCode.SESSION_EXPIRED)
        self.assertFalse(self.session.known)

    def test_a_new_session_that_is_refused_does_not_start_again(self):
        self.expire(self.send(B))
        self.assertEqual(self.expire(self.send()), ErrorCode.SESSION_EXPIRED)


if __name__ == "__main__":
    unittest.main()
