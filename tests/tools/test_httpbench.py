"""tools/httpbench.py: what it refuses, what it leaves out, and a short run. The figures are this
machine's: here it is that there are some."""

import contextlib
import io
import json
import socket
import threading
import unittest
from unittest import mock

from raftnet.errors import RaftnetError
from tests.support import forks
from tests.support.systems import needs_proc
from tests.support.timelimits import only_measured
from tools import httpbench
from tools.measure import httpbenchrabbitmq
from tools.measure.httpbenchload import Asking, Load

setUpModule = forks.instead_of_starts


def run(*words: str) -> tuple[int, str, str]:
    """The exit status, stdout and stderr."""
    output, errors = io.StringIO(), io.StringIO()
    with (
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(errors),
        mock.patch("sys.argv", ["httpbench.py", *words]),
        mock.patch("signal.signal"),
    ):
        try:
            status = httpbench.main()
        except SystemExit as end:
            status = end.code
    return status, output.getvalue(), errors.getvalue()


class HttpBenchTest(unittest.TestCase):
    """The command line."""

    def test_bad_arguments(self):
        for words, complaint in (
            (["--rounds", "0"], "1 or more"),
            (["--seconds", "0"], "above 0"),
            (["--clients", "1,x"], "expected positive numbers"),
            (["--clients", "0"], "expected positive numbers"),
            (["--beside", "kafka"], "expected rabbitmq, got 'kafka'"),
        ):
            with self.subTest(words):
                status, _, errors = run(*words)
                self.assertEqual(status, 2)
                self.assertIn(complaint, errors.splitlines()[-1])

    def check(self, output: str, servers: int) -> None:
        """Each figure is there."""
        rows = [json.loads(line) for line in output.splitlines()]
        self.assertEqual(len(rows), 2 * 2 * servers)
        self.assertEqual({row["clients"] for row in rows}, {1, 3})
        for row in rows:
            self.assertGreater(row["requests_per_s"], 0)
            self.assertGreaterEqual(row["p99_ms"], row["p50_ms"])
            self.assertGreater(row["cpu_us"], 0)

    @needs_proc
    def test_a_short_run_where_nothing_else_is_installed(self):
        with mock.patch("shutil.which", return_value=None):
            status, output, errors = run(
                "--beside",
                "rabbitmq",
                "--clients",
                "1,3",
                "--rounds",
                "1",
                "--seconds",
                "0.05",
                "--json",
            )
        self.assertEqual(
            (status, errors), (0, "skipping rabbitmq: rabbitmq-server is not installed\n")
        )
        self.check(output, servers=1)

    def test_a_starting_rabbitmq_is_asked_until_it_is_ready(self):
        process = contextlib.nullcontext(mock.Mock(**{"poll.return_value": None}))
        answers = [ConnectionRefusedError, RaftnetError("500"), {"rabbitmq_version": "4.2"}, {}]
        with (
            mock.patch.object(httpbenchrabbitmq, "_process", return_value=process),
            mock.patch.object(httpbenchrabbitmq, "_ask", side_effect=answers),
            httpbenchrabbitmq.rabbitmq("bench") as server,
        ):
            self.assertEqual(server.version, "4.2")

    @only_measured
    @unittest.skipIf(httpbenchrabbitmq.missing(), "RabbitMQ is not installed")
    def test_beside_rabbitmq(self):
        status, output, errors = run(
            "--beside",
            "rabbitmq",
            "--clients",
            "1,3",
            "--rounds",
            "1",
            "--seconds",
            "0.2",
            "--json",
        )
        self.assertEqual((status, errors), (0, ""))
        self.check(output, servers=2)


class LoadTest(unittest.TestCase):
    """Answers, in pieces and wrong ones."""

    def ask(self, *pieces: bytes) -> int:
        """How many answers were counted, of a server that gives this one."""
        with socket.create_server(("127.0.0.1", 0)) as listener:

            def serve() -> None:
                with listener.accept()[0] as client:
                    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    while client.recv(100):
                        for piece in pieces:
                            client.sendall(piece)

            thread = threading.Thread(target=serve)
            thread.start()
            try:
                with Load(f"127.0.0.1:{listener.getsockname()[1]}", [], 1) as load:
                    return load.run(Asking(b"?", b"yes"), count=3).answers
            finally:
                thread.join()

    def test_an_answer_ends_where_its_length_says(self):
        self.assertEqual(
            self.ask(b"HTTP/1.1 200 OK\r\ncontent-le", b"ngth: 5\r\n\r", b"\n y", b"es\n"), 3
        )
        self.assertEqual(self.ask(b"HTTP/1.1 204 yes\r\n\r\n"), 3)

    def test_another_answer_ends_it(self):
        with self.assertRaisesRegex(RaftnetError, "unexpected response: .*no"):
            self.ask(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nno")


if __name__ == "__main__":
    unittest.main()
