"""Bench: a running cluster with a client, and the helpers that the loads share."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from itertools import batched
from pathlib import Path
from typing import Any

from raftnet.client import Client
from raftnet.client.queue import Queue
from raftnet.errors import RaftnetError
from tools.benchmarks.uses.stopwatch import WAIT_S, timed
from tools.processes import LocalCluster, die_with_parent

BODY = b"x" * 100
_BATCH_BYTES = 500_000
_NOTHING_FOUND = 3  # the exit status of such a command


class Bench:
    """A cluster of three nodes for one run of a load. `stack` is closed after the run."""

    def __init__(self, scale: float, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.cluster = stack.enter_context(LocalCluster(3)).start(WAIT_S)
        self.folder = Path(self.cluster.directory)
        os.environ["RAFTNET_SERVERS"] = ",".join(self.cluster.addresses)
        self.client = self.new_client()
        self.scale = scale

    def new_client(self) -> Client:
        """Return another client, which is connected already."""
        client = self.stack.enter_context(Client(timeout_s=WAIT_S))
        client.kv_delete("connect")
        return client

    def scaled(self, count: int) -> int:
        """Return an amount of work, multiplied by the scale."""
        return max(1, round(count * self.scale))

    def timed(self, row: str, count: int) -> AbstractContextManager[dict[str, float]]:
        """Time a block that handles `count` items."""
        return timed(row, count, [node.pid for node in self.cluster.nodes if node.pid])

    def repeat(self, row: str, count: int, function: Callable[[], object]) -> None:
        """Time `count` calls of a function, multiplied by the scale, after one to warm up."""
        function()
        count = self.scaled(count)
        with self.timed(row, count):
            for _ in range(count):
                function()

    def python(self, *words: str, stdin: bytes = b"") -> bytes:
        """Run Python to its end, and return its output. Raises RaftnetError if it fails."""
        done = subprocess.run(
            [sys.executable, *words], input=stdin, capture_output=True, cwd=self.folder, check=False
        )
        if done.returncode not in (0, _NOTHING_FOUND):
            raise RaftnetError(f"{' '.join(words)} failed: {done.stderr.decode()}")
        return done.stdout

    def cli(self, *words: str, stdin: bytes = b"") -> bytes:
        """Run a raftnet command to its end, and return its output."""
        return self.python("-m", "raftnet", *words, stdin=stdin)

    @contextlib.contextmanager
    def running(
        self, module: str, *words: str, stdout: int = subprocess.DEVNULL
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Run a module as a program until the end of the block."""
        with subprocess.Popen(
            [sys.executable, "-m", module, *words],
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.DEVNULL,
            preexec_fn=die_with_parent,  # noqa: PLW1509
        ) as process:
            try:
                yield process
            finally:
                process.terminate()

    def fill(self, name: str, count: int, body: bytes = BODY, **options: Any) -> Queue:
        """Enqueue `count` messages in large batches, and return their queue."""
        queue = self.client.queue(name)
        for batch in batched(range(count), max(1, _BATCH_BYTES // len(body)), strict=False):
            queue.enqueue_batch([body] * len(batch), **options)
        return queue


def expect(found: object, expected: object) -> None:
    """Raise RaftnetError if a row has not done its work."""
    if found != expected:
        raise RaftnetError(f"the load expected {expected!r:.200}, but got {found!r:.200}")
