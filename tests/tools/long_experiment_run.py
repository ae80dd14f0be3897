"""tools/experiment.py as a whole, on real processes; `.ci/measure` calls it.

python3 -m unittest tests.tools.long_experiment_run
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest

from tools.benchmarks.experiments import report
from tools.experiment import MEASUREMENTS, PEERS
from tools.processes import ROOT, wait_until

LIMIT_S = 300.0


class RunTest(unittest.TestCase):
    """The figures are this machine's: here it is that all are there, and nothing else is left."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.files = os.path.join(self.folder, "files")  # of all nodes
        self.out = os.path.join(self.folder, "out")
        self.log = os.path.join(self.folder, "log")
        os.mkdir(self.files)

    def start(self, *words: str) -> subprocess.Popen:
        """The command."""
        with open(self.log, "w", encoding="utf-8") as log:
            process = subprocess.Popen(
                [
                    sys.executable,
                    os.path.join(ROOT, "tools", "experiment.py"),
                    "--quick",
                    "--seed",
                    "7",
                    "--out",
                    self.out,
                    *words,
                ],
                stdout=log,
                stderr=log,
                env=os.environ | {"TMPDIR": self.files},
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def finish(self, process: subprocess.Popen, status: int) -> dict:
        """Its results."""
        with open(self.log, encoding="utf-8") as log:
            self.assertEqual(process.wait(LIMIT_S), status, log.read())
        self.assertEqual(os.listdir(self.files), [])
        self.assertEqual([line for line in self.command_lines() if self.files in line], [])
        with open(os.path.join(self.out, report.RESULTS), encoding="utf-8") as file:
            return json.load(file)

    @staticmethod
    def command_lines() -> list[str]:
        """Of all processes that run."""
        found = []
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError), open(f"/proc/{name}/cmdline", "rb") as file:
                found.append(file.read().decode("utf-8", "replace"))
        return found

    def check_consistency(self, results: dict, nodes: int):
        """All that was acknowledged is on every node."""
        rows = results["rows"]["consistency"]
        self.assertEqual(len(rows), nodes)
        for row in rows:
            self.assertGreater(row["acknowledged"], 0)
            self.assertEqual(
                [row[name] for name in ("missing", "unexpected", "different", "queue_differs")],
                [0, 0, 0, False],
            )

    def test_everything(self):
        results = self.finish(self.start("--share", "0.1"), 0)
        self.check_consistency(results, 3)
        self.assertEqual(list(results["measurements"]), list(MEASUREMENTS))
        self.assertEqual({row["nodes"] for row in results["rows"]["nodes"]}, {1, 3, 4, 5, 7})
        for name, column in (
            ("nodes", "per_s"),
            ("amounts", "everywhere_ms"),
            ("recovery", "elected_ms"),
            ("recovery", "back_ms"),
        ):
            self.assertTrue(all(row[column] > 0 for row in results["rows"][name]), name)
        self.assertIn("leader killed", [row["event"] for row in results["rows"]["events"]])

    def test_ctrl_c(self):
        process = self.start()

        def measures() -> bool:
            with open(self.log, encoding="utf-8") as log:
                return report.TITLES["adding"] in log.read()

        wait_until(measures, LIMIT_S, "the second measurement begins")
        process.send_signal(signal.SIGINT)
        results = self.finish(process, 130)
        self.check_consistency(results, 3)
        self.assertTrue(results["cut_short"])

    def test_peers(self):
        for name, kind in PEERS.items():
            if shutil.which(kind.program) is None:
                print(f"{name} is left out: it is not installed")
                continue
            self.setUp()
            results = self.finish(
                self.start("--share", "0.1", "--peer", name, "--only", "consistency,recovery"), 0
            )
            self.check_consistency(results, 6)
            self.assertEqual(
                {row["system"] for row in results["rows"]["recovery"]}, {"raftnet", name}
            )


if __name__ == "__main__":
    unittest.main()
