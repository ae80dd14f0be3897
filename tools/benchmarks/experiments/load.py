"""Load: clients that write to a system all the time, and the moment of each acknowledgement.

Rules: one thread and one selector for all clients, so that the load costs little beside the nodes
on the same machine. A client whose connection is lost goes to whoever takes writes then, and goes
on there with what has no answer. An error ends the load and is raised by `wait` and `stop`.
"""

import contextlib
import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from string import ascii_lowercase
from typing import NamedTuple, Self

from raftnet.errors import RaftnetError
from tools.benchmarks.experiments.system import Conversation, System, Write
from tools.benchmarks.loads.dialer import dial

_READ_BYTES = 256 * 1024
_LOOK_S = 0.05  # for a wish to stop
_AGAIN_S = 0.002  # between two looks for the leader
_CONNECT_S = 1.0
_SILENT_S = 60.0  # without any answer, it is given up


class Ack(NamedTuple):
    """Writes that were acknowledged together."""

    at_s: float  # of time.monotonic()
    latency_s: float  # since they were submitted
    writes: int


class _Client:
    """One connection, and what waits on it."""

    def __init__(self, conversation: Conversation, writes: Iterator[Write]) -> None:
        self.conversation = conversation
        self.writes = writes
        self.sock: socket.socket | None = None
        self.out = b""
        self.waiting: deque[list[float]] = deque()  # [how many, since when]
        self.outstanding = 0

    def fill(self, window: int) -> None:
        """Submit what the window has room for."""
        more = list(islice(self.writes, window - self.outstanding))
        if more:
            self.conversation.submit(more)
            self.waiting.append([len(more), time.monotonic()])
            self.outstanding += len(more)

    def answered(self, count: int, now_s: float) -> Iterator[Ack]:
        """The oldest `count` have their answer."""
        self.outstanding -= count
        while count:
            first = self.waiting[0]
            part = min(count, int(first[0]))
            yield Ack(now_s, now_s - first[1], part)
            first[0] -= part
            count -= part
            if not first[0]:
                self.waiting.popleft()


class Load(threading.Thread):
    """`writes`: for each client, what it writes; the load ends when all of it is acknowledged, or
    after `stop`. `window`: writes of a client without an answer. A context manager."""

    def __init__(self, system: System, writes: Sequence[Iterator[Write]], window: int = 1) -> None:
        super().__init__(name=f"load on {system.name}", daemon=True)
        self.acks: list[Ack] = []
        self.began_s = 0.0  # when the first write was submitted
        self.cpu_s = 0.0  # that the load itself took, once it has ended
        self._system = system
        self._window = window
        self._clients = [_Client(system.conversation(), each) for each in writes]
        self._selector = selectors.DefaultSelector()
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._ends = threading.Event()  # no new writes
        self._aborts = threading.Event()  # nor answers
        self._error: BaseException | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._aborts.set()
        self.join()

    # --- for the one who measures

    def wait(self, seconds: float) -> None:
        """Let it go on for so long."""
        self.join(seconds)
        self._check()

    def wait_for_acks(self, count: int = 1) -> None:
        """Until so many more acknowledgements have come."""
        wanted = len(self.acks) + count
        while len(self.acks) < wanted and self.is_alive():
            time.sleep(_AGAIN_S)
        self._check()

    def stop(self) -> None:
        """No new writes; wait until all are acknowledged."""
        self._ends.set()
        self.finish()

    def finish(self) -> None:
        """Wait until all is written."""
        self.join()
        self._check()

    def _check(self) -> None:
        if self._error is not None:
            raise self._error

    # --- the thread

    def run(self) -> None:
        try:
            self._work()
        except BaseException as error:  # noqa: BLE001  # raised again by who measures
            self._error = error
        finally:
            self.cpu_s = time.thread_time()
            for client in self._clients:
                if client.sock is not None:
                    client.sock.close()
            self._selector.close()

    def _work(self) -> None:
        heard_s = time.monotonic()
        self._connect()
        self.began_s = time.monotonic()
        for client in self._clients:
            self._advance(client)
        while not self._aborts.is_set() and any(client.outstanding for client in self._clients):
            self._connect()
            for key, events in self._selector.select(_LOOK_S):
                client = key.data
                try:
                    if events & selectors.EVENT_READ:
                        self._receive(client)
                        heard_s = time.monotonic()
                    self._advance(client)
                except OSError:
                    self._disconnect(client)
            if time.monotonic() - heard_s > _SILENT_S:
                raise RaftnetError(f"{self._system.name} acknowledged no write for {_SILENT_S:g} s")

    def _connect(self) -> None:
        """All clients that are without a connection, to whoever takes writes."""
        while (
            lost := [each for each in self._clients if each.sock is None]
        ) and not self._aborts.is_set():
            node = self._system.writer()
            if node is None:
                time.sleep(_AGAIN_S)
                continue
            with contextlib.suppress(OSError):
                for client in lost:
                    client.sock = dial(self._system.dial_target(node), _CONNECT_S)
                    self._selector.register(client.sock, selectors.EVENT_READ, client)
                    if client.outstanding:
                        self._advance(client)

    def _disconnect(self, client: _Client) -> None:
        assert client.sock is not None
        self._selector.unregister(client.sock)
        client.sock.close()
        client.sock, client.out = None, b""
        client.conversation.lost()

    def _receive(self, client: _Client) -> None:
        assert client.sock is not None
        size = client.sock.recv_into(self._buffer)
        if not size:
            raise ConnectionError("the node closed the connection")
        count = client.conversation.receive(bytes(self._buffer[:size]))
        if count:
            self.acks += client.answered(count, time.monotonic())

    def _advance(self, client: _Client) -> None:
        """Submit and send what can be."""
        assert client.sock is not None
        if not self._ends.is_set() and client.outstanding < self._window:
            client.fill(self._window)
        had = bool(client.out)
        client.out += client.conversation.output()
        if client.out:
            with contextlib.suppress(BlockingIOError):
                client.out = client.out[client.sock.send(client.out) :]
        if had != bool(client.out):
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if client.out else 0)
            self._selector.modify(client.sock, events, client)


# --- what is written


def value_of(size: int) -> bytes:
    """So many letters, made at once: the time of the load counts."""
    return (ascii_lowercase.encode() * (size // len(ascii_lowercase) + 1))[:size]


def numbered(client: int, payload: int, keys: int = 1_000) -> Iterator[Write]:
    """Without an end: values of `payload` bytes into so many keys of that client, in turn."""
    value = value_of(payload)
    names = [b"load-%d-%d" % (client, number) for number in range(keys)]
    while True:
        for name in names:
            yield name, value
