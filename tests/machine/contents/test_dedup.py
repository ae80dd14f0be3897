"""A shorter deduplication window applies to the ids that are already stored."""

from raftnet.wire import queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import Setting
from tests.machine.jobcase import JobCase
from tests.machine.snapshot.test_state import copy_of


class ShorterWindowTest(JobCase):
    def is_known(self, dedup_id, at):
        self.clock(at)
        return self.machine.executor.queues.by_name[b"q"].dedup.find(dedup_id, at) is not None

    def remember(self, *dedup_ids, queue=b"q"):
        return self.put(*dedup_ids, queue=queue, dedup_ids=list(dedup_ids))

    def test_each_id_expires_at_the_earlier_of_its_times(self):
        self.configure(dedup_window_ms=1_000)
        self.remember(b"early")
        self.clock(900)
        self.remember(b"late")
        self.configure(dedup_window_ms=300)
        self.configure(dedup_window_ms=5_000)  # a longer window brings nothing back
        self.remember(b"new")
        self.machine = copy_of(self.machine)
        self.assertEqual(
            [
                self.is_known(*asked)
                for asked in (
                    (b"early", 999),
                    (b"early", 1_000),
                    (b"late", 1_199),
                    (b"late", 1_200),
                    (b"new", 5_899),
                )
            ],
            [True, False, True, False, True],
        )
        self.assertEqual(self.details().dedup_ids, 1)

    def test_it_frees_the_shared_limit_in_bounded_steps(self):
        self.start(dedup_ids_max=6, expiries_per_entry_max=2)
        self.remember(*[b"%d" % number for number in range(6)])
        other = queuecommands.encode_enqueue_with(b"other", [b"m"], dedup_ids=[b"id"])
        self.assertEqual(self.one(other), (Status.LIMIT, b"dedup_ids_max"))
        self.configure(dedup_window_ms=10)
        self.assertEqual(self.machine.next_deadline_ms(), 10)
        for left in (4, 2, 0):
            self.clock(10)
            self.assertEqual(self.machine.executor.dedup_count, left)
        self.fine(other)

    def test_an_aborted_transaction_and_an_older_state_version_change_no_id(self):
        self.remember(b"id")
        self.assert_undone(queuecommands.encode_configure(b"q", {Setting.DEDUP_WINDOW_MS: 0}))
        self.machine.state_version = 4
        self.configure(dedup_window_ms=10)
        self.assertTrue(self.is_known(b"id", 299_999))

    def test_a_window_that_changes_all_the_time_takes_bounded_memory(self):
        for number in range(50):
            self.configure(dedup_window_ms=9_000)
            self.remember(b"%d" % number)
            self.configure(dedup_window_ms=5_000)
        self.assertEqual(len(self.machine.executor.queues.by_name[b"q"].dedup.periods), 8)
        self.assertEqual([self.is_known(each, 5_000) for each in (b"6", b"7")], [False, True])
