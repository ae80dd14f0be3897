"""tools/count.py: bounds, strace's output, clean ends.

What the counts are is for the bounds file; here it is that they can be relied on. That they are
the same beside a busy process takes longer: long_busy_count.py.
"""

import contextlib
import glob
import io
import json
import os
import signal
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

from raftnet.errors import RaftnetError
from tests.support.systems import needs_proc
from tests.thorough import only_thorough
from tools import count
from tools.benchmarks.loads import countruns
from tools.benchmarks.loads.countsteps import MeasuredCluster
from tools.benchmarks.loads.counttrace import NoTraceError, Trace, read_trace
from tools.processes import ROOT, wait_until

ENDS_S = 120.0
SERIES = {series.name: series._replace(rounds=5) for series in countruns.SERIES}
FIGURES = {
    "nodes.put.turns": 7.0,
    "nodes.put.calls": 1116.73,
    "files.enqueue": 10,
    "nodes.put.syscalls": 33.03,
    "client.put.socket_bytes": 0.0,
}
TRACE = """\
10 poll([{fd=900, events=POLLIN}, {fd=6, events=POLLIN}], 2, 85) = 1 ([{fd=900, revents=POLLIN}])
10 sendto(13, "early", 5, 0, NULL, 0) = 5
10 recvfrom(900,  <unfinished ...>
11 pwrite64(5, "page"..., 208, 1136 <unfinished ...>
10 <... recvfrom resumed>"mark one", 200, 0, NULL, NULL) = 8
11 <... pwrite64 resumed>)           = 208
10 sendto(900, "{\\"turns\\": 44}", 13, 0, NULL, 0) = 13
10 epoll_wait(6, [{events=EPOLLIN}], 7, 0) = 1
10 sendto(13, "\\0= 7"..., 244, 0, NULL, 0 <unfinished ...>
11 fdatasync(5)                      = 0
10 <... sendto resumed>)             = 244
10 sendto(9, "x", 1, 0, NULL, 0)     = -1 EAGAIN (Resource temporarily unavailable)
10 recvfrom(900, "mark end", 200, 0, NULL, NULL) = 8
10 write(2, "late", 4)               = 4
"""


def process_of(folder: str) -> list[str]:
    """The processes with that folder in their command line."""
    found = []
    for path in glob.glob("/proc/[0-9]*/cmdline"):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            if os.fsencode(folder) in file.read():
                found.append(path)
    return found


class ArgumentsTest(unittest.TestCase):
    """What is refused at once."""

    def refuse(self, *words: str) -> tuple[int, str]:
        """The exit status, and the last line."""
        errors = io.StringIO()
        with contextlib.redirect_stderr(errors), mock.patch("sys.argv", ["count.py", *words]):
            try:
                status = count.main()
            except SystemExit as end:
                status = end.code
        return status, errors.getvalue().splitlines()[-1]

    @needs_proc
    def test_bad_arguments(self):
        for words, complaint in (
            (["--pairs", "2"], "requires --compare"),
            (["--compare", ROOT, "--pairs", "0"], "1 or more"),
            (["--compare", os.path.join(ROOT, "tests")], "it has no node.py"),
            (["--compare", ROOT, "--check", "x"], "not allowed with"),
            (["--functions", "0"], "1 or more"),
            (["--functions", "5", "--json"], "--json cannot be used with"),
            (["--check", "x", "--json"], "--json cannot be used with"),
            (["--write-bounds", "/nowhere/x"], "the directory of /nowhere/x does not exist"),
        ):
            with self.subTest(words):
                status, line = self.refuse(*words)
                self.assertEqual(status, 2)
                self.assertIn(complaint, line)

    def test_only_a_bounds_file_is_overwritten(self):
        with open(os.path.join(ROOT, "tools", "count-bounds.json"), encoding="utf-8") as file:
            bounds = file.read()
        for text, is_ours in (
            ("notes", False),
            ('{"port": 1}', False),
            (bounds, True),
            (bounds.replace("\n", "\n<<<<<<< HEAD\n", 1), True),
        ):
            with (
                self.subTest(text[:20]),
                tempfile.NamedTemporaryFile("w+") as file,
                mock.patch.object(count, "count", return_value=(FIGURES, "")),
            ):
                file.write(text)
                file.flush()
                with contextlib.suppress(count.RaftnetError):
                    count.write_bounds(file.name)
                file.seek(0)
                self.assertEqual(file.read() != text, is_ours)

    @needs_proc
    def test_files_that_are_no_bounds(self):
        for text, complaint in (
            ("{", "is not JSON"),
            ("{}", "contains no bounds"),
            ("[1]", "no bounds"),
            ('{"a": "b"}', "contains no bounds"),
        ):
            with self.subTest(text), tempfile.NamedTemporaryFile("w") as file:
                file.write(text)
                file.flush()
                status, line = self.refuse("--check", file.name)
                self.assertEqual(status, 1)
                self.assertIn(complaint, line)
        self.assertEqual(
            self.refuse("--check", os.path.join(ROOT, "nothing")),
            (1, f"count.py: {ROOT}/nothing: No such file or directory"),
        )


class BoundsTest(unittest.TestCase):
    """`--check` without a cluster."""

    def check(self, figures: dict, missing: str = "") -> tuple[int, list[str]]:
        """The exit status and what is said, with bounds that follow from FIGURES."""
        said = io.StringIO()
        with tempfile.NamedTemporaryFile("r") as file, contextlib.redirect_stdout(said):
            with mock.patch.object(count, "count", return_value=(FIGURES, "")):
                self.assertEqual(count.write_bounds(file.name), 0)
            with mock.patch.object(count, "count", return_value=(figures, missing)):
                status = count.check(file.name)
        return status, said.getvalue().splitlines()

    def test_four_percent_above(self):
        for name, bound in count.bounds_of(FIGURES).items():
            self.assertGreaterEqual(bound, 1.04 * FIGURES[name])
            self.assertLessEqual(bound, 1.042 * FIGURES[name])

    def test_what_is_within(self):
        figures = {name: 1.03 * value for name, value in FIGURES.items()}
        self.assertEqual(self.check(figures), (0, ["5 counts are within their bounds"]))

    def test_each_that_is_above(self):
        figures = FIGURES | {"nodes.put.turns": 8.0, "files.enqueue": 11}
        self.assertEqual(
            self.check(figures),
            (
                1,
                [
                    "files.enqueue is 11, above its bound of 10.40",
                    "nodes.put.turns is 8, above its bound of 7.280",
                ],
            ),
        )

    def test_a_write_and_its_sync_count_as_one_synced_write(self):
        self.assertEqual(read_trace(UNSYNCED_LOG_TRACE), read_trace(LOG_TRACE))

    def test_without_strace(self):
        figures = {
            name: value for name, value in FIGURES.items() if not name.endswith(countruns.TRACED)
        }
        self.assertEqual(
            self.check(figures, "no strace"),
            (0, ["skipped: no strace", "3 counts are within their bounds"]),
        )
        self.assertEqual(self.check(figures)[0], 1)

    def test_bounds_and_figures_that_do_not_belong_together(self):
        status, lines = self.check({"new": 1.0} | dict(list(FIGURES.items())[1:]))
        self.assertEqual(status, 1)
        self.assertIn("new has no bound", lines[0])
        self.assertIn("nodes.put.turns is no longer measured", lines[1])

    def test_a_bound_that_should_follow(self):
        status, lines = self.check(FIGURES | {"nodes.put.turns": 5.0})
        self.assertEqual(status, 0)
        self.assertRegex(lines[0], "lower the bounds with --write-bounds .*: nodes.put.turns$")

    def test_the_file_in_the_repository_fits(self):
        bounds = count.read_bounds(os.path.join(ROOT, "tools", "count-bounds.json"))
        for series in countruns.SERIES:
            self.assertIn(f"nodes.{series.name}.turns", bounds)
        self.assertEqual([name for name in bounds if name.endswith("cpu_us")], [])


# The second write to the log adds room for later records.
LOG_TRACE = """\
10 recvfrom(900, "mark log", 200, 0, NULL, NULL) = 8
10 pwritev2(5, [{iov_base="RREC"..., iov_len=200}], 1, 1000, RWF_DSYNC) = 200
10 pwritev2(5, [{iov_base="RREC"..., iov_len=4396}], 1, 1200, RWF_DSYNC <unfinished ...>
10 <... pwritev2 resumed>)            = 4396
10 pwritev2(5, [{iov_base="RREC"..., iov_len=200}], 1, 1500, RWF_DSYNC) = 200
"""
UNSYNCED_LOG_TRACE = """\
10 recvfrom(900, "mark log", 200, 0, NULL, NULL) = 8
10 pwrite64(5, "RREC"..., 200, 1000) = 200
10 fdatasync(5) = 0
10 pwrite64(5, "RREC"..., 4396, 1200 <unfinished ...>
10 <... pwrite64 resumed>)            = 4396
10 fdatasync(5) = 0
10 pwrite64(5, "RREC"..., 200, 1500) = 200
10 fdatasync(5) = 0
"""


class TraceTest(unittest.TestCase):
    """strace's output, and strace itself."""

    def test_what_is_counted(self):
        self.assertEqual(
            read_trace(TRACE),
            {
                "one": {"syscalls": 4, "socket_bytes": 244, "file_bytes": 208},
                "end": {"syscalls": 1, "file_bytes": 4},
            },
        )

    def test_room_in_a_log_is_not_counted(self):
        self.assertEqual(read_trace(LOG_TRACE), {"log": {"syscalls": 3, "file_bytes": 500}})

    def test_a_write_and_its_sync_count_as_one_synced_write(self):
        self.assertEqual(read_trace(UNSYNCED_LOG_TRACE), read_trace(LOG_TRACE))

    def test_without_strace(self):
        with mock.patch("shutil.which", return_value=None), self.assertRaises(NoTraceError):
            Trace(os.getpid(), os.devnull)

    @needs_proc
    def test_where_it_may_not_look(self):
        with tempfile.TemporaryDirectory() as folder:
            refusing = os.path.join(folder, "strace")
            with open(refusing, "w", encoding="ascii") as file:
                file.write("#!/bin/sh\necho 'attach: Operation not permitted' >&2\nexit 1\n")
            os.chmod(refusing, 0o755)
            with (
                mock.patch("shutil.which", return_value=refusing),
                self.assertRaisesRegex(NoTraceError, "Operation not permitted"),
            ):
                Trace(os.getpid(), os.devnull)


@unittest.skipUnless(sys.platform == "linux", "needs Linux")
class ClusterTest(unittest.TestCase):
    """Real nodes."""

    @only_thorough
    def test_strace_misses_no_mark(self):
        with MeasuredCluster(ROOT, "steps") as cluster:
            cluster.begin()
            with countruns._client(cluster) as pid:
                for _ in range(8):  # where it finds the process differs
                    try:
                        with countruns._traced(cluster, pid) as trace:
                            countruns._ask_client(cluster, pid, "kv_put", 2)
                            counts = trace.counts()
                    except NoTraceError as error:
                        self.skipTest(str(error))
                    self.assertGreater(counts["kv_put 2"]["syscalls"], 0)
                    self.assertGreater(counts["kv_put 2"]["socket_bytes"], 200)

    def test_ctrl_c_leaves_nothing_behind(self):
        for number in (signal.SIGINT, signal.SIGTERM):
            with self.subTest(number):
                self.interrupt(number)

    def interrupt(self, number: int) -> None:
        """Send a running count.py that signal."""
        with tempfile.TemporaryDirectory() as folder:
            process = subprocess.Popen(
                [sys.executable, os.path.join(ROOT, "tools", "count.py")],
                env=os.environ | {"TMPDIR": folder},
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            try:
                wait_until(lambda: len(process_of(folder)) == 3, ENDS_S, "three nodes run")
                process.send_signal(number)
                output = process.communicate(timeout=ENDS_S)
            finally:
                process.kill()
            self.assertEqual((process.returncode, output), (130, (b"", b"")))
            self.assertEqual((process_of(folder), os.listdir(folder)), ([], []))

    def test_a_node_that_does_not_start(self):
        with tempfile.TemporaryDirectory() as folder:
            with open(os.path.join(folder, "node.py"), "w", encoding="ascii") as file:
                file.write("raise SystemExit('this version is broken')\n")
            with (
                self.assertRaisesRegex(RaftnetError, "this version is broken"),
                MeasuredCluster(folder, "calls") as cluster,
            ):
                cluster.begin()


class TableTest(unittest.TestCase):
    """What is printed."""

    def test_a_line_an_operation(self):
        lines = count.table(
            {
                "nodes.put.turns": 7.0,
                "nodes.put.calls": 1116.73,
                "files.enqueue": 10,
                "files.membership": 21,
            }
        ).splitlines()
        self.assertEqual(len(lines), 1 + len(countruns.SERIES) + 3 + 2)
        put = next(line for line in lines if line.startswith("key put"))
        self.assertEqual(put.split()[-7:], ["7", "1117", "-", "-", "-", "-", "-"])

    def test_ratios(self):
        old, new = {"files.enqueue": 10, "a": 2.0, "gone": 1.0}, {"files.enqueue": 5, "a": 3.0}
        cpu = iter(
            [{"cpu": 1.0}, {"cpu": 2.0}, {"cpu": 9.0}, {"cpu": 3.0}, {"cpu": 1.0}, {"cpu": 4.0}]
        )  # old new, new old, old new
        with (
            mock.patch.object(count, "count", side_effect=[(old, ""), (new, "")]),
            mock.patch.object(count, "again", side_effect=lambda *_: next(cpu)),
        ):
            ratios, _ = count.compare("/old", 3)
        self.assertEqual(ratios, {"files.enqueue": 0.5, "a": 1.5, "cpu": 3.0})
        json.dumps(ratios)


if __name__ == "__main__":
    unittest.main()
