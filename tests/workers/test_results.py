"""What a pool does with the values that jobs return, and with groups and limits."""

import asyncio
import unittest
from unittest import mock

from raftnet.client import ErrorCode
from raftnet.client.calls import leases
from raftnet.client.values.results import JobResult
from raftnet.wire.queueresults import Outcome
from raftnet.workers.pool.cluster import Cluster
from tests.support.fakenode import SILENT_AFTER, SILENT_BEFORE, Refuse
from tests.thorough import only_thorough
from tests.workers.brokers import BrokerCase
from tests.workers.pools import LIMIT_S, PoolCase


class Returned(PoolCase):
    def check_values(self, function):
        jobs = [
            self.queue.submit(f"evaluate {expression}", group="g")
            for expression in (
                "[message.group,1]",
                "None",
                "float('nan')",
                "{1}",
                "'x'*2**20",
                "type('D',(dict,),{'items':lambda*_:1/0})(a=1)",
                "[message.ack(result=2),3]",
            )
        ]
        self.queue.enqueue(
            "evaluate type('D',(dict,),{'items':lambda*_:os._exit(1)})(a=1)", group="g"
        )
        self.burst(function=function)
        self.assertEqual([job.result(0) for job in (*jobs[:2], jobs[6])], [["g", 1], None, 2])
        for job, text in zip(
            jobs[2:6], (b"not JSON", b"set", b"too large", b"ZeroDivision"), strict=True
        ):
            self.assertEqual(job.state(), "failed")
            self.assertIn(text, job.outcome().data)
        self.assertEqual(
            [job["outcome"] for job in self.logged()], ["done"] * 2 + ["failed"] * 4 + ["done"] * 2
        )

    def test_values_of_a_plain_function(self):
        self.check_values("run")

    @only_thorough
    def test_values_of_an_async_function(self):
        self.check_values("return_async")

    @only_thorough
    def test_a_burst_waits_for_a_rate_and_serves_other_queues_meanwhile(self):
        self.queue.configure(rate="1/m")
        self.queue.enqueue_batch(["queue"] * 2)
        self.client.queue("other").enqueue_batch(["queue"] * 3)
        pool = self.start_pool(queues=("jobs", "other"), burst=True)
        self.assertEqual(sorted(self.next_seen() for _ in range(4)), ["jobs"] + ["other"] * 3)
        self.until(lambda: len(self.logged()) == 4 and self.cluster.waits(), "the pool waits")
        self.time.let_pass(60)
        self.assertEqual(self.next_seen(), "jobs")
        self.until(lambda: self.time.let_pass(1) or pool.ended.done(), "the burst ends")


class Sending(BrokerCase):
    """Settling, without processes."""

    def connected(self, work):
        async def run():
            connection = Cluster(self.client, mock.Mock())
            try:
                return await asyncio.wait_for(work(connection), LIMIT_S)
            finally:
                await connection.close()

        return asyncio.run(run())

    def settle(self, *script, stale=(), size=1):
        """Settle three jobs. Return their outcomes, states, and the number of requests."""
        self.queue.enqueue_batch(list("abc"), keep_s=60)
        self.fill(3)
        messages, self.capacity = self.messages(), 0
        for place in stale:
            self.client.ack(messages[place].receipt, b"earlier")
        self.cluster.bodies.clear()
        self.leader.script += script
        outcomes = self.finish_with([JobResult(message.data * size) for message in messages])
        requests = len(self.cluster.bodies)
        return outcomes, [self.queue.job(message.id).outcome(0) for message in messages], requests

    DONE = [Outcome.DONE] * 3, [("done", b"a"), ("done", b"b"), ("done", b"c")]

    def test_results_share_a_request(self):
        self.assertEqual(self.settle(), (*self.DONE, 1))

    def test_a_stale_receipt_affects_no_other_job(self):
        self.assertEqual(
            self.settle(stale=[1])[:2],
            (
                [Outcome.DONE, Outcome.STALE, Outcome.DONE],
                [("done", b"a"), ("done", b"earlier"), ("done", b"c")],
            ),
        )

    @only_thorough
    def test_results_that_are_too_large_together(self):
        self.assertEqual(self.settle(size=800_000)[::2], (self.DONE[0], 3))

    def test_a_full_memory_fails_only_the_job_whose_result_is_refused(self):
        outcomes, states, _ = self.settle(*[Refuse(ErrorCode.FULL)] * 2)
        self.assertEqual((outcomes, states[1:]), (self.DONE[0], self.DONE[1][1:]))
        self.assertEqual(states[0].state, "failed")
        self.assertIn(b"no room left", states[0].data)

    def test_a_request_that_timed_out_is_resumed(self):
        self.client.timeout_s = 0.1
        for script in ([SILENT_AFTER], [SILENT_BEFORE]):
            with self.subTest(script):
                self.assertEqual(self.settle(*script)[:2], self.DONE)

    def test_a_resumed_lease_still_names_group_and_job(self):
        self.queue.submit("a", group="g", keep_s=1)
        self.client.timeout_s = 0.1
        self.leader.script.append(SILENT_BEFORE)
        (message,) = self.connected(
            lambda connection: connection.perform(
                lambda caller: leases.lease(caller, b"jobs", 60, 1, 0, None)
            )
        )
        self.assertEqual((message.group, message._keep_ms), ("g", 1000))


if __name__ == "__main__":
    unittest.main()
