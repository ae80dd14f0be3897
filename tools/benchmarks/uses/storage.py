"""Loads with many bytes: large messages, and copies of a cluster's data."""

import os
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import Client
from tools.benchmarks.uses.bench import Bench, expect
from tools.benchmarks.uses.stopwatch import WAIT_S
from tools.processes import HOST, free_ports, wait_until

_MEGABYTE = 1_000_000
_CLIENTS = 4
_SMALLER_PER_MEGABYTE = 100


def large_messages(bench: Bench) -> None:
    """Time messages of 1 MB from four threads: passing through a queue, and as a backlog."""
    body = os.urandom(_MEGABYTE)
    queue = bench.client.queue("large")

    def pass_on(_: int) -> None:
        queue.enqueue(body)
        expect([message.data for message in queue.dequeue_many(1)], [body])

    count = bench.scaled(80)
    with ThreadPoolExecutor(_CLIENTS) as threads:
        list(threads.map(pass_on, range(2 * _CLIENTS)))
        with bench.timed("1 MB: enqueue and dequeue", count):
            list(threads.map(pass_on, range(count)))
        with bench.timed("1 MB: enqueue into a backlog", count):
            list(threads.map(queue.enqueue, [body] * count))


def copies(bench: Bench) -> None:
    """Time a backlog, its backup, and the nodes that get it from the backup and from the leader."""
    megabytes = bench.scaled(40)
    count = megabytes * _SMALLER_PER_MEGABYTE
    with bench.timed("per MB: enqueue messages of 10 kB", megabytes):
        bench.fill("copied", count, os.urandom(_MEGABYTE // _SMALLER_PER_MEGABYTE))
    with bench.timed("per MB: backup", megabytes):
        bench.cli("backup", "saved")
    with bench.timed("per MB: restore", megabytes):
        _start_node(bench, count, "--restore", str(bench.folder / "saved"))
    with bench.timed("per MB: add a node", megabytes):
        _start_node(bench, count, "--join", bench.cluster.addresses[0])


def _start_node(bench: Bench, count: int, *arguments: str) -> None:
    """Start another node, and wait until it has all messages."""
    address = f"{HOST}:{free_ports(1)[0]}"
    bench.cluster.add(address, [address, *arguments]).start().wait_ready(WAIT_S)
    with Client(address, timeout_s=WAIT_S) as client:
        queue = client.queue("copied")
        wait_until(lambda: queue.size(local=address).messages == count, WAIT_S, "the node has all")
