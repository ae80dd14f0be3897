"""In a prefetching pool, quick jobs wait briefly to share their acknowledgement."""

import asyncio
import copy
import unittest
from unittest import mock

from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.results import JobResult
from raftnet.client.workers.pool import pacing, settling
from raftnet.client.workers.pool.process import Job
from raftnet.client.workers.pool.settling import Settling
from tests.workers import test_replacing
from tests.workers.pools import LIMIT_S, PoolCase

HOUR_S = 3_600.0


class BehindOneRequest(test_replacing.IntakeCase):
    """Requests stay in flight until `answer`. `sent` has the number of jobs in each."""

    def begin(self, capacity=12, wait_s=HOUR_S, slow_s=HOUR_S, result=None):
        """Lease messages, and send the acknowledgement of the first."""
        self.enterContext(mock.patch.object(pacing, "WAIT_S", wait_s))
        self.enterContext(mock.patch.object(pacing, "SLOW_S", slow_s))
        self.queue.enqueue_batch(list("abcdefghijklmnopqrstuvwxyz"), keep_s=60)
        self.fill(capacity)
        self.settling = Settling(self.connection, mock.Mock(), self.spawn, self.intake,
                                 pacing=pacing.Pacing(lambda: self.has_ready))
        self.sent, self.answered = [], asyncio.Event()
        for name, place in (("_acknowledge", 0), ("_send", 1)):
            setattr(self.settling, name, self.delayed(getattr(self.settling, name), place))
        self.has_ready = False
        self.end(result=result)
        self.assertEqual(self.sent, [1])

    def delayed(self, send, place):
        async def later(*arguments):
            self.sent.append(len(arguments[place]))
            await self.answered.wait()
            return await send(*arguments)
        return later

    def end(self, count=1, ending=ACK, **fields):
        """Finish jobs one after another, and let the event loop run for a few turns after each."""
        for _ in range(count):
            self.settling.add(Job(self.intake.ready.popleft(), ending=ending, **fields))
            for _ in range(3):
                self.runner.run(asyncio.sleep(0))

    def answer(self):
        """Return `sent` as it was before the replies, and after all jobs are settled."""
        before = self.sent[:]
        self.answered.set()
        self.wait()
        return before, self.sent

    def test_quick_jobs_share_the_request_after_the_reply(self):
        self.begin()
        self.end(4)
        self.assertEqual(self.answer(), ([1], [1, 4]))
        self.assertEqual((self.requests(), self.ready()), (["ACK LEASE_WITH"] * 2, "fghijklmnopq"))
        self.end()
        self.assertEqual(self.answer()[0], [1, 4, 1])

    def test_while_messages_are_ready_they_wait_also_after_the_reply(self):
        self.begin()
        self.has_ready = True
        self.end(2)
        self.answered.set()
        self.runner.run(asyncio.wait_for(self.tasks[0], LIMIT_S))
        self.end(4)
        self.wait()
        self.end(6)
        self.assertEqual(self.answer()[0], [1, 6, 6])

    def test_they_wait_only_briefly_for_a_reply_that_does_not_come(self):
        self.begin(wait_s=0.001)
        self.end()
        self.until(lambda: self.runner.run(asyncio.sleep(0)) or self.sent[1:], "it is sent")
        self.assertEqual(self.answer()[0], [1, 1])

    def test_after_a_slow_reply_nothing_waits(self):
        self.begin(slow_s=0)
        self.answer()
        self.answered.clear()
        self.end(3)
        self.assertEqual(self.answer()[0], [1, 1, 1, 1])

    def test_a_slow_job_does_not_wait_and_takes_the_quick_ones_along(self):
        self.begin()
        self.end(duration_s=1.0)
        self.end(2)
        self.end(duration_s=1.0)
        self.assertEqual(self.answer()[0], [1, 1, 3])

    def test_half_of_the_jobs_and_the_last_job_do_not_wait(self):
        self.begin()
        self.end(11)
        self.assertEqual(self.answer()[0], [1, 6, 5])

    def test_a_full_batch_does_not_wait(self):
        self.enterContext(mock.patch.object(settling, "_RECEIPTS_MAX", 2))
        self.begin()
        self.end(3)
        self.assertEqual(self.answer(), ([1, 2], [1, 2, 1]))

    def test_retries_do_not_wait(self):
        self.begin()
        self.end(2, Ending("nack", 60.0, "failed"))
        self.assertEqual(self.answer()[0], [1, 1, 1])

    def test_a_result_in_flight_holds_back_only_results(self):
        self.begin(result=JobResult(b"1"))
        self.end(2, result=JobResult(b"2"))
        self.end()
        self.assertEqual(self.answer(), ([1, 1], [1, 1, 2]))

    def test_a_request_to_one_shard_holds_back_nothing_for_another(self):
        self.begin()
        other = copy.copy(self.connection.shard_of("jobs"))
        with mock.patch.object(self.connection, "shard_of", return_value=other):
            self.end()
        self.assertEqual(self.answer()[0], [1, 1])


class WithProcesses(PoolCase):
    def test_only_a_prefetching_pool_waits_for_replies(self):
        for prefetch in (1, 4):
            with mock.patch.object(pacing.Pacing, "wait", autospec=True,
                                   side_effect=pacing.Pacing.wait) as wait:
                self.burst(*["nothing"] * 20, prefetch=prefetch)
            self.assertEqual((wait.called, self.queue.describe().held_bytes), (prefetch > 1, 0))


if __name__ == "__main__":
    unittest.main()
