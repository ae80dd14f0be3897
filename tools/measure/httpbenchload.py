"""The load of httpbench.py: clients in this one process. Each has a connection of its own, and asks
again as soon as it has its answer.

Rules: it shares the machine with what it measures, so it must cost little. The bytes of a request
are ready, and of an answer only the length is read. Every answer is checked all the same: one that
does not say that the work was done ends the measurement.
"""

import re
import selectors
import time
from collections.abc import Sequence
from math import inf
from typing import NamedTuple, Self

from raftnet.errors import RaftnetError
from tools.measure.benchusage import cpu_s
from tools.measure.dialer import dial

_ANSWER_WAIT_S = 10.0
_READ_BYTES = 64 * 1024
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE).search


class Asking(NamedTuple):
    """`request`: all of its bytes. `proof`: is in the answer if the work was done."""

    request: bytes
    proof: bytes


class Measured(NamedTuple):
    """Of requests of one kind; times in seconds."""

    answers: int
    took: float
    p50: float
    p99: float
    cpu: float  # of the servers' processes, for all requests


class Load:
    """So many clients of the server at `address`, which are connected until the end of its block.
    `pids`: the server's processes."""

    def __init__(self, address: str, pids: Sequence[int], clients: int) -> None:
        self._pids = pids
        self._selector = selectors.DefaultSelector()
        self._clients = [_Client(address) for _ in range(clients)]
        for client in self._clients:
            self._selector.register(client.sock, selectors.EVENT_READ, client)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for client in self._clients:
            client.sock.close()
        self._selector.close()

    def run(self, asking: Asking, seconds: float = inf, count: float = inf) -> Measured:
        """Ask for so long, or so often. Raises RaftnetError for an answer that is none, OSError for
        a lost connection."""
        latencies: list[float] = []
        cpu = sum(map(cpu_s, self._pids))
        began = time.perf_counter()
        end = began + seconds
        waiting = 0
        for client in self._clients[: int(min(count, len(self._clients)))]:
            client.ask(asking.request)
            waiting += 1
        count -= waiting
        while waiting:
            ready = self._selector.select(_ANSWER_WAIT_S)
            if not ready:
                raise RaftnetError(f"no response within {_ANSWER_WAIT_S:g} s")
            for key, _ in ready:
                client = key.data
                if not client.read(asking.proof):
                    continue
                now = time.perf_counter()
                latencies.append(now - client.asked)
                if now < end and count > 0:
                    client.ask(asking.request)
                    count -= 1
                else:
                    waiting -= 1
        took = time.perf_counter() - began
        latencies.sort()
        found = len(latencies)
        return Measured(
            found,
            took,
            latencies[found // 2],
            latencies[found * 99 // 100],
            sum(map(cpu_s, self._pids)) - cpu,
        )


class _Client:
    """`asked`: when."""

    def __init__(self, address: str) -> None:
        self.sock = dial(address, _ANSWER_WAIT_S)
        self.asked = 0.0
        self._begin = b""  # of an answer

    def ask(self, request: bytes) -> None:
        """Send it: it is short, and nothing else is on its way there."""
        self.asked = time.perf_counter()
        self.sock.sendall(request)

    def read(self, proof: bytes) -> bool:
        """Whether the answer is whole."""
        data = self.sock.recv(_READ_BYTES)
        if not data:
            raise ConnectionError("the server closed a connection")
        data = self._begin + data
        head, mark, body = data.partition(b"\r\n\r\n")
        length = _LENGTH(head)
        if not mark or length is not None and len(body) < int(length[1]):
            self._begin = data
            return False
        self._begin = b""
        if proof not in data:
            raise RaftnetError(f"unexpected response: {data[:300]!r}")
        return True
