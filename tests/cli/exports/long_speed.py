"""A million plain messages through `export` and `import`, beside `dequeue` and `enqueue -`.

.ci/measure messages
"""

import filecmp
import os
import statistics
import subprocess
import tempfile
import time
import unittest

from tests.support import launch, timelimits
from tools.processes import LocalCluster

MESSAGES = 1_000_000
RUNS = 5
RATIO_MAX = 3
MEMORY_MB_MAX = 150


class SpeedTest(unittest.TestCase):
    def timed(self, words, reads, writes):
        """Run a command between two files. Return its seconds, and its largest memory in MB."""
        with open(reads, "rb") as stdin, open(writes, "wb") as stdout:
            began = time.perf_counter()
            command = launch.command(self.cluster.addresses, *words)
            process = subprocess.Popen(command, stdin=stdin, stdout=stdout)
            _, process.returncode, usage = os.wait4(process.pid, 0)
        self.assertEqual(process.returncode, 0, words)
        return time.perf_counter() - began, usage.ru_maxrss * 1024 / 1e6

    def test_a_million_messages(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        lines, export, dequeued = (os.path.join(folder, name) for name in "abc")
        with open(lines, "w", encoding="ascii") as file:
            file.writelines(f"{number:0100}\n" for number in range(MESSAGES))
        self.cluster = self.enterContext(LocalCluster(3)).start()

        ratios, memory = {"export": [], "import": []}, []
        for _ in range(RUNS):
            enqueue_s, _ = self.timed(["enqueue", "-"], lines, os.devnull)
            export_s, export_mb = self.timed(["export"], os.devnull, export)
            dequeue_s, _ = self.timed(["dequeue", "-n", "all"], os.devnull, dequeued)
            import_s, import_mb = self.timed(["import", export], os.devnull, os.devnull)
            self.timed(["dequeue", "-n", "all"], os.devnull, dequeued)
            self.assertTrue(filecmp.cmp(lines, dequeued, shallow=False))
            print(f"{enqueue_s=:.1f} {import_s=:.1f} {dequeue_s=:.1f} {export_s=:.1f}")
            ratios["export"].append(export_s / dequeue_s)
            ratios["import"].append(import_s / enqueue_s)
            memory += export_mb, import_mb
        timelimits.at_most("export / dequeue", statistics.median(ratios["export"]), RATIO_MAX)
        timelimits.at_most("import / enqueue -", statistics.median(ratios["import"]), RATIO_MAX)
        timelimits.at_most("memory of export and import", max(memory), MEMORY_MB_MAX, "MB")
