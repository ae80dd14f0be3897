"""The rates of workers, against those of release 5a991f6 and of other task queues.

.ci/measure workers         installs the other task queues and Redis
"""

import json
import tempfile
import unittest

from tests.support import timelimits
from tests.support.releases import RELEASES, unpack
from tests.tools.test_benchsecured import run_bench
from tools.benchmarks.loads.benchworkers import KINDS

COMMIT = "5a991f6"
GAINS = {"work": 1.8, "work-prefetch": 2.5, "consume": 3.5, "consume-async": 3.5}
AHEAD = (
    ("work", "celery"),
    ("work", "dramatiq"),
    ("work-prefetch", "huey"),
    ("task", "celery"),
    ("task", "dramatiq"),
)
TASK_SHARE = 0.85  # of the rate of a bare function


def bench_against_release(
    case: unittest.TestCase, *words: str, commit: str = COMMIT, nodes: int = 3
) -> dict[str, dict]:
    """Run bench.py against a release. Return its lines by their kind."""
    with tempfile.TemporaryDirectory() as folder:
        unpack(next(release for release in RELEASES if release.commit == commit), folder)
        return bench_lines(case, "--local", str(nodes), "--against", folder, *words)


def bench_lines(case: unittest.TestCase, *words: str) -> dict[str, dict]:
    """Run bench.py. Return its lines by their kind."""
    status, output, errors = run_bench(*words)
    print(output)
    case.assertEqual((status, errors), (0, ""))
    return {line["kind"]: line for line in map(json.loads, output.splitlines())}


class WorkerRatesTest(unittest.TestCase):
    def test_against_the_release_and_other_task_queues(self):
        lines = bench_against_release(
            self, "--work", "workers", "--runs", "5", "--kinds", ",".join(KINDS)
        )
        for kind, gain in GAINS.items():
            timelimits.at_least(
                f"{kind}: jobs per second, relative to {COMMIT}",
                lines[kind]["ratios"]["jobs_per_s"],
                gain,
            )
        timelimits.at_least(
            "task: jobs per second, relative to work",
            lines["task"]["jobs_per_s"] / lines["work"]["jobs_per_s"],
            TASK_SHARE,
        )
        for kind, peer in AHEAD:
            timelimits.at_least(
                f"{kind}: rate, compared with {peer} on a syncing Redis",
                lines[kind]["jobs_per_s"],
                lines[peer]["jobs_per_s"],
                "jobs/s",
            )


if __name__ == "__main__":
    unittest.main()
