"""`raftnet web` as a process: where it listens, what it says, and how it ends."""

import asyncio
import http.client
import signal
import socket
import subprocess
import sys
import threading
import unittest
from unittest import mock

from raftnet.web.command import main
from raftnet.web.http.server import HttpServer
from tests.support import forks
from tools.processes import HOST, ROOT, free_ports

setUpModule = forks.instead_of_starts

LIMIT_S = 120.0


def _other_localhost() -> str:
    """What localhost is to some clients, on machines that have it."""
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return "::1"
    except OSError:
        return HOST


class Command(unittest.TestCase):
    """No node runs anywhere."""

    def start(self, *words: str) -> subprocess.Popen[str]:
        """Ended and reaped at the test's end."""
        process = subprocess.Popen(
            [sys.executable, "tools/dashboard.py", "-s", f"{HOST}:{free_ports(1)[0]}", *words],
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def test_it_serves_without_any_node_and_stops_while_clients_wait(self):
        for number, host in ((signal.SIGINT, HOST), (signal.SIGTERM, _other_localhost())):
            process = self.start("--listen", "0")
            assert process.stdout is not None
            line = process.stdout.readline()
            self.assertRegex(line, rf"^raftnet web: open http://{HOST}:\d+/$")
            port = int(line.rstrip("/\n").rpartition(":")[2])
            client = http.client.HTTPConnection(host, port, timeout=LIMIT_S)
            client.request("GET", "/nothing")
            with client.getresponse() as answer:
                self.assertEqual(answer.status, 404)
                answer.read()
            client.request("POST", "/queues/jobs/take?wait=60")
            process.send_signal(number)
            with client.getresponse() as answer:
                self.assertEqual(answer.status, 503)
            client.close()
            self.assertEqual(process.communicate(timeout=LIMIT_S), ("", ""))
            self.assertEqual(process.returncode, 0)

    def test_a_taken_port(self):
        with socket.create_server((HOST, 0)) as sock:
            place = f"{HOST}:{sock.getsockname()[1]}"
            process = self.start("--listen", place)
            out, line = process.communicate(timeout=LIMIT_S)
            self.assertEqual(
                line,
                f"dashboard.py: {place} is already in use: stop the process "
                "that listens there, or choose another port with --listen\n",
            )
            self.assertEqual(out, "")
            self.assertEqual(process.returncode, 1)

    def test_names_that_are_not_found_hold_up_nothing_else(self):
        """Each look-up has a thread until it is given up; long answers are written by others."""
        written = []

        async def listen(*_: object) -> None:
            release = threading.Event()
            for _ in range(50):
                asyncio.get_running_loop().run_in_executor(None, release.wait)
            try:
                async with asyncio.timeout(LIMIT_S):
                    written.append(await asyncio.to_thread(str, "answer"))
            finally:
                release.set()
            raise OSError

        with (
            mock.patch.object(HttpServer, "listen", listen),
            mock.patch("signal.signal"),
            mock.patch("sys.stderr"),
        ):
            main(["-s", f"{HOST}:1", "--listen", "0"])
        self.assertEqual(written, ["answer"])

    def test_arguments(self):
        """None of these listens anywhere."""
        for words, said in (
            (["--listen", "0.0.0.0:0"], "add --insecure if you trust everyone"),
            (["--listen", "queue.example.com:0"], "add --insecure"),
            (["--listen", "127.0.0.1"], "host:port"),
            (["--listen", "127.0.0.1:x"], "port"),
            (["--lisen", "0"], "did you mean --listen?"),
            (["-s", "https://10.0.0.1:5001"], "would not enable encryption"),
            (["--listen", "0.0.0.0:0", "--https", "folder"], "add --insecure"),
            (["--servers", "a"], "argument -s/--servers"),
            (["--ser", "a"], "argument -s/--servers"),
            (["--sec", "/missing"], "cannot read the secret file"),
            (["-s", f"raftnet://a.{'0' * 47}@a:1/{'0' * 32}"], "48 hex digits"),
        ):
            with (
                self.subTest(words=words),
                mock.patch("sys.stderr") as stderr,
                self.assertRaises(SystemExit) as end,
            ):
                main(words)
            self.assertEqual(end.exception.code, 2)
            self.assertIn(said, "".join(call.args[0] for call in stderr.write.call_args_list))


if __name__ == "__main__":
    unittest.main()
