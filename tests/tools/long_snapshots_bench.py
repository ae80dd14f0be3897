"""The costs of snapshots and of a backlog, and all other rates, against those of release 962a945.

    .ci/measure snapshots
    RAFTNET_MEASURE=/dev/stdout python3 -m unittest tests.tools.long_snapshots_bench -k groups

The loads with a large backlog run on one node, because each node does the same work for them.
"""

import unittest

from tests.support import timelimits
from tests.tools.long_workers_bench import bench_against_release, bench_lines

COMMIT = "962a945"
RATE_MIN = 0.95
RATES = (
    "--clients 1 --outstanding 1",
    "--clients 64 --outstanding 1",
    "--clients 64 --outstanding 1 --work enq-deq",
    "--work enq",
    "--subscribers 10",
    "--clients 2 --outstanding 20 --batch 100",
    "--work deq",
    "--work get",
    "--work cas",
    "--work execute --fill 150000",
    "--work job --fill 200000",
)


class _Case(unittest.TestCase):
    def lines(self, words: str, nodes: int = 3) -> dict[str, dict]:
        return bench_against_release(self, *words.split(), commit=COMMIT, nodes=nodes)

    def at_least(self, name: str, line: dict, figure: str, limit: float) -> None:
        timelimits.at_least(_name(name, line, figure), line["ratios"][figure], limit)

    def measure(self, kind: str, nodes: int = 1, **ratios_max: float) -> dict:
        line = self.lines(f"--work snapshots --runs 3 --kinds {kind}", nodes)[kind]
        for figure, limit in ratios_max.items():
            timelimits.at_most(_name(kind, line, figure), line["ratios"][figure], limit)
        return line

    def measure_alone(self, kind: str, runs: int) -> dict:
        """For limits that do not refer to the release."""
        words = f"--local 1 --work snapshots --runs {runs} --kinds {kind}"
        return bench_lines(self, *words.split())[kind]


def _name(name: str, line: dict, figure: str) -> str:
    return (
        f"{name}: {figure} of {line[figure]:,}, relative to {line['against'][figure]:,} in {COMMIT}"
    )


class OperationsTest(_Case):
    def test_puts(self):
        self.measure("put", 3, node_cpu_us_per_op=0.55)

    def test_leases_and_acks(self):
        self.measure("lease-ack", 3, node_cpu_us_per_op=0.65)

    def test_keys(self):
        self.measure("keys", 3, store_s=0.6)

    def test_groups(self):
        self.at_least("groups", self.measure("groups", full_memory_mib=0.5), "drained_per_s", 0.7)

    def test_fork(self):
        line = self.measure_alone("fork", runs=1)
        timelimits.at_least("fork: memory of the node", line["full_memory_mib"], 954, "MiB")
        timelimits.at_most(
            f"fork: pause of the event loop ({line['longest_pause_ms']} ms between two answers)",
            line["fork_ms"],
            50,
            "ms",
        )


class BacklogTest(_Case):
    def test_backlog(self):
        for kind in ("plain", "ttl"):
            line = self.measure(kind, restart_cpu_s=0.4, join_cpu_s=1)
            for figure, limit in (("full_files_mib", 1.25), ("restart_written_mib", 0.05)):
                timelimits.at_most(
                    f"{kind}: {figure} of {line[figure]:,}, relative to the bodies",
                    line[figure] / line["bodies_mib"],
                    limit,
                )

    def test_traffic(self):
        line = self.measure_alone("traffic", runs=3)
        for figure, limit in (("cpu_s", 1.15), ("written_mib", 1.4)):
            beside, alone = line[f"beside_{figure}"], line[f"alone_{figure}"]
            timelimits.at_most(
                f"traffic: {figure} of {beside:,} beside a backlog, relative to {alone:,} without",
                beside / alone,
                limit,
            )

    def test_replay(self):
        self.measure("replay", restart_cpu_s=0.2)


class RatesTest(_Case):
    def test_workers(self):
        for kind, line in self.lines("--work workers --runs 5").items():
            self.at_least(kind, line, "jobs_per_s", 1.5 if kind == "work-prefetch" else RATE_MIN)

    def test_other_loads(self):
        for words in RATES:
            (line,) = self.lines(f"{words} --runs 5 --seconds 1.5 --warmup 0.3").values()
            self.assertEqual((line["errors"], line["against"]["errors"]), (0, 0), words)
            self.at_least(words, line, "ops_per_s", RATE_MIN)


if __name__ == "__main__":
    unittest.main()
