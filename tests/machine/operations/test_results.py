"""The key of a job follows its message, in the same entry."""

from raftnet.wire import commands, jobs, kvcommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import (
    Overflow,
    encode_purge_with,
    encode_redrive,
    encode_reject,
)
from tests.machine.driver import A
from tests.machine.jobcase import JobCase, send_command
from tests.machine.operations.test_leases import DONE, STALE


class ResultsTest(JobCase):
    def submit(self, **options):
        return self.send(b"work", keep_ms=1_000, **options)[0]

    def value(self, number=1, queue=b"q"):
        item = self.machine.executor.kv.find(jobs.job_key(queue, number), self.machine.time_ms)
        return item and item.value

    def finish(self, leased, result, failed=False, at=None):
        return self.outcomes(jobs.encode_ack_with(leased[:2], result, failed), at)

    def test_the_result_is_kept_from_the_ack_on(self):
        self.submit(delay_ms=5_000)
        self.assertEqual(self.value(), b"pending")
        (leased,) = self.lease(at=5_000)
        self.assertEqual(self.finish(leased, b"two\nlines"), [DONE])
        self.clock(5_999)
        self.assertEqual(self.value(), b"done\ntwo\nlines")
        self.clock(6_000)
        self.assertEqual(len(self.machine.executor.kv.by_key), 0)

    def test_every_way_to_leave(self):
        def overflow():
            self.configure(messages_max=1, overflow=Overflow.DEAD_LETTER)
            self.put(b"newer")

        def purge_after_nacks():
            for reason in (b"old", b"new", b""):
                self.nack(*self.lease(), reason=reason)
            self.fine(encode_purge_with(b"q", 9, False))

        for leave, value in (
            (lambda: self.ack(*self.lease()), b"done"),
            (self.take, b"done"),
            (lambda: self.finish(*self.lease(), b"why", failed=True), b"failed\nwhy"),
            (lambda: self.fine(encode_reject([self.lease()[0][:2]], b"bad")), b"failed\nbad"),
            (lambda: self.fine(encode_reject([self.lease()[0][:2]])), b"failed\ndead"),
            (lambda: self.clock(500), b"failed\nexpired"),
            (overflow, b"failed\ndead"),
            (
                lambda: self.lease() and self.fine(encode_purge_with(b"q", 9, True)),
                b"failed\npurged",
            ),
            (purge_after_nacks, b"failed\nnew"),
            (lambda: self.fine(encode_redrive(b"q", b"r")), b"failed\nmoved"),
        ):
            self.start()
            self.submit(ttl_ms=500)
            leave()
            self.assertEqual(self.value(), value)

    def test_repeated_single_dequeues_report_their_changes_and_deadlines(self):
        for keep_ms in (900, 800, 10):
            self.send(b"work", keep_ms=keep_ms)
        for first in (1, 2, 3):
            applied = self.apply(
                requests.encode_request(A, first, 0, [commands.encode_dequeue(b"q")])
            )
            self.assertEqual(
                [change[1::2] for change in applied.changes], [(b"q/jobs/%d" % first, b"done")]
            )
        self.clock(10)
        self.assertEqual(len(self.machine.executor.kv.by_key), 2)

    def test_nothing_is_written_for_a_stale_receipt_a_deleted_key_or_a_plain_message(self):
        self.submit()
        self.put(b"plain")
        job, _ = self.lease(2)
        self.assertEqual(self.finish(job, b"late", at=100), [STALE])
        self.assertEqual(self.value(), b"pending")
        self.fine(kvcommands.encode_kv_delete(b"q/jobs/1"))
        for leased in self.lease(2):
            self.assertEqual(self.finish(leased, b"result"), [DONE])
        self.assertEqual(len(self.machine.executor.kv.by_key), 0)

    def test_a_dead_letter_is_a_job_again_only_after_a_redrive(self):
        self.send(b"1", b"2", b"3", keep_ms=1_000)
        self.fine(encode_reject([leased[:2] for leased in self.lease(3)]))
        self.finish(*self.lease(queue=b"q.dead"), b"ignored")
        self.fine(encode_redrive(b"q.dead", b"r", 1))
        self.fine(encode_redrive(b"q.dead", b"other.dead", 1))
        self.assertEqual(self.take(queue=b"other.dead"), "3")
        self.assertEqual(
            {key: item.value for key, item in self.machine.executor.kv.by_key.items()},
            {
                **{b"q/jobs/%d" % number: b"failed\ndead" for number in (1, 2, 3)},
                b"r/jobs/2": b"pending",
            },
        )

    def test_a_duplicate_is_the_first_job(self):
        self.submit(dedup_ids=[b"once"])
        self.take()
        self.assertEqual((self.submit(dedup_ids=[b"once"]), self.value()), (1, b"done"))

    def test_limits(self):
        self.start(keys_max=2, message_bytes_max=20)
        self.subscribe(b"q")
        for queue, count, keep_ms in (
            (b"t", 1, 1),
            (b"q.dead", 1, 1),
            (b"n" * 230, 1, 1),
            (b"q", 3, 1),
            (b"q", 1, 1 << 40),
        ):
            command = send_command(*[b"m"] * count, queue=queue, keep_ms=keep_ms)
            self.assertEqual(self.one(command)[0], Status.LIMIT, queue)
        self.assertEqual(self.machine.executor.next_message_id, 1)
        self.submit(queue=b"n" * 229)
        (leased,) = self.lease(queue=b"n" * 229)
        self.assertEqual(self.one(jobs.encode_ack_with(leased[:2], b"x" * 14))[0], Status.LIMIT)
        self.finish(leased, b"x" * 13, failed=True)
        self.assertEqual(len(self.value(queue=b"n" * 229)), 20)
