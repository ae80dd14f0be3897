"""The setting that pauses a queue."""

from raftnet.wire import commands, jobs, receives
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import (
    Setting,
    encode_ack,
    encode_configure,
    encode_lease,
)
from raftnet.wire.queueresults import Bound
from tests.machine.jobcase import JobCase
from tests.machine.snapshot.test_state import copy_of

PAUSE, UNPAUSE = (encode_configure(b"q", {Setting.PAUSED: value}) for value in (1, 0))


class PauseTest(JobCase):
    def setUp(self):
        super().setUp()
        self.put(b"a", b"b", b"c")

    def test_no_command_takes_a_message(self):
        self.one(PAUSE)
        for command in (
            commands.encode_dequeue(b"q", 1),
            commands.encode_dequeue(b"q", 9),
            encode_lease(b"q", 100),
            encode_lease(b"q", 100, 9),
            receives.encode_receive(b"q", 1, 0, 100, b"", receives.LATE),
        ):
            self.assertEqual(self.one(command)[0], Status.EMPTY)
            self.one(commands.encode_execute([command]))
        self.assertEqual((self.ready(), self.details().bound), ("a b c", Bound.PAUSED))
        self.one(UNPAUSE)
        self.assertEqual((self.details().bound, self.take()), (Bound.NONE, "a b c"))

    def test_waiters_keep_waiting_and_need_no_timer(self):
        self.take()
        self.wait(1)
        self.one(PAUSE)
        self.assertEqual(self.served(commands.encode_enqueue(b"q", [b"d", b"e"])), [])
        self.wait(2)
        self.wait(3)
        self.assertEqual(self.machine.next_deadline_ms(), 3_600_000)
        self.machine = copy_of(self.machine)
        self.assertEqual(self.served(at=1_000), [])
        self.assertEqual(self.served(UNPAUSE), [1, 2])

    def test_leases_delays_and_times_to_live_continue(self):
        done, _ = self.lease(2, lease_ms=100)
        self.one(PAUSE)
        self.one(jobs.encode_send(jobs.Send(b"q", [b"expires"], ttl_ms=50)))
        self.one(jobs.encode_send(jobs.Send(b"q", [b"delayed"], delay_ms=150)))
        self.assertEqual(self.one(encode_ack([done[:2]]))[0], Status.OK)
        self.served(at=200)
        self.assertEqual((self.ready(), self.take()), ("b c delayed", ""))

    def test_a_rate_still_applies_after_the_pause(self):
        self.configure(rate_per_day=86_400, paused=1)
        self.wait(1)
        self.wait(2)
        self.assertEqual((self.served(at=5_000), self.served(UNPAUSE)), ([], [1]))
        self.assertEqual(self.served(at=5_900), [2])

    def test_a_failed_transaction_undoes_it(self):
        self.assert_undone(PAUSE)
        self.one(PAUSE)
        self.assert_undone(UNPAUSE, commands.encode_dequeue(b"q", 1))

    def test_an_older_state_does_not_know_the_setting(self):
        self.machine.state_version = 4
        self.assertEqual(self.one(PAUSE)[0], Status.MALFORMED)
        self.assertNotIn(Setting.PAUSED, self.details().settings)
        self.assertEqual(self.take(), "a b c")
