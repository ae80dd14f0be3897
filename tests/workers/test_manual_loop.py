"""The manual's consumer loop, when a job raises an exception."""

import os
import subprocess
import sys
import unittest

from raftnet.client import Client
from tests.support import blocks
from tests.support.fakenode import FakeCluster
from tools.processes import ROOT


class ConsumerLoopTest(unittest.TestCase):
    def test_it_keeps_running_and_the_job_is_kept(self):
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        address = cluster.node().address
        program = "".join(
            block.text
            for block in blocks.read("raftnet/docs/queues/basics.md")
            if block.heading in ("Send a message", "Receive and acknowledge messages")
        )
        with Client(address) as client:
            client.queue("jobs").configure(delivery_limit=1)
            client.queue("jobs").enqueue(b"\xff")  # printing it raises UnicodeEncodeError
            ended = subprocess.run(
                [sys.executable, "-c", program],
                cwd=ROOT,
                env=os.environ | {"PYTHONIOENCODING": "utf-8:strict", "RAFTNET_SERVERS": address},
                capture_output=True,
                text=True,
                timeout=60,
                check=False,
            )
            self.assertEqual(
                (ended.returncode, ended.stdout), (0, "done: mail ada\n"), ended.stderr
            )
            self.assertIn("UnicodeEncodeError", ended.stderr)
            self.assertEqual(client.queue("jobs.dead").dequeue().data, b"\xff")


if __name__ == "__main__":
    unittest.main()
