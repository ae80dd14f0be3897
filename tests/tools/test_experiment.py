"""tools/experiment.py without nodes: its report and plots out of recorded results, what it refuses,
and how it ends early. long_experiment_run.py has it whole, on real processes."""

import contextlib
import io
import json
import os
import re
import tempfile
import unittest
from itertools import pairwise
from unittest import mock
from xml.etree import ElementTree

from raftnet.errors import RaftnetError
from tests.tools.experimentresults import results
from tools import experiment
from tools.benchmarks.experiments import chart, figures, report
from tools.benchmarks.experiments.etcdsystem import _Gateway
from tools.benchmarks.experiments.load import Ack
from tools.benchmarks.experiments.plan import FULL, QUICK
from tools.benchmarks.experiments.redissystem import _Pipeline, command

_SVG = "{http://www.w3.org/2000/svg}"


class Folder(unittest.TestCase):
    """Tests that write a report."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())

    def read(self, name: str) -> str:
        with open(os.path.join(self.folder, name), encoding="utf-8") as file:
            return file.read()


class ReportTest(Folder):
    """Everything out of recorded results."""

    def test_all_that_was_measured_is_told(self):
        for systems in (1, 2):
            found = results(systems)
            text = self.read(os.path.basename(report.write(found, self.folder)))
            for title in report.TITLES.values():
                self.assertIn(f"\n## {title}\n", text)
            for words in (
                ("All 3 nodes hold the same data, which matches the acknowledged writes exactly."),
                "2 x kill -9 of the leader",
                "| cores | 2 |",
                "seed 7",
                "| raftnet | 7 | 2.8 ms | 21 ms | 1,287 | 2.8 ms | 21 ms | 560 us |",
                "| 1,000 | 12 / 100 | 1,026 / 1,114 | - |",
                "| new leader elected | 20 ms | 22 ms | 24 ms | 24 ms | 5 |",
                "The load average was 0.5 before and 1.5 after",
                "--quick --only recovery`",
                "- Amounts of more than 64 MiB.",
            ):
                self.assertIn(words, text)
            self.assertEqual("etcd" in text, systems == 2)
            self.assertEqual(json.loads(self.read(report.RESULTS)), found)
            self.assertIn("raftnet,3,alone,1,2,3002,1.2", self.read("nodes.csv").replace("\r", ""))
            pictures = re.findall(r"!\[.+\]\((.+)\)", text)
            self.assertEqual(len(pictures), 2 + 3 * systems)
            for picture in pictures:
                self.check_drawing(self.read(picture))

    def check_drawing(self, text: str):
        """It has both sets of colours, and all of it is within its frame."""
        root = ElementTree.fromstring(text)
        width, height = (float(root.get(name)) for name in ("width", "height"))
        self.assertIn("@media(prefers-color-scheme:dark)", root.findtext(f"{_SVG}style"))
        self.assertTrue(root.findtext(f"{_SVG}title"))
        places = [
            (float(node.get(x)), float(node.get(y)))
            for node in root.iter()
            for x, y in (("x", "y"), ("cx", "cy"), ("x1", "y1"), ("x2", "y2"))
            if node.get(x)
        ]
        places += [
            tuple(map(float, pair.split(",")))
            for node in root.iter()
            for pair in (node.get("points") or "").split()
        ]
        self.assertGreater(len(places), 20)
        for x, y in places:
            self.assertTrue(0 <= x <= width and 0 <= y <= height, (x, y))

    def test_differences_are_told(self):
        for column, wrong in (
            ("missing", 1),
            ("different", 1),
            ("queue_differs", True),
            ("digest", "0"),
        ):
            found = results()
            found["rows"]["consistency"][1][column] = wrong
            report.write(found, self.folder)
            self.assertIn(
                "do not match the acknowledged writes, or the digests differ",
                self.read(report.REPORT),
                column,
            )

    def test_a_busy_machine_is_told(self):
        for percent, is_told in ((3, False), (40, True)):
            found = results()
            found["measurements"]["recovery"]["others_percent"] = percent
            found["measurements"]["amounts"]["others_percent"] = percent
            report.write(found, self.folder)
            self.assertEqual(self.read(report.REPORT).count("busy with other programs"), is_told)

    def test_one_that_was_cut_short(self):
        found = results()
        found["cut_short"] = "it was interrupted"
        found["rows"] = {"nodes": found["rows"]["nodes"][:1]}
        found["measurements"] = {"adding": found["measurements"]["adding"]}
        text = self.read(os.path.basename(report.write(found, self.folder)))
        self.assertIn("**This report is incomplete:** it was interrupted.", text)
        self.assertIn("(nodes.svg)", text)
        self.assertNotIn("## 1.", text)


class ChartTest(unittest.TestCase):
    def test_axes_have_room_for_all_values_and_round_ticks(self):
        for values, ticks in (
            ((0, 4697), (0, 1000, 2000, 3000, 4000, 5000)),
            ((0.0,), None),
            ((0.3, 1.1), (0, 0.25, 0.5, 0.75, 1, 1.25)),
        ):
            axis = chart.linear("s", values)
            self.assertTrue(all(0 <= axis.share(value) <= 1 for value in values))
            self.assertGreaterEqual(axis.high, max(values))
            if ticks:
                self.assertEqual(axis.ticks, ticks)
        for values, ticks in (
            ((2, 30_000), (1, 10, 100, 1000, 10_000, 100_000)),
            ((3, 40), (2, 5, 10, 20, 50)),
            ((5, 5), (5, 10)),
            ((0.4, 0.9), (0.2, 0.5, 1)),
            ((0,), (1, 2)),
        ):
            axis = chart.logarithmic("ms", values)
            self.assertEqual([round(tick, 9) for tick in axis.ticks], list(ticks), values)

    def test_names_of_lines_keep_apart(self):
        found = chart._apart([50, 50, 51, 10, 99], 0, 100, 17)
        ordered = sorted(found)
        self.assertTrue(all(b - a >= 17 - 1e-9 for a, b in pairwise(ordered)))
        self.assertTrue(0 <= ordered[0] and ordered[-1] <= 100)


class FiguresTest(unittest.TestCase):
    def test_of_a_window(self):
        acks = [Ack(at_s=0.1 * place, latency_s=place / 1000, writes=2) for place in range(20)]
        found = figures.of_window(acks, 0.95, 1.95)
        self.assertEqual(found, {"per_s": 20, "p50_ms": 14.0, "p99_ms": 19.0})
        self.assertAlmostEqual(figures.longest_gap_s(acks[:5] + acks[9:], 0.0, 1.9), 0.5)
        self.assertEqual(figures.of_window([], 0, 1), {"per_s": 0, "p50_ms": 0.0, "p99_ms": 0.0})


class ConversationsTest(unittest.TestCase):
    """The protocols of the others: answers in pieces, and what is sent again."""

    def converse(self, talk, answer: bytes, refusal: bytes):
        talk.submit([(b"a", b"1"), (b"b", None), (b"c", b"3")])
        first = talk.output()
        self.assertEqual(talk.output(), b"")
        counts = [talk.receive(bytes([byte])) for byte in answer * 2]
        self.assertEqual(sum(counts), 2)
        talk.lost()
        again = talk.output()
        self.assertTrue(again and first.endswith(again))
        with self.assertRaises((RaftnetError, ConnectionError)):
            talk.receive(refusal)

    def test_redis(self):
        self.converse(_Pipeline(), b"+OK\r\n", b"-READONLY no\r\n")
        self.assertEqual(command(b"DEL", b"a"), b"*2\r\n$3\r\nDEL\r\n$1\r\na\r\n")

    def test_etcd(self):
        for rest in (
            b"Content-Length: 2\r\n\r\n{}",
            b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
        ):
            self.converse(
                _Gateway(),
                b"HTTP/1.1 200 OK\r\n" + rest,
                b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n",
            )


class PlanTest(unittest.TestCase):
    def test_a_share_is_less_and_never_nothing(self):
        for plan in (FULL, QUICK):
            less = plan.scaled(0.01)
            self.assertLess(less.bytes_max, plan.bytes_max)
            self.assertTrue(less.items and less.sizes and less.rounds and less.faults)
            self.assertGreater(less.changing_nodes, 3, "no node would be removed")


class CommandTest(Folder):
    """The command line, with measurements that take no time."""

    def run_it(self, *words: str, measure=lambda experiment: None) -> tuple[int, str, str]:
        """The exit status, stdout and stderr."""
        output, errors = io.StringIO(), io.StringIO()
        with (
            contextlib.redirect_stdout(output),
            contextlib.redirect_stderr(errors),
            mock.patch("sys.argv", ["experiment.py", *words]),
            mock.patch("signal.signal"),
            mock.patch.object(experiment.machine, "describe", return_value={"cores": "2"}),
            mock.patch.dict(experiment.MEASUREMENTS, {"recovery": [measure]}),
        ):
            try:
                status = experiment.main()
            except SystemExit as end:
                status = end.code
        return status, output.getvalue(), errors.getvalue()

    def test_bad_arguments(self):
        path = os.path.join(self.folder, "file")
        for words, complaint in (
            (
                ["--only", "recovery,all"],
                "expected one of consistency, adding, removing, amounts, recovery, got 'all'",
            ),
            (["--share", "0"], "above 0 and at most 1"),
            (["--share", "x"], "above 0 and at most"),
            (["--out", f"{path}/x"], "Not a directory"),
        ):
            with open(path, "w", encoding="utf-8"):
                status, _, errors = self.run_it(*words)
            self.assertEqual(status, 2)
            self.assertIn(complaint, errors.splitlines()[-1])

    def test_a_peer_that_is_not_installed(self):
        with mock.patch("shutil.which", return_value=None):
            status, _, errors = self.run_it("--peer", "redis", "--out", self.folder)
        self.assertEqual(status, 2)
        self.assertIn("the program redis-server is not installed", errors)

    def test_files_with_the_names_of_results_are_kept(self):
        with tempfile.TemporaryDirectory() as other:
            report.write(results(2), other)
            names = os.listdir(other)
        for name in (*names, "other.csv"):
            with self.subTest(name), tempfile.TemporaryDirectory() as self.folder:
                with open(os.path.join(self.folder, name), "w", encoding="utf-8") as file:
                    file.write("mine")
                status = self.run_it("--only", "recovery", "--out", self.folder)[0]
                self.assertEqual((status, self.read(name)), (2 if name in names else 0, "mine"))

    def test_an_earlier_report_is_kept(self):
        words = ["--only", "recovery", "--seed", "5", "--out", self.folder]
        status, output, _ = self.run_it(*words)
        self.assertEqual((status, output), (0, f"{self.folder}/report.md\n"))
        before = self.read(report.REPORT)
        self.assertIn("seed 5", before)
        self.assertIn("\npython3 tools/experiment.py --seed 5 --only recovery\n", before)
        status, _, errors = self.run_it(*words)
        self.assertEqual(status, 2)
        self.assertIn("choose another directory", errors)
        self.assertEqual(self.read(report.REPORT), before)

    def test_ctrl_c_and_failures_leave_a_report_of_what_there_was(self):
        row = results()["rows"]["recovery"][0]
        for error, status, words in (
            (KeyboardInterrupt(), 130, "This report is incomplete"),
            (RaftnetError("no leader"), 1, "The measurement stopped early:** no leader"),
        ):

            def measure(found, error=error):
                found.add("recovery", **row)
                raise error

            with tempfile.TemporaryDirectory() as folder:
                self.folder = folder
                self.assertEqual(
                    self.run_it("--only", "recovery", "--out", folder, measure=measure)[0], status
                )
                self.assertIn(words, self.read(report.REPORT))
                self.assertIn("new leader elected | 20 ms", self.read(report.REPORT))


if __name__ == "__main__":
    unittest.main()
