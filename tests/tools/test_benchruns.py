"""The worker, backlog and snapshot loads of tools/bench.py: options, checks, and small runs."""

import argparse
import contextlib
import io
import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from raftnet.errors import RaftnetError
from tests.support import forks
from tests.support.timelimits import only_measured
from tests.tools.test_benchsecured import run_bench
from tools import bench
from tools.benchmarks.loads import benchusage, benchworkers
from tools.benchmarks.loads.benchbacklog import Bodies
from tools.benchmarks.loads.benchcheckouts import alternate, cluster_of
from tools.benchmarks.loads.benchusage import MIB
from tools.processes import NODE_PROGRAM, ROOT, NodeProcess

setUpModule = forks.instead_of_starts

on_linux = unittest.skipUnless(sys.platform == "linux", "the figures come from /proc")

# Takes one step for each byte of input. Its fork shares 30 MiB with it, and adds 10 MiB.
FORKING = """
import os, time
shared = b"x" * (30 << 20)
os.read(0, 1), os.write(1, b"."), os.read(0, 1)
if not os.fork():
    added = b"x" * (10 << 20)
    os.write(2, memoryview(added)[:2 << 20])
    while time.process_time() < 0.1:
        pass
    os.write(1, b"."), os.read(0, 1), os._exit(0)
os.wait(), os.write(1, b"."), os.read(0, 1)
"""


@on_linux
class OptionsTest(unittest.TestCase):
    def parse(self, words):
        with (
            mock.patch("sys.argv", ["bench.py", *words.split()]),
            mock.patch.object(bench, "_results", return_value=[]) as results,
        ):
            bench.main()
        return results.call_args.args[0]

    def test_defaults_depend_on_the_workload(self):
        for work, expected in (
            ("deq", (100, 1_000_000, 3, None)),
            ("backlog", (1024, 1_000_000, 1, ["plain", "ttl"])),
            ("workers", (100, None, 3, ["work", "work-prefetch", "consume", "consume-async"])),
        ):
            found = self.parse(f"--local 3 --work {work}")
            self.assertEqual((found.payload, found.fill, found.runs, found.kinds), expected)

    def test_bad_options(self):
        for words, complaint in (
            ("--reference --work backlog", "--work backlog needs --local N"),
            ("--local 1 --idle 0", "need --work workers or --work backlog"),
            ("--local 1 --work workers --idle 1", "--idle cannot be used with --work workers"),
            ("--local 1 --work backlog --clients 2", "--clients cannot be used"),
            ("--local 1 --work workers --seconds 2", "--seconds cannot be used"),
            ("--local 1 --work workers --kinds work,ttl", "unknown kind 'ttl'; choose from"),
            ("--local 1 --work workers --fill 199", "at least 200 messages"),
            ("--local 1 --work backlog --payload 9", "at least 10 bytes"),
            ("--local 1 --work snapshots --fill 5", "use --scale"),
            ("--local 1 --work snapshots --clients 5", "--clients cannot be used"),
            ("--local 1 --work snapshots --scale 0", "--scale 0 needs"),
            ("--local 1 --work snapshots --scale nan", "must be above 0"),
            ("--local 1 --scale 2", "--scale 2 needs --work snapshots"),
            ("--local 1 --shards 2 --against .", "--against needs --local N, and cannot"),
            (f"--local 1 --work snapshots --against {os.devnull}", "has no node.py"),
            (f"--local 1 --work backlog --against {os.devnull}", "has no node.py"),
        ):
            errors = io.StringIO()
            with self.subTest(words), contextlib.redirect_stderr(errors):
                self.assertRaises(SystemExit, self.parse, words)
                self.assertIn(complaint, errors.getvalue().splitlines()[-1])

    def test_a_missing_peer_is_reported_before_any_run(self):
        with (
            mock.patch("importlib.util.find_spec", return_value=None),
            mock.patch.object(benchworkers, "_Run", side_effect=AssertionError),
        ):
            found = run_bench("--local", "1", "--work", "workers", "--kinds", "work,huey")
        self.assertEqual(
            found,
            (
                1,
                "",
                ("bench.py: --kinds huey needs Python packages: run `pip install 'huey[redis]'`\n"),
            ),
        )


class ChecksTest(unittest.TestCase):
    def test_runs_alternate_and_ratios_compare_medians(self):
        calls = []
        rates = {
            ("own", False): [90, 10, 60],
            ("own", True): [20, 500, 30],
            ("peer", False): [3, 1, 2],
        }

        def measure(*run):
            calls.append(run)
            return {"rate": rates[run].pop()} | ({} if run[1] else {"newer": 1})

        own, peer = alternate(
            measure,
            argparse.Namespace(
                work="w", kinds=["own", "peer"], runs=3, against="older", payload=1, local=3
            ),
            ["peer"],
        )
        self.assertEqual(
            [other for kind, other in calls if kind == "own"],
            [False, True, True, False, False, True],
        )
        self.assertEqual([kind for kind, _ in calls], ["own", "own", "peer"] * 3)
        self.assertEqual(
            (own["rate"], own["against"], own["ratios"]), (60, {"rate": 30}, {"rate": 2.0})
        )
        self.assertEqual((peer["rate"], "ratios" in peer), (2, False))

    def test_every_job_must_be_done_once(self):
        def check(*numbers):
            benchworkers.check_done(b"".join(b"%010d" % number for number in numbers), 3)

        check(2, 0, 1)
        self.assertRaisesRegex(RaftnetError, "1 were not done and 1 were repeated", check, 0, 2, 2)
        self.assertRaisesRegex(RaftnetError, "0 were not done and 1 were", check, 0, 1, 2, 2)

    def test_a_drain_must_return_every_body_in_order(self):
        bodies = Bodies(3, 50)
        a, b, c = bodies

        def check(*found, removed=()):
            bodies.check([[SimpleNamespace(data=body)] for body in found], removed)

        self.assertEqual({len(body) for body in bodies}, {50})
        check(a, b, c)
        check(a, c, removed={1})
        for found, complaint in (
            ((a, c, b), "expected message 1"),
            ((a, b[:-1] + c[-1:], c), "expected message 1"),
            ((a, b), "ended before message 2"),
            ((a, b, c, c), "expected no more messages"),
        ):
            self.assertRaisesRegex(RaftnetError, complaint, check, *found)


@on_linux
class UsageTest(unittest.TestCase):
    def test_unnamed_files_count_once(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        before = benchusage.file_bytes(os.getpid(), folder)
        with open(f"{folder}/named", "wb") as named, tempfile.TemporaryFile(dir=folder) as unnamed:
            self.addCleanup(os.close, os.dup(unnamed.fileno()))
            for file, mib in ((named, 1), (unnamed, 2)):
                file.write(os.urandom(mib * MIB))
                file.flush()
            self.assertEqual(round((benchusage.file_bytes(os.getpid(), folder) - before) / MIB), 3)

    def test_the_peak_of_a_child_includes_memory_that_it_has_freed(self):
        with subprocess.Popen(
            [sys.executable, "-Sc", "b'x' * (30 << 20); input('.')"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as child:
            child.stdout.read(1)
            self.assertLess(benchusage.memory_bytes(child.pid), 30 * MIB)
            self.assertGreater(benchusage.child_peak_bytes(os.getpid()), 30 * MIB)
            child.communicate(b"\n")

    def test_a_fork_counts_while_it_runs_and_after_it_was_reaped(self):
        with (
            tempfile.TemporaryFile() as file,
            subprocess.Popen(
                [sys.executable, "-Sc", FORKING],
                stdin=subprocess.PIPE,
                bufsize=0,
                stdout=subprocess.PIPE,
                stderr=file,
            ) as parent,
        ):

            def step():
                parent.stdin.write(b".")
                parent.stdout.read(1)
                return benchusage.cpu_s(parent.pid), benchusage.written_bytes([parent.pid])

            before, running = step(), step()
            self.assertEqual(benchusage.child_peak_bytes(parent.pid) // (10 * MIB), 1)
            reaped = step()
            self.assertEqual(benchusage.descendants(parent.pid), [])
            own = benchusage.written_bytes([os.getpid()])
            os.write(file.fileno(), bytes(MIB))
            is_on_disk = benchusage.written_bytes([os.getpid()]) > own  # not so in a tmpfs
        for cpu_s, written in (running, reaped):
            self.assertGreater(cpu_s - before[0], 0.07)  # in clock ticks for a reaped child
            self.assertEqual((written - before[1]) // MIB, 2 * is_on_disk)

    def test_a_child_that_is_reaped_during_the_sum_counts_once(self):
        with (
            mock.patch.object(benchusage, "descendants", side_effect=[[2], [], [], []]),
            mock.patch.object(benchusage, "_cpu_s", side_effect=[10, 0, 15]),
        ):
            self.assertEqual(benchusage.total_cpu_s([1]), 15)


@on_linux
class RunsTest(unittest.TestCase):
    def lines(self, words):
        status, output, errors = run_bench("--local", "1", "--runs", "1", *words.split())
        self.assertEqual((status, errors), (0, ""))
        return [json.loads(line) for line in output.splitlines()]

    def check_workers(self, *kinds):
        self.enterContext(forks.none())  # a fork would ignore PYTHONPATH
        lines = self.lines(f"--work workers --clients 2 --fill 100 --kinds {','.join(kinds)}")
        self.assertEqual(
            [(line["kind"], line["jobs"]) for line in lines], [(kind, 100) for kind in kinds]
        )
        for line in lines:
            self.assertGreater(line["jobs_per_s"], 0)

    def test_consumers(self):
        self.check_workers("consume", "task")

    @only_measured
    def test_the_other_workers(self):
        self.check_workers("work", "work-prefetch", "consume-async", "task-keep")

    def test_backlog(self):
        (line,) = self.lines("--work backlog --kinds ttl --fill 200 --payload 10K --idle 1ms")
        self.assertGreaterEqual(line["peak_files_mib"], line["full_files_mib"])
        self.assertGreaterEqual(line["full_files_mib"], 2)
        for name in ("peak_memory_mib", "drained_memory_mib", "restart_s", "drained_restart_s"):
            self.assertGreater(line[name], 0, name)
        self.assertLessEqual({"inspect_ms", "page_ms", "cancel_ms", "drain_s"}, set(line))

    def test_snapshots(self):
        log = "".join(f"a snapshot; the fork took {ms} ms\n" for ms in (1.0, 12.5, 3.5, 40.0))
        with mock.patch.object(NodeProcess, "log_text", return_value=log):
            lines = {line["kind"]: line for line in self.lines("--work snapshots --scale 0.001")}
        self.assertEqual(lines["fork"]["fork_ms"], 12.5)
        for kind, names in {
            "put": "node_cpu_us_per_op",
            "lease-ack": "node_cpu_us_per_op",
            "keys": "store_s",
            "plain": "bodies_mib full_files_mib restart_cpu_s join_cpu_s",
            "ttl": "join_cpu_s",
            "traffic": "alone_cpu_s beside_cpu_s",
            "replay": "restart_cpu_s",
            "groups": "full_memory_mib drained_per_s",
            "fork": "longest_pause_ms",
        }.items():
            for name in names.split():
                self.assertGreater(lines[kind][name], 0, (kind, name))

    def test_tasks_steps_and_fan_out(self):
        self.enterContext(forks.none())
        lines = self.lines("--work tasks --kinds empty:auto,steps,fan-out --scale 0.01")
        self.assertEqual([line["calls"] for line in lines], [40, 10, 10])
        self.assertGreater(min(line["calls_per_s"] for line in lines), 0)

    def test_a_plain_workload_against_a_checkout(self):
        with mock.patch(
            "tools.benchmarks.loads.benchcheckouts.cluster_of", wraps=cluster_of
        ) as started:
            other = Path(self.enterContext(tempfile.TemporaryDirectory()))
            (other / "node.py").symlink_to(NODE_PROGRAM)
            (line,) = self.lines(f"--work put --seconds 0.2 --warmup 0 --against {other}")
        self.assertEqual([call.args[0] for call in started.call_args_list], [ROOT, str(other)])
        self.assertEqual((line["errors"], line["against"]["errors"]), (0, 0))

    def test_the_nodes_and_the_workers_are_those_of_the_checkout(self):
        checkout = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (checkout / "node.py").symlink_to(NODE_PROGRAM)
        (checkout / "raftnet.py").write_text("raise SystemExit('the other library')")
        with cluster_of(str(checkout), 1) as cluster:
            cluster.add("127.0.0.1:1", [])
            self.assertEqual(
                [node.command[1] for node in cluster.nodes], [str(checkout / "node.py")] * 2
            )
        with forks.none(), mock.patch("tools.benchmarks.loads.benchcheckouts.ROOT", str(checkout)):
            found = run_bench("--local", "1", "--work", "workers", "--clients", "1", "--fill", "50")
        self.assertEqual(found, (1, "", "bench.py: work: a worker exited: the other library\n"))


if __name__ == "__main__":
    unittest.main()
