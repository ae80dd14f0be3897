"""Large stored replies and crowds of sessions lock nobody else out."""

from raftnet.errors import ErrorCode
from raftnet.wire import (
    commands,
    messagecommands,
    queuecommands,
    schedules,
    tokens,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.throttle import Allowance, encode_throttle
from tests.machine.jobcase import JobCase

LARGE = bytes(10_000)
REFUSED = (Status.LIMIT, b"kept_reply_bytes_max")
REMOVALS = (
    queuecommands.encode_purge(b"x", 1),
    queuecommands.encode_purge_with(b"x", 1, True),
    queuecommands.encode_delete_queue(b"x"),
    topics.encode_subscribe(b"x", b"t", False),
    messagecommands.encode_cancel_messages(b"x", [1]),
    schedules.encode_schedule(schedules.Schedule(b"x", b"s")),
)


class CrowdCase(JobCase):
    sessions = 0

    def new_client(self, *pieces):
        self.sessions += 1
        return self.ask(b"%016d" % self.sessions, 1, *pieces)


class StoredRepliesTest(CrowdCase):
    def setUp(self):
        self.start(result_bytes_max=41_000, kept_reply_bytes_max=300_000)
        self.enqueue(b"q", *[LARGE] * 100)

    def hoard(self):
        """Return how many messages each consumer gets, until the first is refused."""
        counts = []
        while (result := self.new_client(commands.encode_dequeue(b"q", 4)).results[0]) != REFUSED:
            counts.append(len(self.texts(result[1])))
        return counts

    def test_large_dequeues_get_smaller_and_are_then_refused(self):
        self.assertEqual(self.hoard(), [4, 4, 4, 4, 3, 2, 2, 1, 1, 1])
        for piece in (
            commands.encode_dequeue(b"q", 1),
            commands.encode_dequeue(b"q", 1, 9_000),
            commands.encode_execute([commands.encode_dequeue(b"q", 1)]),
        ):
            for _ in range(2):  # a repeated command takes a shorter path
                self.assertEqual(self.new_client(piece).results, [REFUSED])
        self.assertEqual(self.described().ready, 74)

    def test_new_clients_write_dequeue_small_messages_lease_and_read(self):
        self.hoard()
        self.assertIsNone(self.new_client(commands.encode_enqueue(b"bills", [b"17"])).refusal)
        for piece in (
            queuecommands.encode_enqueue_with(b"bills", [b"18"] * 4_000, 1),
            commands.encode_dequeue(b"bills", 1),
            queuecommands.encode_lease(b"q", 9),
            queuecommands.encode_lease(b"q", 9, 4, 9_000),
        ):
            self.assertEqual(self.new_client(piece).results[0][0], Status.OK)
        self.assertEqual(len(self.texts(self.machine.read(commands.encode_peek(b"q", 9))[1])), 4)

    def test_a_waiting_dequeue_is_refused_and_loses_nothing(self):
        self.hoard()
        self.assertIsNone(self.new_client(commands.encode_dequeue(b"new", 1, 9_000)))
        self.assertEqual(self.served(commands.encode_enqueue(b"new", [LARGE])), [self.sessions])
        self.assertEqual(self.contents(b"new"), [LARGE])

    def test_the_throttle_lowers_the_limit(self):
        self.internal(encode_throttle(Allowance(0, 1, 1, 100_000)))
        self.assertEqual(self.hoard(), [2, 1, 1, 1, 1])


class SessionLimitTest(CrowdCase):
    def setUp(self):
        self.start(sessions_max=len(REMOVALS), waiters_max=1)
        while self.new_client(commands.encode_size(b"q")).refusal is None:
            pass

    def test_removals_have_sessions_of_their_own_and_a_token_can_always_be_revoked(self):
        for piece in REMOVALS:
            self.assertIsNone(self.new_client(piece).refusal)
        self.assert_refused(self.new_client(REMOVALS[0]), ErrorCode.SESSION_LIMIT)
        for _ in range(20):
            self.assertIsNone(self.new_client(tokens.encode_token_delete("shop")).refusal)

    def test_an_older_state_version_refuses_them_all(self):
        self.machine.state_version = 4
        for piece in (*REMOVALS, tokens.encode_token_delete("shop")):
            self.assert_refused(self.new_client(piece), ErrorCode.SESSION_LIMIT)
