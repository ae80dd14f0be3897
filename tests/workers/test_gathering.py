"""Workers with very short jobs wait for each other, so that they share one request."""

import asyncio
import unittest
from unittest import mock

from raftnet.client.values.endings import ACK, Ending
from raftnet.client.workers.pool import gathering
from raftnet.client.workers.pool.process import Job
from raftnet.client.workers.pool.settling import Settling
from tests.workers import test_replacing

HOUR_S = 3_600.0


class Gathering(test_replacing.IntakeCase):
    def begin(self, capacity, gather_s=HOUR_S):
        self.enterContext(mock.patch.multiple(gathering, GATHER_S=gather_s, _PAUSE_S=HOUR_S))
        self.queue.enqueue_batch(list("abcdefghijklmnopqrstuvwxyz"))
        self.fill(capacity)

        async def make():
            return gathering.Gathering()

        self.settling = Settling(self.connection, mock.Mock(), self.spawn, self.intake,
                                 self.runner.run(make()))

    def finish_alone(self, ending=ACK, duration_s=0.0):
        """Finish one job, and let the event loop run for a few turns."""
        self.settling.add(Job(self.intake.ready.popleft(), ending=ending, duration_s=duration_s))
        for _ in range(5):
            self.runner.run(asyncio.sleep(0))

    def test_jobs_that_finish_one_after_another_share_the_request(self):
        self.begin(3)
        for _ in range(3):
            self.finish_alone()
        self.wait()
        self.assertEqual((self.requests(), self.ready()), (["ACK LEASE_WITH"], "def"))

    def test_a_large_pool_does_not_wait_for_all_workers(self):
        self.begin(12)
        for _ in range(8):
            self.finish_alone()
        self.wait()
        self.assertEqual((self.requests(), self.ready()), (["ACK LEASE_WITH"], "ijklmnopqrst"))

    def test_a_long_job_and_a_failed_job_do_not_wait(self):
        self.begin(3)
        self.finish_alone(duration_s=2 * HOUR_S)
        self.wait()
        self.finish_alone(Ending("nack", 60.0, "failed"))
        self.wait()
        self.assertEqual(self.requests(), ["ACK LEASE_WITH", "NACK"])

    def test_after_waiting_for_a_slow_job_in_vain_the_next_jobs_do_not_wait(self):
        self.begin(3, gather_s=0.001)
        self.finish_alone()
        self.wait()
        with mock.patch.object(gathering, "GATHER_S", HOUR_S):
            self.finish_alone()
            self.wait()
        self.assertEqual((self.requests(), self.ready()), (["ACK LEASE_WITH"] * 2, "cde"))


if __name__ == "__main__":
    unittest.main()
