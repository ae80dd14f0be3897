"""tools/compare.py: its arguments, its order of runs and its report. `.ci/measure peers` runs it
with real servers."""

import contextlib
import io
import sys
import unittest
from unittest import mock

from raftnet.errors import RaftnetError
from tools import compare
from tools.benchmarks.comparison.peer import Cluster

RATES = {"raftnet": [1_000, 23_456, 99_000], "etcd": [30_000, 40_000, 50_000]}


@unittest.skipUnless(sys.platform == "linux", "the tool needs Linux")
class CompareTest(unittest.TestCase):
    def setUp(self):
        self.runs = []
        peers = {
            name: peer._replace(start=lambda: contextlib.nullcontext(Cluster("", "1.2")))
            for name, peer in compare.PEERS.items()
        }
        self.enterContext(
            mock.patch.multiple(
                compare,
                PEERS=peers,
                run_load=self.run_load,
                build_generator=mock.DEFAULT,
                find_program=mock.DEFAULT,
                describe=lambda: {"cores": "2"},
                signal=mock.DEFAULT,
            )
        )

    def run_load(self, load, peer, *_):
        per_s = RATES[peer.name][self.runs.count((load, peer.name))]
        self.runs.append((load, peer.name))
        return {"per_s": per_s, "p50_ms": 10_000 / per_s, "p99_ms": per_s / 10_000}

    def main(self, *words):
        """Return the exit status, the lines of stdout, and the last line of stderr."""
        output, errors = io.StringIO(), io.StringIO()
        with (
            contextlib.redirect_stdout(output),
            contextlib.redirect_stderr(errors),
            mock.patch("sys.argv", ["compare.py", *words]),
        ):
            try:
                status = compare.main()
            except SystemExit as end:
                status = end.code
        return status, output.getvalue().splitlines(), errors.getvalue().splitlines()[-1]

    def test_the_report_has_medians_and_marks_the_best(self):
        status, lines, _ = self.main(
            "--systems=raftnet,etcd", "--loads=lone,clients,consumers", "--rounds=3"
        )
        self.assertEqual(
            (status, lines[:6]),
            (
                0,
                [
                    "| load | raftnet | etcd |",
                    "|---|---|---|",
                    "| one enqueue at a time, p50 latency | 0.43 ms | **0.25 ms** |",
                    "| one enqueue at a time, p99 latency | **2.35 ms** | 4.00 ms |",
                    "| 64 clients, one enqueue in flight each | 23,500/s | **40,000/s** |",
                    "| 32 producers and 32 consumers, acknowledged messages | **23,500/s** | - |",
                ],
            ),
        )
        self.assertIn("| raftnet 1.2 | an enqueue | the log, on two of three nodes |", lines)
        self.assertIn("| 64 clients, one enqueue in flight each | 0.59 |", lines)
        self.assertIn("| 32 producers and 32 consumers, acknowledged messages | - |", lines)

    def test_a_cluster_serves_one_run_unless_it_is_kept(self):
        start = mock.Mock(wraps=compare.PEERS["raftnet"].start)
        compare.PEERS["raftnet"] = compare.PEERS["raftnet"]._replace(start=start)
        self.main("--systems=raftnet", "--loads=lone", "--rounds=3")
        self.assertEqual(start.call_count, 3)
        self.main("--systems=raftnet", "--loads=clients,http", "--rounds=3", "--keep-clusters")
        self.assertEqual(start.call_count, 5)

    def test_the_systems_take_turns(self):
        self.main("--systems=raftnet,etcd", "--loads=http", "--rounds=2")
        self.assertEqual([name for _, name in self.runs], ["raftnet", "etcd", "etcd", "raftnet"])

    def test_nothing_runs_with_bad_arguments_or_a_missing_program(self):
        compare.find_program.side_effect = RaftnetError("etcd is not installed")
        for words, expected, text in (
            ("--rounds=0", 2, "above 0"),
            ("--against=nowhere", 2, "a checkout"),
            ("--loads=x", 2, "lone, "),
            ("--systems=nats --loads=http", 1, "add raftnet"),
            ("--systems=raftnet,etcd", 1, "not installed"),
        ):
            status, lines, error = self.main(*words.split())
            self.assertEqual((status, lines, self.runs), (expected, [], []))
            self.assertIn(text, error)
