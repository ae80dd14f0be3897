"""The CPU time of `raftnet enqueue x`, against a commit that imports all modules at start-up.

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
from tests.upgrade.programs import LAST_RELEASE, unpack
from tools.processes import ROOT, LocalCluster, own_environment

COMMIT = "1a4ef7b"
SHARE = 0.85
RUNS = 21
WAIT_S = 60


def enqueue_cpu_s(checkout: str, environment: dict[str, str]) -> float:
    """Run the checkout's command once, and return its CPU time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(
        [sys.executable, "-m", "raftnet", "enqueue", "x"],
        cwd=checkout,
        env=environment,
        stdout=subprocess.DEVNULL,
        timeout=WAIT_S,
        check=True,
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


class StartUpTest(unittest.TestCase):
    def test_enqueue(self):
        older, cache = (self.enterContext(tempfile.TemporaryDirectory()) for _ in range(2))
        unpack(LAST_RELEASE._replace(commit=COMMIT), older)
        cluster = self.enterContext(LocalCluster(1)).start()
        environment = own_environment() | {
            "RAFTNET_SERVERS": cluster.addresses[0],
            "PYTHONPYCACHEPREFIX": cache,
            "PYTHONDONTWRITEBYTECODE": "",
        }
        # The first round fills the bytecode cache.
        _, *rounds = [
            [enqueue_cpu_s(checkout, environment) for checkout in (ROOT, older)]
            for _ in range(1 + RUNS)
        ]
        with Client(cluster.endpoint) as client:
            self.assertEqual(client.queue("default").size().messages, 2 * (1 + RUNS))
        now_s, older_s = map(statistics.median, zip(*rounds))
        timelimits.at_most(
            f"CPU time of `raftnet enqueue x` ({1000 * now_s:.0f} ms), relative to {COMMIT}",
            now_s / older_s,
            SHARE,
        )


if __name__ == "__main__":
    unittest.main()
