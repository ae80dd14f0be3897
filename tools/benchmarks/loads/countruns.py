"""What count.py measures: fixed operations on a fresh cluster of three nodes, and their figures.

Rules: each kind of instrument has a run of its own, since each would disturb the others: countprobe
for turns, calls and files, strace for system calls and bytes, neither for CPU time. In all of them
the nodes go a turn at a time (countsteps.py). A figure is named `nodes.OPERATION.WHAT`,
`client.OPERATION.WHAT` or `files.CHANGE`, and is of one operation; `nodes` are all three together.
"""

import argparse
import contextlib
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftnet.client import Client
from raftnet.errors import RaftnetError
from tools.benchmarks.loads.benchload import Load
from tools.benchmarks.loads.countconsumers import CYCLES, ConsumerLoad
from tools.benchmarks.loads.countsteps import LeaderChangedError, MeasuredCluster
from tools.benchmarks.loads.counttrace import NoTraceError, Trace
from tools.processes import HOST, free_ports, own_environment

Figures = dict[str, float]


class Series(NamedTuple):
    """Operations as benchworks.py has them. In a round each client sends what it may at once,
    and the next one begins when all is answered. If countconsumers.py has a cycle with the series'
    name, a round is that cycle instead."""

    name: str
    title: str
    work: str
    clients: int
    outstanding: int
    rounds: int  # counted


SERIES = (
    Series("enqueue", "enqueue, one client", "enq", 1, 1, 30),
    Series("enqueue-64", "enqueue, 64 concurrent clients", "enq", 64, 1, 10),
    Series("enqueue-pipelined", "enqueue, 250 pipelined", "enq", 1, 250, 10),
    Series("enqueue-dequeue", "alternating enqueue, dequeue", "enq-deq", 1, 1, 30),
    Series("put", "key put, one client", "put", 1, 1, 30),
    Series("lease-ack", "enqueue, lease with its ack", "enq", 64, 1, 2),
    Series("consume", "consume(), backlog", "enq", 64, 1, 1),
    Series("consume-waiting", "consume(), waiting", "enq", 64, 1, 2),
    Series("pool", "pool's job, backlog", "enq", 64, 1, 4),
    Series("pool-waiting", "pool's job, waiting", "enq", 64, 1, 2),
)
_SINGLE_ENQUEUES = SERIES[0]
CLIENT_OPERATIONS = {
    "enqueue": "Client: enqueue",
    "dequeue": "Client: dequeue",
    "kv_put": "Client: kv_put",
}
CHANGES = {"enqueue": "an enqueue", "membership": "adding and removing a node"}
TRACED = ("syscalls", "socket_bytes", "file_bytes")
_PAYLOAD_BYTES = 100
_WARM_ROUNDS = 2
_CLIENT_WARM, _CLIENT_COUNT, _CLIENT_CPU_COUNT = 5, 50, 25
_CPU_RUNS, _CLIENT_CPU_RUNS = 5, 20
# The nodes run freely before each series, and may write then. After a slow sync, a thread writes
# instead of the loop, until the average sync time is below 2 ms and for 5 s more. The average loses
# a tenth with each write, so this many rounds are enough even for an average of seconds.
_QUICK_ROUNDS = 70
_LARGE_ROUNDS = 20  # for a series with large entries, which the thread always writes
_QUIET_S = 6.0  # of the nodes' time
_IDLE_S = 5.0  # in which an idle node enters what it enters
_REPEATS = 3  # of membership
# Entered during only some changes of membership, depending on their timing. On a busy machine, that
# can be all of the repeats.
_ENTERED_NOW_AND_THEN = {"raftnet/storage/records.py"}
_TRIES = 3  # where the leader changes


def again[Result](measure: Callable[[str], Result], checkout: str) -> Result:
    """What `measure` gives for the checkout, in a run without an election."""
    for _ in range(_TRIES - 1):
        with contextlib.suppress(LeaderChangedError):
            return measure(checkout)
    return measure(checkout)


def count_calls(checkout: str) -> Figures:
    """Turns of the event loop, calls of Python functions, and files entered."""
    figures: Figures = {}
    with MeasuredCluster(checkout, "calls") as cluster:
        cluster.begin()
        idle = _idle_files(cluster)
        with _client(cluster) as pid:
            for name in CLIENT_OPERATIONS:
                calls = _ask_client(cluster, pid, name, _CLIENT_COUNT)["count"]
                figures[f"client.{name}.calls"] = calls / _CLIENT_COUNT
        for series in SERIES:
            counts, operations = _run_series(cluster, series)
            for what, key in (("turns", "turns"), ("calls", "count")):
                figures[f"nodes.{series.name}.{what}"] = (
                    sum(count[key] for count in counts) / operations
                )
            if series.name == "enqueue":  # some enter another one now and then
                parts, _ = _run_parts(cluster, series, _REPEATS)
                figures["files.enqueue"] = len(set.intersection(*map(_files, parts)) - idle)
        cluster.free()
        cluster.check_leader()
    return figures


def count_bytecodes(checkout: str) -> tuple[Figures, dict[str, Counter[str]]]:
    """The instructions of the nodes' interpreters; and for each series how many of an operation's
    are in each function."""
    figures: Figures = {}
    functions: dict[str, Counter[str]] = {}
    with MeasuredCluster(checkout, "bytecodes") as cluster:
        cluster.begin()
        for series in SERIES:
            counts, operations = _run_series(cluster, series)
            figures[f"nodes.{series.name}.bytecodes"] = (
                sum(count["count"] for count in counts) / operations
            )
            total = sum((Counter(count["places"]) for count in counts), Counter[str]())
            functions[series.name] = Counter(
                {name: count / operations for name, count in total.items()}
            )
        cluster.free()
        cluster.check_leader()
    return figures, functions


def count_membership_files(checkout: str) -> Figures:
    """The files that each change of membership enters: some enter another one now and then. The
    cluster holds nothing, as a newcomer would enter the files of queues too, to catch up."""
    with MeasuredCluster(checkout, "calls") as cluster:
        cluster.begin()
        idle = _idle_files(cluster)
        found = [_change_members(cluster) for _ in range(_REPEATS)]
        return {"files.membership": len(set.intersection(*found) - idle - _ENTERED_NOW_AND_THEN)}


def count_system_calls(checkout: str) -> Figures:
    """System calls, and bytes written to sockets and files. Raises NoTraceError."""
    figures: Figures = {}
    with MeasuredCluster(checkout, "steps") as cluster, contextlib.ExitStack() as stack:
        cluster.begin()
        with _client(cluster) as pid:
            trace = stack.enter_context(_traced(cluster, pid))
            for name in CLIENT_OPERATIONS:
                _ask_client(cluster, pid, name, _CLIENT_COUNT)
            counts = trace.counts()
            for name in CLIENT_OPERATIONS:
                _add_traced(
                    figures, f"client.{name}", counts[f"{name} {_CLIENT_COUNT}"], _CLIENT_COUNT
                )
        traces = [stack.enter_context(_traced(cluster, node.pid)) for node in cluster.nodes]
        operations = {series.name: _run_series(cluster, series)[1] for series in SERIES}
        cluster.free()
        cluster.check_leader()
        found = [trace.counts() for trace in traces]
        for series in SERIES:
            total = sum((counts[series.name] for counts in found), Counter())
            _add_traced(figures, f"nodes.{series.name}", total, operations[series.name])
    return figures


def measure_cpu(checkout: str) -> Figures:
    """CPU microseconds. Each process's least of several runs counts: a busy machine only adds."""
    figures: Figures = {}
    with MeasuredCluster(checkout, "steps") as cluster:
        cluster.begin()
        with _client(cluster) as pid:
            for name in CLIENT_OPERATIONS:
                least = min(
                    _ask_client(cluster, pid, name, _CLIENT_CPU_COUNT)["cpu_s"]
                    for _ in range(_CLIENT_CPU_RUNS)
                )
                figures[f"client.{name}.cpu_us"] = least / _CLIENT_CPU_COUNT * 1e6
        for series in SERIES:
            short = series._replace(rounds=max(1, series.rounds // _CPU_RUNS))
            runs, operations = _run_parts(cluster, short, _CPU_RUNS)
            figures[f"nodes.{series.name}.cpu_us"] = (
                1e6
                / operations
                * sum(
                    min(counts[node]["cpu_s"] for counts in runs)
                    for node in range(len(cluster.nodes))
                )
            )
        cluster.free()
        cluster.check_leader()
    return figures


# --- the nodes under a load


@contextlib.contextmanager
def _load(cluster: MeasuredCluster, series: Series) -> Iterator[Load]:
    """The clients of a series, connected to the leader; they have sent nothing yet."""
    make_load = ConsumerLoad if series.name in CYCLES else Load
    load = make_load(
        cluster.endpoint,
        argparse.Namespace(
            work=series.work,
            clients=series.clients,
            outstanding=series.outstanding,
            batch=1,
            payload=_PAYLOAD_BYTES,
            groups=None,
            subscribers=None,
        ),
    )
    load.draining = True
    try:
        load.connect()
        yield load
    except OSError as error:  # the leader ends the connections when it is none any more
        raise LeaderChangedError(
            f"the load generator lost its connection to the leader: {error}"
        ) from error
    finally:
        load.close()


def _run_series(cluster: MeasuredCluster, series: Series) -> tuple[list[dict], int]:
    """The counts of each node, and how many operations they are for."""
    (counts,), operations = _run_parts(cluster, series, 1)
    return counts, operations


def _run_parts(
    cluster: MeasuredCluster, series: Series, parts: int
) -> tuple[list[list[dict]], int]:
    """The series so many times without a break: for each the counts of each node, and how many
    operations one has."""
    cluster.free()
    with contextlib.ExitStack() as stack:
        # A cycle has small entries, and single enqueues are the quickest way to write many such.
        # They connect first: a free leader that accepts many clients could miss its heartbeats.
        warming = _SINGLE_ENQUEUES if series.name in CYCLES else series
        load = warming_load = stack.enter_context(_load(cluster, warming))
        if series is not warming:
            load = stack.enter_context(_load(cluster, series))
        is_single = warming.clients * warming.outstanding == 1
        for _ in range(_QUICK_ROUNDS if is_single else _LARGE_ROUNDS):
            cluster.serve(warming_load)
        cluster.idle(_QUIET_S)
        for _ in range(_WARM_ROUNDS):  # with what nodes do at the first request in a while
            _run_round(cluster, series, load)
        load.reset()
        cluster.mark(f"mark {series.name}")
        counts = []
        for _ in range(parts):
            for _ in range(series.rounds):
                _run_round(cluster, series, load)
            counts.append(cluster.mark("mark end"))
        if load.errors or load.empty:
            raise RaftnetError(f"{series.title}: {load.errors + load.empty} requests failed")
        operations = load.operations // parts
        if isinstance(load, ConsumerLoad):
            load.finish(cluster.serve)
        return counts, operations


def _run_round(cluster: MeasuredCluster, series: Series, load: Load) -> None:
    if not isinstance(load, ConsumerLoad):
        cluster.serve(load)
        return
    for step in CYCLES[series.name]:
        load.step = step
        cluster.serve(load, step.waits)


def _change_members(cluster: MeasuredCluster) -> set[str]:
    """Take a fourth node in, and remove it: the files that this enters."""
    address = f"{HOST}:{free_ports(1)[0]}"
    cluster.add(address, [address])
    node = cluster.nodes[-1] = cluster.measured(cluster.nodes[-1])
    node.start().wait_ready()
    assert node.pid is not None
    cluster.controls.ask(node.pid, "mark")
    cluster.mark("mark")
    with Client(cluster.endpoint) as client:
        client.add(address)
        newcomer = cluster.controls.ask(node.pid, "mark")
        client.remove(address)
    node.kill()
    return _files([newcomer, *cluster.mark("mark")])


def _idle_files(cluster: MeasuredCluster) -> set[str]:
    """What nodes enter that nobody asks for anything."""
    cluster.mark("mark")
    cluster.idle(_IDLE_S)
    found = _files(cluster.mark("mark"))
    cluster.free()
    return found


def _files(counts: list[dict]) -> set[str]:
    return {name for count in counts for name in count["places"]}


# --- the blocking client


@contextlib.contextmanager
def _client(cluster: MeasuredCluster) -> Iterator[int]:
    """A process with the checkout's Client; its id."""
    process = subprocess.Popen(
        [sys.executable, *cluster.probe, "client", ",".join(cluster.addresses)],
        stdin=subprocess.DEVNULL,
        env=own_environment(),
        start_new_session=True,
    )
    try:
        for name in CLIENT_OPERATIONS:  # it connects, and has a session
            _ask_client(cluster, process.pid, name, _CLIENT_WARM)
        yield process.pid
    finally:
        process.kill()
        process.wait()


def _ask_client(cluster: MeasuredCluster, pid: int, name: str, count: int) -> dict:
    """To a node this is a mark, as any other text."""
    return cluster.controls.ask(pid, f"mark {name} {count}")


# --- strace


@contextlib.contextmanager
def _traced(cluster: MeasuredCluster, pid: int | None) -> Iterator[Trace]:
    if pid is None:
        raise NoTraceError("the process has exited")
    trace = Trace(pid, os.path.join(cluster.directory, f"trace-{pid}"))
    try:
        # strace may not show the call in which it found the process: that is for this command.
        _ask_client(cluster, pid, "enqueue", 1)
        yield trace
    finally:
        trace.close()


def _add_traced(figures: Figures, name: str, counts: Counter[str], operations: int) -> None:
    for what in TRACED:
        figures[f"{name}.{what}"] = counts[what] / operations
