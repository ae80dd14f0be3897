"""The library and mqclient.py where Python lacks what it lacks on Windows (windows.py imitates it),
with a real cluster."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import unittest
import urllib.request

from raftnet.client import Client
from tests.thorough import only_thorough
from tools.processes import HOST, ROOT, LocalCluster, free_ports

LIMIT_S = 60
WINDOWS = os.path.join(ROOT, "tests/environments/platforms/windows.py")
_PROMPT = """
import argparse, sys, threading
sys.path.insert(1, "tests/environments/platforms")
import windows
windows.become_windows()
from raftnet.client import Client
from raftnet.cli.output import Output
from raftnet.cli.shell import Prompt
with Client(["{server}"]) as client:
    loop = client.queue("loop").consume()
    threading.Timer(0.1, loop.stop).start()
    assert not list(loop)
    options = argparse.Namespace(servers=["{server}"], timeout=20.0, no_redirect=False)
    prompt = Prompt(client, options, Output(sys.stdout.buffer, sys.stderr))
    prompt.use_rawinput = False
    sys.exit(prompt.loop())
"""


def start(*words: str) -> subprocess.Popen:
    """A program there."""
    return subprocess.Popen(
        [sys.executable, *([] if words[0] == "-c" else [WINDOWS]), *words],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=ROOT,
    )


def run(*words: str, given: bytes = b"") -> tuple[int, bytes, bytes]:
    """Its exit status, stdout and stderr."""
    with start(*words) as process:
        try:
            output, errors = process.communicate(given, LIMIT_S)
        finally:
            process.kill()
    return process.returncode, output, errors


class WithoutACluster(unittest.TestCase):
    def test_node_says_what_it_needs(self):
        for words in (["node.py", "--help"], ["tools/localcluster.py"], ["tools/bench.py"]):
            with self.subTest(words):
                status, output, errors = run(*words)
                self.assertEqual((status, output), (1, b""))
                self.assertRegex(errors, rb"\A[^\n]*requires? Linux, macOS or WSL[^\n]*\n\Z")

    def test_the_other_tools(self):
        status, frame, errors = run("tools/encode.py", "enqueue", "-", given=b"hello\r\n")
        self.assertEqual((status, errors), (0, b""))
        status, text, errors = run("tools/decode.py", given=frame)
        self.assertEqual((status, errors), (0, b""))
        self.assertIn(b'"hello"', text)

    def test_the_web_process(self):
        servers = f"{HOST}:{free_ports(1)[0]}"
        with start("tools/dashboard.py", "--listen", "0", "-s", servers) as web:
            try:
                url = web.stdout.readline().decode().split()[-1]
                with urllib.request.urlopen(url + "openapi.json", timeout=LIMIT_S) as answer:
                    self.assertEqual(answer.status, 200)
                web.send_signal(signal.SIGINT)
                self.assertEqual(web.communicate(timeout=LIMIT_S), (b"", b""))
                self.assertEqual(web.returncode, 0)
            finally:
                web.kill()


class WithACluster(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = LocalCluster(1)
        cls.addClassCleanup(cluster.close)
        cluster.start()
        (cls.server,) = cluster.addresses

    def ask(self, *words: str, given: bytes = b"") -> bytes:
        """What mqclient.py prints."""
        status, output, errors = run("mqclient.py", "-s", self.server, *words, given=given)
        self.assertEqual((status, errors), (0, b""), words)
        return output

    @only_thorough
    def test_commands(self):
        self.ask("enqueue", "-q", "first", "hello", "world")
        self.assertEqual(self.ask("dequeue", "-q", "first", "-n", "2"), b"hello\nworld\n")
        wanted = {"do": [{"enqueue": "first", "messages": ["x"]}, {"put": "k", "value": "v"}]}
        self.assertIn(b"version", self.ask("execute", "-", given=json.dumps(wanted).encode()))
        self.assertEqual(
            self.ask("watch", "key", "k", "--count", "1").split(b"\t")[1:3], [b"put", b"k"]
        )
        self.assertIn(b"leader", self.ask("status"))
        self.assertEqual(self.ask("dequeue", "-q", "first", "--wait", "2"), b"x\n")
        # so long that the node is asked for a sign of life
        self.assertEqual(run("mqclient.py", "-s", self.server, "dequeue", "--wait", "1")[0], 3)

    def test_lines_of_stdin(self):
        """The ids come while stdin is open still; a line ends with CR LF."""
        with start("mqclient.py", "-s", self.server, "enqueue", "-q", "lines", "-") as process:
            try:
                for line in (b"one\r\n", b"two\r\nthree\n"):
                    process.stdin.write(line)
                    process.stdin.flush()
                    for _ in range(line.count(b"\n")):
                        self.assertTrue(process.stdout.readline().strip().isdigit())
                output, errors = process.communicate(b"last", LIMIT_S)
            finally:
                process.kill()
        self.assertEqual((process.returncode, errors, len(output.split())), (0, b"", 1))
        with Client([self.server]) as client:
            messages = client.queue("lines").dequeue_many(9)
        self.assertEqual(
            [message.data for message in messages], [b"one", b"two", b"three", b"last"]
        )

    def test_many_lines_of_stdin(self):
        ids = self.ask("enqueue", "-q", "many", "-", given=b"x\r\n" * 5_000)
        self.assertEqual(len(ids.split()), 5_000)

    def test_a_loop_that_is_stopped_and_the_prompt(self):
        status, output, errors = run(
            "-c",
            _PROMPT.format(server=self.server),
            given=b"enqueue -q prompt hello\ndequeue -q prompt\nexit\n",
        )
        self.assertEqual((status, errors), (0, b""))
        self.assertIn(b"hello\n", output)

    @only_thorough
    def test_a_backup(self):
        with tempfile.TemporaryDirectory() as folder:
            path = os.path.join(folder, "saved")
            self.ask("backup", path)
            self.ask("backup", path, "--force")
            self.assertEqual(os.listdir(folder), ["saved"])
            status, text, errors = run("tools/decode.py", "snapshot", path)
            self.assertEqual((status, errors), (0, b""))
            self.assertIn(b"up to entry", text)
            with open(path + ".partial", "wb"):
                status, _, errors = run("mqclient.py", "-s", self.server, "backup", path, "--force")
            self.assertEqual(status, 1)
            self.assertIn(b"being written by another process", errors)


if __name__ == "__main__":
    unittest.main()
