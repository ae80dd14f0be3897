"""Clusters of other programs: what is installed, and processes with their files in one place."""

import os
import re
import shutil
import subprocess
import tempfile
from abc import abstractmethod

from raftnet.errors import RaftnetError
from tools.benchmarks.experiments.system import ServerProcess, System
from tools.processes import HOST, NodeProcess, port_is_taken, wait_until

_LISTENS_S = 20.0
_PATH = os.pathsep.join((os.environ.get("PATH", os.defpath), "/usr/sbin"))


class Servers(System):
    """`program`: the one that each node runs."""

    program = ""

    def __init__(self) -> None:
        super().__init__()
        self._directory: str | None = None
        self._made = 0
        self._path = shutil.which(self.program, path=_PATH) or ""
        if not self._path:
            raise RaftnetError(
                f"{self.name} cannot be measured: the program {self.program} is not installed"
            )

    @property
    def version(self) -> str:
        done = subprocess.run(
            [self._path, "--version"], capture_output=True, text=True, check=False
        )
        found = re.search(r"\d+(\.\d+)+", done.stdout)
        return found[0] if found else ""

    def start(self, count: int) -> None:
        self.close()
        self._directory = tempfile.mkdtemp(prefix=f"experiment-{self.name}-")
        self._found(count)

    def close(self) -> None:
        for node in self.nodes:
            node.kill()
        self.nodes = []
        if self._directory is not None:
            shutil.rmtree(self._directory, ignore_errors=True)
        self._directory = None

    def remove(self, node: NodeProcess) -> None:
        self._forget(node)
        node.kill()
        self.nodes.remove(node)

    @abstractmethod
    def _found(self, count: int) -> None:
        """Start the nodes of a new cluster, and wait until it takes writes."""

    def _forget(self, node: NodeProcess) -> None:
        """Tell the others that it is no member any more."""

    def _start_node(self, port: int, words: list[str]) -> NodeProcess:
        """One more. In `words`, {data} is an empty directory of its own."""
        assert self._directory is not None
        self._made += 1
        data = os.path.join(self._directory, str(self._made))
        os.mkdir(data)
        node = ServerProcess(
            f"{HOST}:{port}",
            [self._path, *(word.replace("{data}", data) for word in words)],
            f"{data}.log",
        )
        self.nodes.append(node)
        node.start()
        return node

    def _wait_listening(self, node: NodeProcess) -> None:
        wait_until(
            lambda: not node.running or port_is_taken(node.address),
            _LISTENS_S,
            f"{self.program} accepts connections at {node.address}",
        )
        if not node.running:
            raise RaftnetError(f"{self.program} exited right after starting: {node.last_line()}")
