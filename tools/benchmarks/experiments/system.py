"""What can be measured: `System`, and `Conversation`, the protocol that its clients speak.

Rules: a system keeps keys and values on several nodes, each a process of this machine, on free
ports and with its files in a temporary directory that `close` removes. What it does otherwise than
the rest stands in its `remarks`, for the report.
"""

import contextlib
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from datetime import datetime
from typing import ClassVar, NamedTuple

from raftnet.client.core.endpoint import Endpoint
from tools.benchmarks.loads.benchusage import cpu_s
from tools.processes import NodeProcess, wait_until

Write = tuple[bytes, bytes | None]  # key and value; None: the key is deleted

SETTLE_S = 120.0  # until all nodes have what one of them has
_GONE_LOOK_S = 0.0005  # between two looks whether a node has it all


class Copy(NamedTuple):
    """What one node holds, as it knows by itself."""

    keys: dict[bytes, bytes]
    queues: dict[str, list[tuple[int, bytes]]]  # id and message, in their order


class Conversation(ABC):
    """One client's connection, without I/O. Answers come in the order of the writes."""

    @abstractmethod
    def submit(self, writes: list[Write]) -> None:
        """Take more of them."""

    @abstractmethod
    def output(self) -> bytes:
        """What is to be sent now; after `lost`, also what has no answer yet."""

    @abstractmethod
    def receive(self, data: bytes) -> int:
        """How many more are acknowledged. Raises ConnectionError where another connection, perhaps
        to another node, may help, and RaftnetError where nothing does."""

    @abstractmethod
    def lost(self) -> None:
        """The connection has ended, and there will be another one."""


class System(ABC):
    """A cluster that is started again and again."""

    name = ""
    bulk = (1, 1000)  # clients and writes outstanding of each, for much data
    elects = True  # another leader, when the leader has died
    # What to know when figures are read: of a measurement, by its name, and of all.
    remarks: ClassVar[dict[str, str]] = {}
    note = ""
    # Of a node's log: when it says that somebody was elected.
    _elected = re.compile(r"(?!)")

    def __init__(self) -> None:
        self.nodes: list[NodeProcess] = []

    # --- its life

    @property
    @abstractmethod
    def version(self) -> str:
        """Of the program."""

    @abstractmethod
    def start(self, count: int) -> None:
        """A new cluster, ready for writes."""

    @contextlib.contextmanager
    def cluster(self, count: int) -> Iterator[None]:
        """One that is started for the block."""
        try:
            self.start(count)
            yield
        finally:
            self.close()

    @abstractmethod
    def close(self) -> None:
        """Kill what runs, and remove its files. Does nothing where nothing was started."""

    @abstractmethod
    def add(self) -> NodeProcess:
        """Take in one more node; it is a full member on return."""

    @abstractmethod
    def remove(self, node: NodeProcess) -> None:
        """Take a node out of the cluster, and end it."""

    # --- what is asked of it

    @abstractmethod
    def conversation(self) -> Conversation:
        """For one more client."""

    def dial_target(self, node: NodeProcess) -> Endpoint | str:
        """Return the argument of `dial` for a client of this node."""
        return node.address

    @abstractmethod
    def writer(self) -> NodeProcess | None:
        """The node that takes writes now: the leader. None where there is none."""

    @abstractmethod
    def position(self, node: NodeProcess) -> int:
        """How far that node's own copy is; -1 where it does not say."""

    @abstractmethod
    def digest(self, node: NodeProcess) -> str:
        """A checksum of all that the node holds, equal on nodes with the same position."""

    @abstractmethod
    def copy(self, node: NodeProcess) -> Copy:
        """Everything that it holds, read from that node alone."""

    # --- the same for all

    @property
    def running(self) -> list[NodeProcess]:
        """The nodes whose processes are there."""
        return [node for node in self.nodes if node.running]

    def cpu_s(self) -> float:
        """Processor time that all running nodes have taken so far."""
        return sum(cpu_s(node.pid) for node in self.running if node.pid is not None)

    def leader(self) -> NodeProcess:
        """The node that takes writes; waits for one."""
        found = wait_until(self.writer, SETTLE_S, f"{self.name} has a leader")
        assert isinstance(found, NodeProcess)
        return found

    def wait_everywhere(self, nodes: list[NodeProcess] | None = None) -> float:
        """Wait until these nodes, or all that run, hold all that the leader holds now. Gives the
        moment, of time.monotonic()."""
        target = self.position(self.leader())
        missing = list(self.running if nodes is None else nodes)
        give_up_s = time.monotonic() + SETTLE_S
        while missing := [node for node in missing if self.position(node) < target]:
            if time.monotonic() > give_up_s:
                raise TimeoutError(
                    f"{missing[0].address} did not catch up within {SETTLE_S:g} s; "
                    f"its last log line is: {missing[0].last_line()}"
                )
            time.sleep(_GONE_LOOK_S)
        return time.monotonic()

    def elected_after_s(self, killed_wall_s: float) -> float | None:
        """How long after that moment, of time.time(), some node's log says that a leader was
        elected; to the millisecond."""
        found = []
        for node in self.nodes:
            with contextlib.suppress(OSError):
                for stamp in self._elected.findall(node.log_text()):
                    after_s = datetime.fromisoformat(stamp).timestamp() - killed_wall_s
                    if after_s > -0.001:  # logs cut off what is less than a millisecond
                        found.append(max(0.0, after_s))
        return min(found, default=None)


class ServerProcess(NodeProcess):
    """A node of another program: `words` is its whole command line."""

    def __init__(self, address: str, words: list[str], log_path: str) -> None:
        super().__init__(address, words, log_path)

    @property
    def command(self) -> list[str]:
        return self.arguments


def free_memory() -> int:
    """Bytes that this machine can give to new processes."""
    with open("/proc/meminfo", encoding="ascii") as file:
        for line in file:
            if line.startswith("MemAvailable:"):
                return int(line.split()[1]) * 1024
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
