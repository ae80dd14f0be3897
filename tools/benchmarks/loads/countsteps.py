"""A local cluster for count.py: nodes of any checkout, with countprobe.py inside, a turn at a time.

Rules: only one node has a turn at any moment, the leader first, then the others in order. A round
is over when each had its chance and all disk threads sleep again. Time passes by the round, as in
a simulation, though these are real processes, sockets and files. So the same operations cause the
same turns, however busy the machine is.
"""

import json
import os
import socket
import sys
import time
from collections.abc import Iterable
from typing import Self

from raftnet.errors import RaftnetError
from tools.benchmarks.loads.benchload import Load
from tools.processes import LocalCluster, NodeProcess

PROBE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "countprobe.py")
ANSWER_S = 30.0  # until a measured process answers a command
# Between series, the traced nodes run in real time. They are so slow that a leader on a busy
# machine would miss the default election timeout.
_SLOW_ELECTIONS = ("--heartbeat", "1s")
_MESSAGE_BYTES = 1 << 20
_SETTLE_S = 5.0  # of the nodes' time, after their start
_ROUND_S = 0.0001  # that the nodes' clocks move in a round
_CLEAR_S = 0.04  # without a timer: enough for a series
_SEARCH_S = 1.0  # for such a while
_STALLED_ROUNDS = 20  # without a turn, though answers are missing: then a timer must be due
_STALLED_S = 0.001  # between two of these
_ROUNDS_MAX = 20_000  # for one load
_LOOK_S = 0.0001  # between two looks at threads that run


class LeaderChangedError(RaftnetError):
    """The figures of this run are those of an election: measure again."""


class Controls:
    """The socket that measured processes connect to, and their connections. `name`: of the socket,
    which is no file (Linux calls that abstract)."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._connections: dict[int, socket.socket] = {}
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind("\0" + name)
        self._listener.listen()
        self._listener.settimeout(ANSWER_S)

    def ask(self, pid: int, message: str) -> dict:
        """Send that process a command; its answer. Raises RaftnetError where none comes."""
        try:
            while pid not in self._connections:
                connection, _ = self._listener.accept()
                connection.settimeout(ANSWER_S)
                self._connections[int(connection.recv(_MESSAGE_BYTES))] = connection
            connection = self._connections[pid]
            connection.send(message.encode())
            answer = connection.recv(_MESSAGE_BYTES)
        except OSError as error:
            raise RaftnetError(f"the measured process {pid} does not respond: {error}") from error
        if not answer:
            raise RaftnetError(f"the measured process {pid} has exited")
        return json.loads(answer)

    def close(self) -> None:
        """Clients end then."""
        for connection in (self._listener, *self._connections.values()):
            connection.close()


class MeasuredNode(NodeProcess):
    """A node of another checkout; `probe`: what runs its node.py."""

    def __init__(self, node: NodeProcess, probe: list[str]) -> None:
        super().__init__(node.address, node.arguments, node.log_path)
        self._words = [*probe, "node"]

    @property
    def command(self) -> list[str]:
        return [sys.executable, *self._words, *self.arguments, *_SLOW_ELECTIONS]


class MeasuredCluster(LocalCluster):
    """Three nodes of `checkout`; `mode` is countprobe.py's."""

    def __init__(self, checkout: str, mode: str) -> None:
        super().__init__(3)
        self.controls = Controls(f"{os.path.basename(self.directory)}-count")
        self.probe = [PROBE, self.controls.name, mode, checkout]
        self.nodes = [self.measured(node) for node in self.nodes]
        self._order: list[int] = []  # process ids, the leader's first
        self._term = 0

    def __enter__(self) -> Self:
        return self

    def measured(self, node: NodeProcess) -> NodeProcess:
        """The same node, not started, as one of the checkout."""
        return MeasuredNode(node, self.probe)

    def close(self) -> None:
        self.controls.close()
        super().close()

    def begin(self) -> None:
        """Start all, let them do what a start leaves to do, and remember who leads."""
        self.start()
        leader = self.leader()
        self._term = self._newest_term()
        nodes = sorted(self.nodes, key=lambda node: node is not leader)
        self._order = [node.pid for node in nodes if node.pid is not None]
        self.idle(_SETTLE_S)
        self.free()

    def check_leader(self) -> None:
        """Raises LeaderChangedError where there was an election since `begin`."""
        if self._newest_term() != self._term:
            raise LeaderChangedError("the leader changed during the measurement")

    def _newest_term(self) -> int:
        return max((status.term for status in self.statuses().values()), default=0)

    # --- commands to all nodes

    def mark(self, text: str) -> list[dict]:
        """The counts of each node since the last mark; strace's output shows `text` there."""
        return [self.controls.ask(pid, text) for pid in self._order]

    def free(self) -> None:
        """Let the nodes run by themselves again, and with the real clock."""
        self.mark("free")

    def idle(self, seconds: float) -> None:
        """Let at least so much of the nodes' time pass without any request, up to the moment when
        a timer was due and all that it caused is done: then the next one is as far as can be."""
        passed, turned, left_s = 0.0, True, 0.0
        while turned or passed < seconds + (_SEARCH_S if left_s < _CLEAR_S else 0.0):
            step = _ROUND_S if turned else max(_ROUND_S, left_s)
            turned, left_s = self._round(step)
            passed += step

    def serve(self, load: Load, waits: bool = False) -> None:
        """Let each client send what it may, at once, and have turns until all of it is answered
        and no node has anything left to do. With `waits`, no answers are expected."""
        load.draining = False
        for client in load.clients:
            client.fill()
        load.draining = True
        stalled, step = 0, _ROUND_S
        for _ in range(_ROUNDS_MAX):
            turned, left_s = self._round(step)
            step = _ROUND_S
            for key, events in load.selector.select(0):
                key.data.on_events(events)
            if turned:
                stalled = 0
            elif waits or not any(client.outstanding for client in load.clients):
                return
            else:
                stalled += 1
                time.sleep(_STALLED_S)
                if stalled > _STALLED_ROUNDS:
                    step = max(_ROUND_S, left_s)
        raise RaftnetError("the cluster did not become idle after the load stopped")

    def _round(self, seconds: float) -> tuple[bool, float]:
        """A chance for each node, `seconds` later: whether any had a turn, and when the next timer
        is due."""
        wait_asleep(self._order)
        answers = [self.controls.ask(pid, f"step {seconds:.9f}") for pid in self._order]
        left = [answer["left_s"] for answer in answers if answer["left_s"] >= 0]
        return any(answer["turned"] for answer in answers), min(left, default=1.0)


def wait_asleep(pids: Iterable[int]) -> None:
    """Wait until every thread of these processes sleeps, and none ran between two looks."""
    before: list[tuple[str, ...]] | None = None
    deadline = time.monotonic() + ANSWER_S
    while time.monotonic() < deadline:
        try:
            found = [
                _thread_state(f"/proc/{pid}/task/{task}/status")
                for pid in pids
                for task in os.listdir(f"/proc/{pid}/task")
            ]
        except FileNotFoundError as error:
            raise RaftnetError("a node exited during the measurement") from error
        asleep = all(state[0] == "S" for state in found)
        if asleep and found == before:
            return
        before = found
        if not asleep:
            time.sleep(_LOOK_S)
    raise RaftnetError(f"a node's disk was busy for more than {ANSWER_S:g} s")


def _thread_state(path: str) -> tuple[str, ...]:
    """(state, voluntary switches, others) of a thread; it may have ended since it was listed."""
    try:
        with open(path, encoding="ascii", errors="replace") as file:
            lines = file.read().splitlines()
    except FileNotFoundError, ProcessLookupError:
        return ("ended",)
    state = next(line for line in lines if line.startswith("State:")).split()[1]
    return (state, *lines[-2:])
