"""A file of very many lines goes through a queue and comes out as it was: `enqueue -` while the
leader is killed twice, then `dequeue --follow`. Both are broken off by Ctrl-C on the way, the first
also by a silence of all nodes, and gone on with by the command that the last line says. When these
nodes wake up, they still find what the earlier command had sent, beside what the later one asks.
The memory of the commands must not grow with the file.

A command's output is read from a pipe, so the command cannot run far ahead of these events.
"""

import contextlib
import os
import select
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from raftnet import CLIENT_COMMAND
from raftnet.errors import RaftnetError
from tests.cluster.endurance.measures import MIB, peak_bytes
from tools.processes import ROOT, LocalCluster, NodeProcess

LINE_BYTES = 100
# What is under way has 4 MiB, and a new leader gets a copy; the lines have 100 MB.
GROWTH_BYTES_MAX = 20 * MIB
_QUEUE = "lines"
# What happens, and after which share of the lines.
_KILL, _CTRL_C, _SILENCE = "a killed leader", "Ctrl-C", "silent nodes"
_ON_THE_WAY_IN = ((0.2, _KILL), (0.35, _SILENCE), (0.5, _CTRL_C), (0.8, _KILL))
_ON_THE_WAY_OUT = ((0.5, _CTRL_C),)
# With fewer lines, those that are in flight can carry a command past its last event.
LINES_MIN = 400_000
_READ_BYTES = 1 << 16
_TIMEOUT_S = "2"  # of the command that nobody answers
_NO_ANSWER, _INTERRUPTED = 4, 130
_LIMIT_S = 120.0  # without any output


class LinesFailure(Exception):
    """Something does not hold."""


class LinesRun:
    """`count` lines. Raises LinesFailure, RaftnetError."""

    def __init__(self, count: int, say: Callable[[str], None] = lambda text: None):
        self._count = count
        self._say = say

    def run(self) -> None:
        """Both ways."""
        with LocalCluster(3).start() as cluster:
            folder = Path(cluster.directory)
            given, ids, came = (folder / name for name in ("given", "ids", "came"))
            with open(given, "wb") as file:
                file.writelines(
                    b"%0*d\n" % (LINE_BYTES - 1, number) for number in range(self._count)
                )
            self._pass(
                _Way(cluster, given, ids, self._count, _ON_THE_WAY_IN),
                ["enqueue", "--timeout", _TIMEOUT_S, "-q", _QUEUE, "-"],
            )
            numbers = list(map(int, ids.read_bytes().split()))
            if len(numbers) != self._count or numbers != sorted(set(numbers)):
                raise LinesFailure(f"{len(numbers)} ids for {self._count} lines")
            self._pass(
                _Way(cluster, Path(os.devnull), came, self._count, _ON_THE_WAY_OUT),
                ["dequeue", "-q", _QUEUE, "--follow", "-n", str(self._count)],
            )
            if came.read_bytes() != given.read_bytes():
                raise LinesFailure("other lines came out than went in")

    def _pass(self, way: _Way, words: list[str]) -> None:
        """One command, and those that go on."""
        began = time.monotonic()
        status, err = way.perform(words)
        while status in (_INTERRUPTED, _NO_ANSWER):
            way.wake()
            status, err = way.perform(
                shlex.split(err.splitlines()[-1].partition(f"{CLIENT_COMMAND} ")[2])
            )
        took_s = time.monotonic() - began
        if status or err or way.events:
            raise LinesFailure(f"{words} ended with {status}, before {way.events}: {err}")
        self._say(
            f"{self._count} lines by {words[0]}: {took_s:.1f} s, "
            f"{self._count / took_s:.0f}/s; MiB of the client after each tenth: "
            + ", ".join(f"{found / MIB:.0f}" for found in way.memory)
        )
        if max(way.memory) - way.memory[0] > GROWTH_BYTES_MAX:
            raise LinesFailure(f"{words[0]} grew with the lines")


class _Way:
    """Lines from one file to another, by one process after the other."""

    def __init__(
        self,
        cluster: LocalCluster,
        given: Path,
        out: Path,
        count: int,
        events: tuple[tuple[float, str], ...],
    ):
        self._cluster = cluster
        self._given = given
        self._out = out
        self._count = count
        self._done = 0
        self._interrupted = False  # the running command
        self._killed: NodeProcess | None = None
        self._silent: list[NodeProcess] = []
        self.events = list(events)  # that are still to happen
        self.memory: list[int] = []  # of the process, after each tenth of the lines

    def perform(self, words: list[str]) -> tuple[int, str]:
        """(exit status, stderr) of one command."""
        self._interrupted = False
        with (
            open(self._given, "rb") as stdin,
            open(self._out, "ab") as out,
            tempfile.TemporaryFile("w+") as stderr,
            subprocess.Popen(
                [sys.executable, os.path.join(ROOT, CLIENT_COMMAND), *words],
                bufsize=0,
                stdin=stdin,
                stdout=subprocess.PIPE,
                stderr=stderr,
                env=os.environ | {"RAFTNET_SERVERS": ",".join(self._cluster.addresses)},
            ) as process,
        ):
            try:
                while select.select([process.stdout], [], [], _LIMIT_S)[0] and (
                    data := process.stdout.read(_READ_BYTES)
                ):
                    out.write(data)
                    self._done += data.count(b"\n")
                    self._look(process)
                process.wait(_LIMIT_S)
            finally:
                process.kill()
            stderr.seek(0)
            return process.returncode, stderr.read()

    def wake(self) -> None:
        """The nodes answer again."""
        while self._silent:
            self._silent.pop().resume()

    def _look(self, process: subprocess.Popen) -> None:
        if self._done > (len(self.memory) + 1) * self._count / 10:
            with contextlib.suppress(OSError, RaftnetError):  # it has ended
                self.memory.append(peak_bytes(process.pid))
        if (
            self._interrupted
            or self._silent  # the next event is for the next command
            or not self.events
            or self._done < self.events[0][0] * self._count
        ):
            return
        _, event = self.events.pop(0)
        if event == _CTRL_C:
            process.send_signal(signal.SIGINT)
            self._interrupted = True
            return
        if event == _SILENCE:
            self._silent = [node for node in self._cluster.nodes if node.running]
            for node in self._silent:
                node.suspend()
            return
        if self._killed is not None:
            self._killed.start().wait_ready()
        self._killed = self._cluster.leader()
        self._killed.kill()
