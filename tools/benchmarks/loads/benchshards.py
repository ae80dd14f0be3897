"""bench.py --shards: the same fixed load on each shard, beside one cluster under that load.

A machine with few cores cannot show a rising total rate. It can show that a leader's CPU time per
operation does not depend on the other shards. The load is paced, because nodes that are busier make
larger batches, which cost less per operation.
"""

import argparse
import contextlib
import itertools
import statistics
import time
from collections.abc import Iterator
from typing import Any

from raftnet import shards
from raftnet.client import Client
from raftnet.errors import RaftnetError
from raftnet.localcluster.shards import form_store
from raftnet.wire import commands
from tools.benchmarks.loads.benchload import Load
from tools.benchmarks.loads.benchusage import cpu_s
from tools.benchmarks.loads.benchworks import Work
from tools.processes import LocalCluster

CLIENTS, OUTSTANDING = 4, 5  # for each shard
ROUNDS_PER_S = 50  # in a round, each client sends its outstanding requests
_ANSWER_WAIT_S = 10
_NAMES = 10_000  # enough to have one on each shard


class _Enqueue(Work):
    """Messages into the queue with this name."""

    def __init__(self, batch: int, payload: int, queue: bytes) -> None:
        super().__init__(batch, payload)
        self._enqueue = commands.encode_enqueue(queue, [self.message] * batch)

    def commands(self, client: Any, count: int) -> list[bytes]:
        """Return that many enqueues."""
        return [self._enqueue] * count


def measure_shards(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the medians of alternating runs."""
    runs = [
        (_run(1, arguments)[0], _run(arguments.shards, arguments)) for _ in range(arguments.runs)
    ]

    def medians(figure: Any) -> list[float]:
        return [
            round(statistics.median(figure(single, sharded[place]) for single, sharded in runs), 2)
            for place in range(arguments.shards)
        ]

    yield {
        "work": "enq",
        "shards": arguments.shards,
        "nodes": arguments.local,
        "clients": arguments.clients,
        "outstanding": arguments.outstanding,
        "runs": arguments.runs,
        "ops_per_s": medians(lambda _, shard: shard[0]),
        "leader_cpu_us_per_op": medians(lambda _, shard: shard[1]),
        "single_ops_per_s": medians(lambda single, _: single[0])[0],
        "single_leader_cpu_us_per_op": medians(lambda single, _: single[1])[0],
        "cpu_ratios": medians(lambda single, shard: shard[1] / single[1]),
    }


def _run(count: int, arguments: argparse.Namespace) -> list[tuple[float, float]]:
    """Return the rate of each new cluster, and its leader's CPU microseconds per operation."""
    with contextlib.ExitStack() as stack:
        clusters = [
            stack.enter_context(LocalCluster(arguments.local, secret=arguments.secret))
            for _ in range(count)
        ]
        for cluster in clusters:
            cluster.start()
        loads = []
        for cluster, queue in zip(clusters, _queues(clusters), strict=True):
            load = stack.enter_context(contextlib.closing(Load(cluster.endpoint, arguments)))
            load.work, load.draining = _Enqueue(arguments.batch, arguments.payload, queue), True
            load.connect()
            loads.append(load)
        pids = [
            cluster.node(load.leader).pid or 0
            for cluster, load in zip(clusters, loads, strict=True)
        ]
        _pace(loads, arguments.warmup)
        for load in loads:
            load.reset()
        before, began = list(map(cpu_s, pids)), time.monotonic()
        _pace(loads, arguments.seconds)
        seconds = time.monotonic() - began
        if any(load.errors or not load.operations for load in loads):
            raise RaftnetError("requests failed, or none was answered: try a longer --seconds")
        return [
            (load.operations / seconds, (cpu_s(pid) - cpu) / load.operations * 1e6)
            for load, pid, cpu in zip(loads, pids, before, strict=True)
        ]


def _queues(clusters: list[LocalCluster]) -> list[bytes]:
    """Form a store of several clusters, and return the name of a queue on each."""
    names = [b"bench-%04d" % number for number in range(_NAMES)]
    if len(clusters) == 1:
        return names[:1]
    form_store(clusters)
    with Client(clusters[0].endpoint) as client:
        by_owner = dict(zip(shards.where(client, names), names, strict=True))
    return [by_owner[number] for number in sorted(by_owner)]


def _pace(loads: list[Load], seconds: float) -> None:
    """Give the loads a round in turn, at even intervals. A round ends with its last reply."""
    began = time.monotonic()
    for step, load in enumerate(itertools.cycle(loads)):
        due = began + step / ROUNDS_PER_S / len(loads)
        if max(due, time.monotonic()) >= began + seconds:
            return
        time.sleep(max(0.0, due - time.monotonic()))
        load.draining = False
        for client in load.clients:
            client.fill()
        load.draining = True
        while any(client.outstanding for client in load.clients):
            ready = load.selector.select(_ANSWER_WAIT_S)
            if not ready:
                raise RaftnetError(f"no acknowledgement for {_ANSWER_WAIT_S} s")
            for key, events in ready:
                key.data.on_events(events)
