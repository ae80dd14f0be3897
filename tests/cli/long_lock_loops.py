"""`raftnet lock` under faults: three loops never overlap, and a waiter outlasts an outage.

    python3 -m unittest tests.cli.long_lock_loops

Each command takes a kernel lock on one file, which stays locked until the command and its child are
gone. So an overlap is detected without a clock.
"""

import itertools
import signal
import subprocess
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from tests.support import launch
from tests.thorough import runs
from tools.processes import LocalCluster, wait_until

ROUNDS = runs(60, 200)  # in .ci/run, and in .ci/measure
KILL_ROUND, FREEZE_ROUND = ROUNDS * 3 // 10, ROUNDS * 6 // 10
LIMIT_S = 300
# Logs its fencing number, and runs until stdin is closed. Its child ignores SIGTERM.
SCRIPT = """exec 9>>"$0"; flock -n 9 || echo overlap >&9; echo $RAFTNET_LOCK_NUMBER >&9
(trap '' TERM; echo started; cat); true"""


class LockLoops(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(3)).start()
        self.log = self.enterContext(tempfile.NamedTemporaryFile("r"))
        self.rounds, self.completed, self.faults = itertools.count(1), [], []
        self.over = threading.Event()

    def start(self, *options):
        return launch.start(
            self,
            self.cluster.addresses,
            "lock",
            "job",
            *options,
            "--",
            "sh",
            "-c",
            SCRIPT,
            self.log.name,
            stdin=subprocess.PIPE,
            text=True,
        )

    def check_log(self, at_least):
        lines = self.log.read().split()
        self.assertNotIn("overlap", lines)
        self.assertGreaterEqual(len(lines), at_least)
        for earlier, later in itertools.pairwise(map(int, lines)):
            self.assertLess(earlier, later)

    def assert_lost(self, process):
        self.assertEqual(process.wait(LIMIT_S), 1)
        self.assertRegex(process.communicate()[1], r"\A[^\n]*lost the lock job [^\n]*\n\Z")

    def one_round(self):
        process = self.start()
        number = next(self.rounds) if process.stdout.readline() else 0
        if number == KILL_ROUND:
            self.cluster.leader(LIMIT_S).kill()
            self.faults.append("killed")
        if number == FREEZE_ROUND:
            process.send_signal(signal.SIGSTOP)
            before = len(self.completed)  # two earlier rounds may still be counted
            wait_until(lambda: len(self.completed) > before + 2, LIMIT_S, "other holders")
            process.send_signal(signal.SIGCONT)
            self.assert_lost(process)
            self.faults.append("frozen")
            return
        errors = process.communicate(timeout=LIMIT_S)[1]
        if process.returncode:  # allowed only if the machine stalls for seconds
            self.assertRegex(errors, "not renewed in time|--ttl 10 is too short")
            self.assertLess(number, 2 * ROUNDS)
        else:
            self.assertEqual(errors, "")
            self.completed.append(number)

    def loop(self, _):
        try:
            while len(self.completed) < ROUNDS and not self.over.is_set():
                self.one_round()
        finally:
            self.over.set()

    def test_three_loops_with_a_killed_leader_and_a_frozen_holder(self):
        with ThreadPoolExecutor(3) as threads:
            list(threads.map(self.loop, range(3)))
        self.assertEqual(self.faults, ["killed", "frozen"])
        self.check_log(ROUNDS)

    def test_an_outage_stops_the_holder_but_not_a_waiter(self):
        holder = self.start()
        self.assertTrue(holder.stdout.readline())
        # The one remaining node answers the waiter, but has no leader.
        for node in self.cluster.nodes[1:]:
            node.kill()
        waiter = self.start("--timeout", "3s")
        self.assert_lost(holder)
        for node in self.cluster.nodes[1:]:
            node.start()
        self.assertEqual(waiter.communicate(timeout=LIMIT_S), ("started\n", ""))
        self.assertEqual(waiter.returncode, 0)
        self.check_log(2)
