"""A state of version 2 becomes one of version 3 while clients are at work. Nothing that was
promised to a retry changes, and those who were locked out are served.
"""

import unittest

from raftnet.errors import ErrorCode
from raftnet.machine.snapshot.sections import SectionNumber
from raftnet.machine.snapshot.state import encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.raft.membership import Member, Membership, encode_membership
from raftnet.wire import commands, requests
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import encode_ack, encode_lease
from tests.machine.driver import A, B, C, MachineCase, state_of
from tests.machine.snapshot.test_state import copy_of

LIMITS = {"sessions_max": 500, "waiters_max": 100, "kept_reply_bytes_max": 1_000_000}
PUT = commands.encode_enqueue(b"q", [b"m"])
LARGE = b"x" * 300_000


class MigrationTest(MachineCase):
    def setUp(self):
        """As full as it may be, out of a snapshot of version 2."""
        self.start(**LIMITS)
        self.machine.state_version = 2
        self.sent: dict[bytes, bytes] = {}  # request -> its reply
        self.enqueue(b"large", *[LARGE] * 4)
        self.send(A, 1, encode_lease(b"large", 50_000, 2), at=1_000)
        self.send(B, 1, encode_lease(b"large", 90_000))
        self.assertIsNone(self.ask(C, 1, encode_lease(b"w", 90_000, 1, 50_000)))
        for number in range(250):
            self.send(b"%016d" % number, 1, PUT)
            self.send(b"closed %09d" % number, 1, PUT)
            if number < 247:
                self.ask(b"closed %09d" % number, 2, commands.encode_close(), acknowledged=1)
                del self.sent[requests.encode_request(b"closed %09d" % number, 1, 0, [PUT])]
        self.assertEqual(len(self.machine.sessions.by_id), 500)
        self.machine = copy_of(self.machine)

    def send(self, session: bytes, first: int, *pieces: bytes, at: int | None = None) -> bytes:
        body = requests.encode_request(session, first, first - 1, list(pieces))
        (reply,) = self.apply(body, at=at).replies
        if requests.decode_reply(reply).refusal is None:
            self.sent[body] = reply
        return reply

    def check_retries(self) -> None:
        """Each gets the same, from the log and from a leader; closed sessions are known."""
        for body, reply in self.sent.items():
            session, first, _, _ = requests.decode_request_head(body)
            self.assertEqual(self.machine.kept_reply(session, first), reply)
        replies = self.apply(*self.sent).replies
        self.assertEqual(replies, list(self.sent.values()))
        for number in range(247):
            self.assertEqual(self.machine.last_sequence(b"closed %09d" % number), 2)
        self.assert_refused(self.ask(b"closed %09d" % 5, 1, PUT), ErrorCode.ALREADY_ACKNOWLEDGED)

    def begin_version_3(self) -> None:
        membership = Membership(b"c" * 16, (Member(1, "a:1", True),)).with_state_version(3)
        self.machine.apply(
            encode_entry(
                self.machine.applied_index + 1,
                1,
                EntryKind.MEMBERSHIP,
                encode_membership(membership),
            )
        )

    def test_it_goes_on(self):
        new = requests.encode_request(b"new client ....!", 1, 0, [PUT])
        self.check_retries()
        (reply,) = self.apply(new).replies
        self.assertEqual(
            requests.decode_reply(reply).refusal, (ErrorCode.SESSION_LIMIT, "no room for a session")
        )
        self.begin_version_3()
        self.check_retries()
        (reply,) = self.apply(new).replies
        self.assertIsNone(requests.decode_reply(reply).refusal)

        # what is leased and closed from now on
        self.send(b"another worker .", 1, encode_lease(b"large", 90_000))
        self.enqueue(b"w", b"for who has waited")
        waited = self.machine.kept_reply(C, 1)
        self.assertLess(self.machine.sessions.kept_bytes, 1_000_000)
        self.ask(b"%016d" % 0, 2, commands.encode_close())
        del self.sent[requests.encode_request(b"%016d" % 0, 1, 0, [PUT])]
        self.assertEqual(len(self.machine.sessions.closed), 1)

        pieces = list(encode_state(self.machine))
        self.assertIn(SectionNumber.CLOSED_SESSIONS, [piece[0] for piece in pieces])
        before, self.machine = self.machine, copy_of(self.machine)
        self.assertEqual(state_of(self.machine), state_of(before))
        self.assertEqual(list(encode_state(self.machine)), pieces)
        self.check_retries()
        self.assertEqual(self.machine.kept_reply(C, 1), waited)

        # The old reply has its messages still, the new one only while they are leased.
        self.do(encode_ack([(1, 1), (3, 3), (4, 4)]))
        last = self.sent.popitem()
        self.check_retries()
        (again,) = self.apply(last[0]).replies
        self.assertEqual(requests.decode_reply(again).results, [(Status.CANCELLED, b"")])
        self.apply(at=601_000)
        while self.machine.sessions.by_id:
            self.apply(at=self.machine.time_ms + 200_000)
        self.assertEqual(
            (self.machine.sessions.kept_bytes, len(self.machine.sessions.closed)), (0, 0)
        )


if __name__ == "__main__":
    unittest.main()
