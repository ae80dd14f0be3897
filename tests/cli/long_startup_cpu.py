"""The CPU time of `raftnet enqueue x` and `raftnet status`, against release 0.4.0, which has no
lazy imports.

.ci/measure benchmarks
"""

import resource
import statistics
import subprocess
import sys
import tempfile
import unittest

from raftnet.client import Client
from tests.support import timelimits
from tests.support.releases import LAST_RELEASE, unpack
from tools.processes import ROOT, LocalCluster, own_environment

COMMIT = "4d998c74"
SHARE = 0.65
RUNS = 21
WAIT_S = 60


def cpu_s(checkout: str, words: list[str], environment: dict[str, str]) -> float:
    """Run the checkout's command once, and return its CPU time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(
        [sys.executable, "-m", "raftnet", *words],
        cwd=checkout,
        env=environment,
        stdout=subprocess.DEVNULL,
        timeout=WAIT_S,
        check=True,
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


@unittest.skipIf(sys.version_info < (3, 15), "needs lazy imports")
class StartUpTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.older, cache = (cls.enterClassContext(tempfile.TemporaryDirectory()) for _ in range(2))
        unpack(LAST_RELEASE._replace(commit=COMMIT), cls.older)
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.environment = own_environment() | {
            "RAFTNET_SERVERS": cls.cluster.addresses[0],
            "PYTHONPYCACHEPREFIX": cache,
            "PYTHONDONTWRITEBYTECODE": "",
        }

    def compare(self, command):
        # The first round fills the bytecode cache.
        _, *rounds = [
            [cpu_s(checkout, command.split(), self.environment) for checkout in (ROOT, self.older)]
            for _ in range(1 + RUNS)
        ]
        now_s, older_s = map(statistics.median, zip(*rounds))
        timelimits.at_most(
            f"CPU time of `raftnet {command}` ({1000 * now_s:.0f} ms), relative to {COMMIT}",
            now_s / older_s,
            SHARE,
        )

    def test_enqueue(self):
        self.compare("enqueue x")
        with Client(self.cluster.endpoint) as client:
            self.assertEqual(client.queue("default").size().messages, 2 * (1 + RUNS))

    def test_status(self):
        self.compare("status")


if __name__ == "__main__":
    unittest.main()
