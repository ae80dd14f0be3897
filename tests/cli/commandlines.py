"""What tests of mqclient share: a cluster of two nodes that are played in this process, and ways to
run commands against it."""

import argparse
import contextlib
import io
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.cli.commandline import main
from raftnet.cli.lines import lineinput
from raftnet.cli.output import Output
from raftnet.cli.shell import Prompt
from raftnet.client import Client
from tests.support import launch
from tests.support.fakenode import FakeCluster

ROOT = Path(__file__).resolve().parents[2]


class CommandLineCase(unittest.TestCase):
    """`leader` leads, `follower` is the only server that mqclient knows."""

    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader = self.cluster.node()
        self.follower = self.cluster.node()

    def start(self, *words, **options) -> subprocess.Popen:
        """mqclient with the follower as its server, so that every command is redirected."""
        return launch.start(
            self, [], *words, **options, env=os.environ | {"RAFTNET_SERVERS": self.follower.address}
        )

    @staticmethod
    def reap(process: subprocess.Popen) -> None:
        process.kill()
        process.communicate()

    def run_words(self, *words, given: bytes = b"") -> tuple[int, str, str]:
        """(exit status, stdout, stderr) of the command line, run in this process for speed."""
        out, err = io.TextIOWrapper(io.BytesIO()), io.StringIO()
        words = [os.fsdecode(word) for word in words]
        with tempfile.TemporaryFile("w+") as file:
            file.buffer.write(given)
            file.seek(0)
            with (
                mock.patch.object(sys, "stdin", file),
                mock.patch.object(sys, "stdout", out),
                mock.patch.object(sys, "stderr", err),
                mock.patch.dict(os.environ, RAFTNET_SERVERS=self.follower.address),
            ):
                try:
                    status = main(words)
                except SystemExit as error:
                    status = error.code
        return status, out.buffer.getvalue().decode("utf-8", "surrogateescape"), err.getvalue()

    @staticmethod
    def stdin_with_a_pause(before: bytes, after: bytes) -> contextlib.AbstractContextManager:
        """Within it, `enqueue -` of `run_words` reads these from a producer that pauses."""
        return mock.patch.object(
            lineinput, "read_blocks", lambda _: iter((before, None, after, b""))
        )

    def run_on_terminal(self, *words: str, stderr=None) -> tuple[int, str]:
        """(exit status, all that a terminal gets) of the command line, run in this process."""
        reads, writes = os.openpty()
        with (
            open(reads, "rb", buffering=0) as terminal,
            open(writes, "w", encoding="utf-8") as shown,
            mock.patch.object(sys, "stdout", shown),
            mock.patch.object(sys, "stderr", stderr or shown),
            mock.patch.dict(os.environ, RAFTNET_SERVERS=self.follower.address),
        ):
            status = main(list(words))
            shown.write("\0")  # the end
            shown.flush()
            found = b""
            while not found.endswith(b"\0"):
                found += terminal.read(65536)
        return status, found[:-1].decode().replace("\r\n", "\n")

    def run_in_process(self, *lines: str) -> tuple[str, str]:
        """(results, everything else) of lines typed at the prompt."""
        prompt, out = self.prompt()
        for line in lines:
            if prompt.onecmd(line):
                break
        return out.getvalue().decode(), prompt.stdout.getvalue()

    def prompt(self) -> tuple[Prompt, io.BytesIO]:
        """A prompt that nobody types at, whose `stdout` has all but the results; and these."""
        out, err = io.BytesIO(), io.StringIO()
        client = Client([self.follower.address], 5.0)
        options = argparse.Namespace(endpoint=client.endpoint, timeout=5.0)
        self.addCleanup(client.close)
        return Prompt(client, options, Output(out, err), stdout=err), out
