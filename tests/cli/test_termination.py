"""A command that a signal ends leaves no unfinished file, and has the usual exit status."""

import os
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

from raftnet.termination import cleanup_before_termination
from tests.support import launch
from tools.processes import HOST, ROOT, free_ports, wait_until

LIMIT_S = 120.0


class CommandsTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_backup(self):
        for number, status in (
            (signal.SIGTERM, -signal.SIGTERM),
            (signal.SIGHUP, -signal.SIGHUP),
            (signal.SIGINT, 130),
        ):
            with self.subTest(number.name), socket.create_server((HOST, 0)) as silent_node:
                backup = launch.start(
                    self,
                    [f"{HOST}:{silent_node.getsockname()[1]}"],
                    "backup",
                    "--timeout",
                    "10m",
                    self.folder / "monday",
                    preexec_fn=lambda number=number: signal.signal(number, signal.SIG_DFL),
                )
                silent_node.settimeout(LIMIT_S)
                self.enterContext(silent_node.accept()[0])
                self.assertEqual(os.listdir(self.folder), ["monday.partial"])
                backup.send_signal(number)
                self.assertEqual(backup.communicate(timeout=LIMIT_S), (b"", b""))
                self.assertEqual((backup.returncode, os.listdir(self.folder)), (status, []))

    def terminate_during_openssl(self, *words):
        """Return the exit status. The folder, which is also TMPDIR, must be left empty."""
        programs = Path(self.enterContext(tempfile.TemporaryDirectory()))
        started = programs / "started"
        openssl = programs / "openssl"
        openssl.write_text(f"#!/bin/sh\n: > {shlex.quote(str(started))}\nexec sleep 60\n")
        openssl.chmod(0o700)
        environment = os.environ | {
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
            "TMPDIR": str(self.folder),
        }
        process = self.enterContext(
            subprocess.Popen([sys.executable, "-m", "raftnet", *words], cwd=ROOT, env=environment)
        )
        self.addCleanup(process.kill)
        wait_until(started.exists, LIMIT_S, "openssl runs")
        self.assertEqual(len(os.listdir(self.folder)), 1)  # the folder for the private key
        process.terminate()
        status = process.wait(LIMIT_S)
        self.assertEqual(os.listdir(self.folder), [])
        return status

    def test_secret_new(self):
        status = self.terminate_during_openssl("secret", "new", str(self.folder / "secret"))
        self.assertEqual(status, -signal.SIGTERM)

    def test_the_first_start_of_the_web_process(self):
        node, web = (f"{HOST}:{port}" for port in free_ports(2))
        status = self.terminate_during_openssl(
            "web", "-s", node, "--listen", web, "--https", str(self.folder / "https")
        )
        self.assertEqual(status, 0)


class HandlersTest(unittest.TestCase):
    def set_handler(self, number, handler):
        self.addCleanup(signal.signal, number, signal.signal(number, handler))

    def test_an_ignored_signal_stays_ignored(self):
        self.set_handler(signal.SIGHUP, signal.SIG_IGN)
        with cleanup_before_termination():
            self.assertEqual(signal.getsignal(signal.SIGHUP), signal.SIG_IGN)

    def test_a_second_signal_does_not_stop_the_cleanup(self):
        events = []
        self.set_handler(signal.SIGTERM, lambda *_: events.append("usual handler"))
        with self.assertRaises(SystemExit) as caught, cleanup_before_termination():
            try:
                signal.raise_signal(signal.SIGTERM)
            finally:
                signal.raise_signal(signal.SIGTERM)
                events.append("cleanup")
        self.assertEqual((events, caught.exception.code), (["cleanup", "usual handler"], 143))

    def test_the_handlers_are_put_back(self):
        handler = mock.Mock()
        self.set_handler(signal.SIGTERM, handler)
        with cleanup_before_termination():
            pass
        self.assertIs(signal.getsignal(signal.SIGTERM), handler)
        handler.assert_not_called()

    def test_another_thread_just_runs_the_block(self):
        ran = threading.Event()
        thread = threading.Thread(target=cleanup_before_termination()(ran.set))
        thread.start()
        thread.join(LIMIT_S)
        self.assertTrue(ran.is_set())


if __name__ == "__main__":
    unittest.main()
