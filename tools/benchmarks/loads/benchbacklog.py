"""The backlog load of bench.py: the memory, disk space and time that one long queue costs.

A run fills the queue, restarts a follower, takes a snapshot, looks at messages in the middle, and
drains the queue. After an idle time it restarts a follower again. Memory and disk space are those
of the node that uses the most. This checkout's client drives the nodes of every checkout.
"""

import argparse
import contextlib
import random
import statistics
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator

from raftnet.client import Client, Message
from raftnet.errors import RaftnetError
from raftnet.wire.operations import SERVED_SINCE
from tools.benchmarks.loads.benchcheckouts import Figures, alternate, checkout_of, cluster_of
from tools.benchmarks.loads.benchjobs import NUMBER_BYTES
from tools.benchmarks.loads.benchnodes import POLL_S, WAIT_S, Nodes
from tools.benchmarks.loads.benchusage import (
    MIB,
    child_peak_bytes,
    file_bytes,
    memory_bytes,
    total_cpu_s,
)
from tools.processes import LocalCluster

KINDS = {"plain": 0, "ttl": 86_400}  # the messages' time to live in seconds; 0 is none
PAYLOAD = 1024
IDLE_S = 60.0
MESSAGES_MIN = 100
_PAGE = 100  # messages in a listing
_SAMPLES = 5  # of each command on a single message
_NOISE_STARTS = 4093


class Bodies:
    """Message bodies of one size. Each is its number followed by random bytes."""

    def __init__(self, count: int, size: int) -> None:
        self.count = count
        self._size = size - NUMBER_BYTES
        self._noise = random.Random(0).randbytes(self._size + _NOISE_STARTS)

    def __iter__(self) -> Iterator[bytes]:
        return map(self.body, range(self.count))

    def body(self, number: int) -> bytes:
        """Return the body with this number."""
        start = number % _NOISE_STARTS
        return b"%0*d%s" % (NUMBER_BYTES, number, self._noise[start : start + self._size])

    def check(self, pieces: Iterable[list[Message]], removed: Collection[int] = ()) -> None:
        """Raise RaftnetError unless the pieces hold exactly these bodies, in order, without the
        numbers in `removed`."""
        expected = (number for number in range(self.count) if number not in removed)
        for piece in pieces:
            for message in piece:
                number = next(expected, None)
                if number is None or message.data != self.body(number):
                    wanted = "no more messages" if number is None else f"message {number}"
                    raise RaftnetError(
                        f"expected {wanted}, but the queue returned a different "
                        f"body that starts with {message.data[:NUMBER_BYTES]!r}"
                    )
        if (number := next(expected, None)) is not None:
            raise RaftnetError(f"the queue ended before message {number} of {self.count}")


class Peaks:
    """The most that any node has used so far, in bytes."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._lock = threading.Lock()
        self.memory = self.snapshot_memory = self.files = 0

    def sample(self) -> None:
        """Look at every node once."""
        with self._lock:
            for node in self._cluster.nodes:
                pid, directory = node.pid or 0, self._cluster.data_of(node.address)
                self.memory = max(self.memory, memory_bytes(pid, peak=True))
                self.snapshot_memory = max(self.snapshot_memory, child_peak_bytes(pid))
                self.files = max(self.files, file_bytes(pid, directory))

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Take samples in a thread while the block runs. The block must start no process, because
        nodes are started by a fork that runs Python code."""

        def watch() -> None:
            while not ended.wait(POLL_S):
                self.sample()

        ended, thread = threading.Event(), threading.Thread(target=watch)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
        self.sample()


class _Run:
    """One run on a started cluster."""

    def __init__(self, cluster: LocalCluster, client: Client, bodies: Bodies) -> None:
        self._nodes = Nodes(cluster, client, bodies.count * len(bodies.body(0)))
        self._client, self._bodies, self._queue = client, bodies, self._nodes.queue
        self._peaks = Peaks(cluster)
        self._cancelled: set[int] = set()  # the numbers of those messages

    def measure(self, ttl_s: float, idle_s: float) -> Figures:
        """Return the figures of all steps. Without an idle time, the drain is the last step."""
        figures: Figures = {}
        with self._peaks.watching():
            began = time.monotonic()
            ids = self._fill(ttl_s)
            figures["fill_s"] = round(time.monotonic() - began, 2)
            self._nodes.wait_for_snapshots()
            figures |= self._nodes.usage("full")
        figures |= self._nodes.restart(self._bodies.count)
        with self._peaks.watching():
            self._client.snapshot(self._nodes.follower().address)
            self._nodes.wait_for_snapshots()
            if self._client.leader_status().state_version >= SERVED_SINCE:  # for listings
                figures |= self._look_at(ids)
            figures |= self._drain()
            time.sleep(idle_s)
        if idle_s:
            figures |= self._nodes.usage("drained")
            figures |= self._nodes.restart(0, "drained_restart")
        return figures | {
            "peak_memory_mib": round(self._peaks.memory / MIB),
            "peak_snapshot_memory_mib": round(self._peaks.snapshot_memory / MIB),
            "peak_files_mib": round(self._peaks.files / MIB),
        }

    def _fill(self, ttl_s: float) -> dict[int, int]:
        """Enqueue all messages. Return the ids of some in the middle, by their numbers. They are
        far apart, so that no command finds its message in a cache."""
        count = self._bodies.count
        chosen = {count // 2 + (step - _SAMPLES) * (count // 100) for step in range(3 * _SAMPLES)}
        ids = self._queue.enqueue_stream(self._bodies, ttl_s=ttl_s)
        return {
            number: id for number, id in enumerate(ids) if number in chosen and isinstance(id, int)
        }

    def _look_at(self, ids: dict[int, int]) -> Figures:
        """Return the median response times of commands on the messages with these ids."""

        def inspect(number: int) -> bool:
            found = self._queue.inspect(id=ids[number])[1]
            return [each.message for each in found] == [self._bodies.body(number)]

        def page(number: int) -> bool:
            found = self._queue.inspect(_PAGE, after=ids[number])[1]
            return [each.message for each in found[:1]] == [self._bodies.body(number + 1)]

        def cancel(number: int) -> bool:
            self._cancelled.add(number)
            return self._queue.cancel(ids[number]) == {ids[number]: "cancelled"}

        return {
            f"{command.__name__}_ms": _median_ms(command, list(ids)[at::3])
            for at, command in enumerate((inspect, page, cancel))
        }

    def _drain(self) -> Figures:
        began, cpu_s = time.monotonic(), total_cpu_s(self._nodes.pids())
        self._bodies.check(self._queue.dequeue_pieces(), self._cancelled)
        return {
            "drain_s": round(time.monotonic() - began, 2),
            "drain_cpu_s": round(total_cpu_s(self._nodes.pids()) - cpu_s, 2),
        }


def _median_ms(command: Callable[[int], bool], numbers: list[int]) -> float:
    """Time the command on each message. It returns whether its result was correct."""
    times = []
    for number in numbers:
        began = time.monotonic()
        if not command(number):
            raise RaftnetError(f"{command.__name__} returned a wrong result at message {number}")
        times.append(time.monotonic() - began)
    return round(1000 * statistics.median(times), 1)


def measure_backlog(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the median figures of each of `arguments.kinds`."""

    def measure(kind: str, other: bool) -> Figures:
        with (
            cluster_of(checkout_of(arguments, other), arguments.local) as cluster,
            Client(cluster.start().endpoint, WAIT_S) as client,
        ):
            run = _Run(cluster, client, Bodies(arguments.fill, arguments.payload))
            return run.measure(KINDS[kind], 0 if other else arguments.idle)

    for line in alternate(measure, arguments):
        yield line | {"messages": arguments.fill}
