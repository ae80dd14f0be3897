"""`--secret <(command)`: real programs read the secret from a pipe, and their children work too."""

import os
import re
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from tests.security.usercase import ask_web
from tests.support.secretfiles import secret, secret_file
from tests.support.systems import needs_dev_fd
from tools.processes import HOST, ROOT, free_ports, port_is_taken, wait_until

WAIT_S = 60.0


@needs_dev_fd
class PipedSecretTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.output = self.folder / "output"
        self.port, self.web_port = free_ports(2)
        self.address = f"{HOST}:{self.port}"
        self.client = self.enterContext(Client(self.address, WAIT_S, secret=secret_file()))

    def start(self, *words):
        """Start `raftnet` with a pipe as its last argument."""
        reader, writer = os.pipe()
        path = f"/dev/fd/{reader}"
        with open(writer, "wb") as pipe:
            pipe.write(Path(secret_file()).read_bytes())
        with open(reader, "rb"), open(self.output, "ab") as output:
            process = subprocess.Popen(
                [sys.executable, "-m", "raftnet", *map(str, words), "--secret", path],
                pass_fds=[reader],
                cwd=self.folder,
                env=os.environ | {"PYTHONPATH": ROOT},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.addCleanup(process.kill)
        self.addCleanup(process.wait, WAIT_S)
        self.addCleanup(process.send_signal, signal.SIGINT)
        return process

    def wait_for(self, pattern, process):
        def match():
            self.assertIsNone(process.poll(), self.output.read_text())
            return re.search(pattern, self.output.read_text())

        return wait_until(match, WAIT_S, pattern)

    def test_a_node_its_snapshot_and_a_pool(self):
        self.wait_for("leader", self.start("node", self.address, "--data", "data"))
        (self.folder / "jobs.py").write_text("def run(job): return job.client.rights().role.name")
        job = self.client.queue().submit("a")
        self.client.snapshot()
        pool = self.start("-s", self.address, "work", "jobs:run", "--processes", 1, "--burst")
        self.assertEqual((pool.wait(WAIT_S), job.result(0)), (0, "ROOT"))

    def test_a_local_cluster_its_web_process_and_a_restarted_node(self):
        cluster = self.start(
            "cluster",
            "--nodes",
            1,
            "--port",
            self.port,
            "--data",
            "data",
            "--web-port",
            self.web_port,
            "--restart",
        )
        os.kill(int(self.wait_for(r"kill -9 (\d+)", cluster)[1]), signal.SIGKILL)
        self.wait_for("was killed", cluster)
        self.assertEqual(self.client.queue().enqueue("a"), 1)
        web = f"{HOST}:{self.web_port}"
        wait_until(lambda: port_is_taken(web), WAIT_S, "the web process listens")
        self.assertEqual(ask_web(web, "/queues/q", secret().credential().token, b"b")[0], 201)
        self.assertNotIn("chmod", self.output.read_text())
