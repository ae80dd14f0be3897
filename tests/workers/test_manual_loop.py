"""The manual's consumer loop, when a job raises an exception."""

import os
import re
import subprocess
import sys
import unittest

from raftnet.client import Client
from tests.client.fakenode import FakeCluster
from tests.documents import blocks
from tools.processes import ROOT


class ConsumerLoopTest(unittest.TestCase):
    def test_it_keeps_running_and_the_job_is_kept(self):
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        address = cluster.node().address
        program = next(
            block.text
            for block in blocks.read("raftnet/docs/reference/python.md")
            if block.heading == "Consumer loops"
        )
        with Client(address) as client:
            client.queue("jobs").configure(delivery_limit=1)
            client.queue("jobs").enqueue(b"\xff")  # printing it raises UnicodeEncodeError
            ended = subprocess.run(
                [sys.executable, "-c", re.sub(r'"127\.0\.0\.1:[^"]*"', repr(address), program)],
                cwd=ROOT,
                env=os.environ | {"PYTHONIOENCODING": "utf-8:strict"},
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
