"""A node never collects garbage once it has loaded its data, so it must have left none by then."""

import os
import subprocess
import sys
import unittest

from raftnet.client import Client
from tools.processes import HOST, ROOT, LocalCluster, free_ports

WAIT_S = 120.0  # only a guard against hanging
# A node that prints two numbers instead of serving: how many collections have walked the loaded
# data, and how many objects are garbage.
PROGRAM = """
import gc, os
from raftnet.server import command
from raftnet.storage.worker import DiskWorker

class Server(command.Server):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        gc.callbacks.append(lambda phase, _: phases.append(phase))

def report(*_):
    gc.unfreeze()
    print(phases.count("start"), gc.collect(), flush=True)
    os._exit(0)

phases = []
command.Server, DiskWorker.run = Server, report
command.main()
"""


class GarbageTest(unittest.TestCase):
    def start(self, *arguments):
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM, *arguments],
            cwd=ROOT,
            text=True,
            capture_output=True,
            timeout=WAIT_S,
            check=False,
        )
        self.assertEqual(done.stdout, "0 0\n", done.stderr)

    def test_after_a_restart_and_after_a_restore(self):
        cluster = self.enterContext(LocalCluster(1)).start(WAIT_S)
        backup = os.path.join(cluster.directory, "backup")
        with Client(cluster.addresses, WAIT_S) as client:
            client.kv["key"] = "value"
            client.queue().enqueue_batch(["leased", "ready"])
            client.queue().lease(WAIT_S)
            client.backup(backup)
            client.queue().enqueue("only in the log")
        cluster.stop(WAIT_S)
        self.start(*cluster.nodes[0].arguments)
        self.start(
            f"{HOST}:{free_ports(1)[0]}",
            "--restore",
            backup,
            "--data",
            os.path.join(cluster.directory, "restored"),
        )
