"""Jobs use the manager and the shared memory of the program that runs the pool. This is a long
form; `.ci/run` calls it.

    python3 -m unittest tests.workers.long_sharedstate
"""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from tools.processes import ROOT, LocalCluster

PROGRAM = """
import functools, multiprocessing, os
from multiprocessing import resource_tracker
from multiprocessing.shared_memory import SharedMemory
from raftnet.client import Client

def tracker():
    return os.fstat(resource_tracker.getfd()).st_ino

def job(results, name, message):
    memory = SharedMemory(name)
    results.append((memory.buf[0], tracker(), multiprocessing.current_process().name))
    memory.close()

if __name__ == "__main__":
    memory = SharedMemory(create=True, size=1)
    memory.buf[0] = 7
    with multiprocessing.Manager() as manager:
        results = manager.list()
        Client().queue("jobs").work(functools.partial(job, results, memory.name), processes=1,
                                    max_jobs=1, burst=True)
        assert list(results) == [(7, tracker(), "raftnet worker")] * 3, list(results)
    memory.close()
    memory.unlink()
"""


class SharedStateTest(unittest.TestCase):
    def test_both_outlive_the_worker_processes(self):
        with (
            LocalCluster(1) as cluster,
            Client(cluster.start().addresses) as client,
            tempfile.TemporaryDirectory(prefix="raftnet-") as folder,
        ):
            client.queue("jobs").enqueue_batch(["a", "b", "c"])
            Path(folder, "program.py").write_text(PROGRAM, "utf-8")
            ended = subprocess.run(
                [sys.executable, "program.py"],
                cwd=folder,
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
                env=os.environ | {"PYTHONPATH": ROOT, "RAFTNET_SERVERS": cluster.addresses[0]},
            )
        self.assertEqual((ended.returncode, ended.stderr), (0, ""))


if __name__ == "__main__":
    unittest.main()
