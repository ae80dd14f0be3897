"""A fork behaves as the program that is started: tests may take one for the other."""

import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import unittest
from unittest import mock

from tests.support import forks
from tools.processes import ROOT

setUpModule = forks.instead_of_starts

SHOW = textwrap.dedent("""
    import os, sys
    print(sys.argv, __name__, os.getcwd(), os.environ.get("SHOWN"), sys.stdin.read())
    print("told", file=sys.stderr)
    print(sorted(map(int, os.listdir("/proc/self/fd")))[:-1])
    """)


@unittest.skipUnless(sys.platform == "linux", "forks are made on Linux only")
class ForkTest(unittest.TestCase):
    """Each command in both ways."""

    def both(self, *words: str, **options) -> subprocess.CompletedProcess:
        """What comes of it, which is the same."""
        options = {"capture_output": True, "timeout": 60, "input": b"given", "cwd": "/"} | options
        found = []
        for fork in ("1", "0"):
            with mock.patch.dict(os.environ, {forks.VARIABLE: fork}):
                found.append(subprocess.run([sys.executable, *words], check=False, **options))
        fork, started = found
        self.assertEqual(
            (fork.returncode, fork.stdout, fork.stderr),
            (started.returncode, started.stdout, started.stderr),
        )
        return fork

    def test_words_files_folder_and_environment(self):
        with tempfile.NamedTemporaryFile("w", suffix=".py") as file:
            file.write(SHOW)
            file.flush()
            self.assertIn(b"'a b'", self.both(file.name, "a b").stdout)
        done = self.both("-c", SHOW, env={"SHOWN": "this alone"}, pass_fds=[2])
        self.assertIn(b"this alone given", done.stdout)

    def test_ends(self):
        for code, status in (
            ("import sys; sys.exit('why')", 1),
            ("raise SystemExit(7)", 7),
            ("raise SystemExit", 0),
            ("", 0),
            ("import os, signal; os.kill(os.getpid(), signal.SIGKILL)", -signal.SIGKILL),
            ("import signal; signal.raise_signal(signal.SIGPIPE)", 0),
            ("import signal; signal.raise_signal(signal.SIGXFSZ)", 0),
        ):
            with self.subTest(code):
                self.assertEqual(self.both("-c", code).returncode, status)

    def test_the_programs(self):
        for program in ("node.py", "mqclient.py"):
            done = self.both(os.path.join(ROOT, program), "nonsense", "--nonsense")
            self.assertEqual(done.returncode, 2)

    def test_a_fork_starts_nothing(self):
        """Modules of the tests are there already."""
        code = "import sys; print('tests.support.test_forks' in sys.modules)"
        self.assertEqual(
            subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout,
            b"True\n",
        )


if __name__ == "__main__":
    unittest.main()
