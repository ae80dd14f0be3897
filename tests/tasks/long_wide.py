"""A gather of 5,000 children, and workflows while memory is full, on a real node.

python3 -m unittest tests.tasks.long_wide
"""

import unittest

from raftnet.client import ErrorCode, JobError, RefusedError
from tests.support.steadyleader import STEADY_LEADER
from tests.support.stores import clusters_of
from tests.tasks import workflows as tasks
from tests.tasks.test_workflows import WAIT_S, serve


class WideTest(unittest.TestCase):
    def test_the_parent_of_5000_children_runs_at_most_five_times(self):
        (cluster,) = self.enterContext(clusters_of(1))
        client = self.enterContext(serve(cluster.endpoint, processes=2, setup=None))
        job = tasks.wide.enqueue("shop/log", 5000)
        self.assertEqual(job.result(10 * WAIT_S), 5000)
        self.assertIn(client.queue("shop/log").size().messages, range(2, 6))
        self.assertEqual(
            [key for key in client.kv if "/raftnet.pools/" not in key], [f"shop/jobs/{job.id}"]
        )

    def test_a_workflow_outlasts_full_memory(self):
        (cluster,) = self.enterContext(
            clusters_of(1, arguments=[*STEADY_LEADER, "--memory", "64M"])
        )
        client = self.enterContext(serve(cluster.endpoint))
        job = tasks.large_step.enqueue("shop/log")
        log = client.queue("shop/log")
        self.assertEqual(log.dequeue(WAIT_S).text, "step")
        with self.assertRaises(RefusedError) as caught:
            for number in range(10_000):
                client.kv_put(f"ballast{number}", bytes(100_000))
        self.assertEqual(caught.exception.code, ErrorCode.FULL)
        client.kv["shop/log/on"] = ""
        self.assertEqual(log.dequeue(WAIT_S).text, "returning")
        with self.assertRaisesRegex(JobError, "attempt 1 is running"):
            job.result(1)
        for key in range(number):
            client.kv_delete(f"ballast{key}")
        self.assertEqual(job.result(WAIT_S), [500_000, 9])
        self.assertIsNone(log.dequeue())


if __name__ == "__main__":
    unittest.main()
