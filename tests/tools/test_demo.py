"""The demonstration, once."""

import contextlib
import glob
import io
import os
import signal
import subprocess
import sys
import tempfile
import types
import unittest
from unittest import mock

from raftnet.errors import RaftnetError
from raftnet.raft.entry import encode_entry
from tests.support import forks
from tests.support.secretfiles import secret_file
from tests.thorough import only_thorough
from tools.demo import LEADERS_MAX, NODES, Demo
from tools.processes import ROOT

setUpModule = forks.instead_of_starts


class Demonstration(unittest.TestCase):
    """demo.py as a process."""

    def run_demo(self, *words: str) -> subprocess.CompletedProcess:
        """It, to its end."""
        return subprocess.run([sys.executable, os.path.join(ROOT, "tools", "demo.py"), *words],
                              stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=120, cwd="/")

    @only_thorough
    def test_every_step_holds(self):
        with mock.patch.dict(os.environ, RAFTNET_URL="raftnet://of.another@cluster"):
            done = self.run_demo("--seed", "1")
        self.assertEqual((done.returncode, done.stderr), (0, ""), done.stdout)
        for words in ("10. Stop all nodes with Ctrl-C", "all steps passed", "NOT_LEADER",
                      "heartbeat received from leader", "all 6 nodes have digest", "seed 1;"):
            self.assertIn(words, done.stdout)

    @only_thorough
    def test_with_the_secret_file_of_the_environment(self):
        with (tempfile.TemporaryDirectory() as directory,
              mock.patch.dict(os.environ, RAFTNET_SECRET_FILE=secret_file())):
            done = self.run_demo("--seed", "1", "--data", directory)
            secured = glob.glob(os.path.join(directory, "*", "secured"))
        self.assertEqual((done.returncode, done.stderr), (0, ""), done.stdout)
        self.assertEqual(len(secured), NODES)

    def test_a_missing_secret_file_is_reported_before_any_node_starts(self):
        done = self.run_demo("--secret", "/no/such.secret")
        self.assertEqual((done.returncode, done.stderr), (1, ""))
        self.assertRegex(done.stdout, r"\A\nFAILED: cannot read the secret file .*\n\Z")

    def test_a_network_that_is_none(self):
        done = self.run_demo("--netem", "delay soon")
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertIn("delay TIME", done.stderr.splitlines()[-1])

    def test_a_directory_in_use_is_refused(self):
        with tempfile.TemporaryDirectory() as directory:
            os.mkdir(os.path.join(directory, "127.0.0.1-15999"))
            done = self.run_demo("--port", "15999", "--data", directory)
        self.assertEqual((done.returncode, done.stderr), (1, ""))
        self.assertIn("FAILED: ", done.stdout)
        self.assertIn("already exists", done.stdout)


class StopOrderTest(unittest.TestCase):
    """The election must be held among the four nodes that remain."""

    def test_the_follower_stops_before_the_leader(self):
        for ctrl_c, call in ((False, "kill"), (True, "interrupt")):
            nodes = mock.Mock()
            for node in (nodes.leader, nodes.follower):
                node.interrupt.return_value, node.exit_status = 0, -signal.SIGKILL
            cluster = mock.Mock(addresses=[], nodes=[nodes.leader, nodes.follower])
            cluster.leader.return_value = nodes.leader
            with contextlib.redirect_stdout(io.StringIO()):
                Demo(cluster, ctrl_c).stop_leader_and_another()
            self.assertEqual([name for name, _, _ in nodes.mock_calls],
                             [f"follower.{call}", f"leader.{call}"])


class LateEntryTest(unittest.TestCase):
    """An entry that comes while the logs are compared."""

    def compare(self, settled_at: list[int], entries: int) -> None:
        nodes = [types.SimpleNamespace(address=f"h:{port}") for port in range(NODES)]
        cluster = mock.Mock(addresses=[], nodes=nodes)
        cluster.leader.return_value = nodes[0]
        cluster.wait_settled.side_effect = [{node.address: types.SimpleNamespace(
            last_index=index, commit_index=index, applied_index=index, digest=7) for node in nodes}
            for index in settled_at]
        demo = Demo(cluster, False)
        demo._log = lambda local=None: [encode_entry(n + 1, 1, 0, b"") for n in range(entries)]
        demo.mqclient = lambda *words: (list("3ssterUWU"), "")
        with contextlib.redirect_stdout(io.StringIO()):
            demo.compare_logs()

    def test_it_is_no_fault_but_a_missing_one_is(self):
        self.compare([2, 3, 3, 3], 3)
        with self.assertRaisesRegex(RaftnetError, "the log is complete"):
            self.compare([3, 3], 2)


class LeadershipChangesTest(unittest.TestCase):
    """A command at the leader, on a network where it may lose its leadership in that moment."""

    RESUME = ("mqclient: the request timed out and may have been executed (outcome unknown)\n"
              "mqclient: to get the outcome, repeat the command within 4 minutes with --resume "
              "8fc9:1 (after that, the outcome may stay unknown, but the request is never "
              "executed twice)\n")

    def given(self, *outcomes: tuple[int, str, str]):
        """(what came of it, the words that mqclient was given) when it ends like this."""
        leaders = iter(f"127.0.0.1:{port}" for port in range(5001, 5100))
        demo = Demo(mock.Mock(addresses=[]), False)
        runs = iter(outcomes)
        given = []

        def run(words):
            given.append(" ".join(words))
            status, stdout, stderr = next(runs)
            return types.SimpleNamespace(returncode=status, stdout=stdout, stderr=stderr)

        with (mock.patch.object(demo, "_run_mqclient", run), contextlib.redirect_stdout(
                io.StringIO()), mock.patch.object(demo, "_leader", lambda: types.SimpleNamespace(
                    address=next(leaders)))):
            try:
                return demo.mqclient_at_leader("dequeue"), given
            except RaftnetError as error:
                return str(error), given

    def test_an_unknown_outcome_is_asked_for_again(self):
        found, given = self.given((4, "", self.RESUME), (1, "", "NOT_LEADER: ask there"),
                                  (0, "1\n", ""))
        self.assertEqual(found, ["1"])
        self.assertEqual(given, ["--no-redirect -s 127.0.0.1:5001 dequeue",
                                 "--no-redirect -s 127.0.0.1:5002 dequeue --resume 8fc9:1",
                                 "--no-redirect -s 127.0.0.1:5003 dequeue --resume 8fc9:1"])

    def test_any_other_end_fails(self):
        found, given = self.given((3, "", ""))
        self.assertEqual((found, len(given)), ("step 0: mqclient exited with status 3", 1))
        found, given = self.given(*[(4, "", self.RESUME)] * LEADERS_MAX)
        self.assertEqual((found, len(given)), ("step 0: mqclient exited with status "
                                               "4", LEADERS_MAX))


if __name__ == "__main__":
    unittest.main()
