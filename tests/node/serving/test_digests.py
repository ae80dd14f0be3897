"""The leader refuses a retry whose digest differs from that of the session's first request."""

from raftnet.errors import ErrorCode
from raftnet.wire import commands, digests
from raftnet.wire.operations import STATE_VERSION
from tests.node.serving.test_gateway import OTHER, GatewayCase

FIRST, DIFFERENT = digests.digest_from(b"the first"), digests.digest_from(b"another one")


class DigestTest(GatewayCase):
    def setUp(self):
        super().setUp()
        self.machine.state_version = STATE_VERSION

    def check_refused(self):
        self.send(acknowledged=DIFFERENT, client="b", request_id=9)
        self.assert_refused(ErrorCode.DIFFERENT_REQUEST, "b", 9)

    def test_at_every_stage_of_the_first_request(self):
        self.send(acknowledged=FIRST)
        self.check_refused()
        entry = self.propose()
        self.check_refused()
        self.apply(entry)
        reply = self.assert_replied("a")
        self.check_refused()
        for acknowledged in (FIRST, FIRST | digests.LATE, 0):
            self.send(acknowledged=acknowledged)
            self.assertEqual(self.assert_replied(), reply)
        self.assertEqual(self.machine.executor.next_message_id, 2)

    def test_a_waiting_request_keeps_its_client(self):
        self.send(acknowledged=FIRST, command=commands.encode_dequeue(b"q", 1, 9_000))
        self.commit()
        self.check_refused()
        self.send(session=OTHER, client="b")
        self.commit()
        self.assertCountEqual([client for client, *_ in self.answers()], ["a", "b"])

    def test_a_late_request_opens_no_session(self):
        self.send(acknowledged=FIRST | digests.LATE, confirmed=True)
        self.assert_refused(ErrorCode.SESSION_EXPIRED)

    def test_version_6_executes_no_request_with_a_digest(self):
        self.machine.state_version = 6
        self.send(acknowledged=FIRST, confirmed=True)
        self.assert_refused(ErrorCode.SESSION_EXPIRED)
