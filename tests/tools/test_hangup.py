"""Long-running commands stop at SIGHUP, unless it is ignored as under nohup."""

import signal
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

from raftnet import Client
from tools import netem
from tools.processes import HOST, ROOT, free_ports, own_environment

WAIT_S = 120.0
CLUSTER = """\
import signal, sys
from raftnet.localcluster import command
signal.signal(signal.SIGHUP, signal.Handlers[sys.argv[1]])
sys.exit(command.main(sys.argv[2:]))
"""


class ClusterTest(unittest.TestCase):
    def start(self, sighup_handler):
        """Start a local cluster of one node, and wait until it is ready."""
        (port,) = free_ports(1)
        self.address = f"{HOST}:{port}"
        self.data = self.enterContext(tempfile.TemporaryDirectory())
        options = ["--nodes", "1", "--port", str(port), "--no-web", "--data", self.data]
        self.process = self.enterContext(
            subprocess.Popen(
                [sys.executable, "-c", CLUSTER, sighup_handler, *options],
                stdout=subprocess.PIPE,
                text=True,
                cwd=ROOT,
                env=own_environment(),
            )
        )
        self.addCleanup(self.process.communicate, timeout=WAIT_S)
        self.addCleanup(self.process.terminate)
        self.read_until("raftnet: ready")

    def read_until(self, text):
        for line in self.process.stdout:
            if text in line:
                return
        self.fail(f"the command ended without printing {text!r}")

    def test_it_stops_with_its_terminal(self):
        self.start("SIG_DFL")
        self.process.send_signal(signal.SIGHUP)
        self.read_until("all nodes have stopped")
        self.assertEqual(self.process.wait(WAIT_S), 0)

    def test_it_keeps_running_under_nohup(self):
        self.start("SIG_IGN")
        self.process.send_signal(signal.SIGHUP)
        # A command that was stopping would not complete the rolling restart that this asks for.
        self.process.send_signal(signal.SIGUSR1)
        self.read_until("restart done")
        with Client([self.address], WAIT_S) as client:
            self.assertEqual(client.queue().enqueue("hello"), 1)


class NetemTest(unittest.TestCase):
    def test_it_leaves_an_ignored_sighup_alone(self):
        for handler, is_caught in ((signal.SIG_DFL, True), (signal.SIG_IGN, False)):
            with (
                mock.patch.object(signal, "getsignal", return_value=handler),
                mock.patch.object(signal, "signal") as install,
            ):
                netem.Runner(None, print).catch_signals()
            caught = [call.args[0] for call in install.call_args_list]
            self.assertEqual(signal.SIGHUP in caught, is_caught)
