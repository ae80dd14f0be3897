"""Waiting for a lock with tokens, at a secured node."""

from tests.cluster.locks.scene import (
    BLOCKING,
    COMMAND,
    KINDS,
    LIBRARIES,
    WAIT_S,
    LockCase,
    endless_turns,
)
from tests.support import forks
from tests.support.secretfiles import secret_file
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts


class Tokens(LockCase):
    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.cluster = cls.enterClassContext(LocalCluster(1, secret=secret_file())).start(WAIT_S)

    def setUp(self):
        super().setUp()
        self.servers = self.token("own", prefix=self.key)

    def token(self, name, **rights):
        """Return the URL of a token that lasts for this test."""
        self.addCleanup(self.client.revoke_token, name)
        return self.client.create_token(name, **rights)

    def assert_refused(self, waiter, pattern):
        self.assertRegex(waiter.says(), pattern)
        if waiter.kind == COMMAND:
            self.assertEqual(waiter.says(), "exit 1")

    def test_a_key_that_equals_the_prefix(self):
        self.assert_served_in_order(self.hold(), self.line_up(*KINDS))

    def test_the_longest_key(self):
        self.key = self.key.ljust(255, "k")
        self.assert_served_in_order(self.hold(), self.line_up(*LIBRARIES))

    def test_a_token_that_cannot_take_the_lock_gets_no_place(self):
        holder = self.hold()
        reader = self.token("reader", role="read")
        stranger = self.token("stranger", prefix=f"{self.key}.")
        for kind in KINDS:
            self.assert_refused(self.start(kind, servers=reader), "FORBIDDEN")
            self.assert_refused(self.start(kind, servers=stranger), "FORBIDDEN")
        self.assertEqual(self.line_length(), 0)
        self.assert_served_in_order(holder, self.line_up(BLOCKING))

    def test_waiters_whose_token_is_revoked_leave_the_line(self):
        holder = self.hold()
        revoked = self.line_up(*KINDS, servers=self.token("brief"))
        others = self.line_up(BLOCKING)
        revoked[0].freeze()
        self.client.revoke_token("brief")
        self.wait_for_line(1)
        revoked[0].resume()
        for waiter in revoked:
            self.assert_refused(waiter, "revoked")
        self.assert_served_in_order(holder, others)
