"""The snapshot loads of bench.py: fixed amounts of work, with the snapshots that they cause.

Each run has a new cluster. This checkout's client drives the nodes of every checkout.
"""

import argparse
import contextlib
import itertools
import re
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import Client
from raftnet.errors import RaftnetError
from raftnet.wire import kvcommands
from tools.benchmarks.loads import benchworks
from tools.benchmarks.loads.benchbacklog import KINDS as TTLS
from tools.benchmarks.loads.benchbacklog import PAYLOAD, Bodies
from tools.benchmarks.loads.benchcheckouts import Figures, alternate, checkout_of, cluster_of
from tools.benchmarks.loads.benchdelay import CLIENTS, OUTSTANDING
from tools.benchmarks.loads.benchload import Load, LoadClient
from tools.benchmarks.loads.benchnodes import POLL_S, WAIT_S, Nodes
from tools.benchmarks.loads.benchusage import MIB

_SMALL = 100  # bytes of a value or message in the loads of single operations
_BATCH = 500  # messages in a request that fills or drains a queue
_BESIDE = 200_000  # waiting messages beside other traffic
_GROUP = 50  # messages in each group
_LEASE = 100  # messages in a request that drains the groups
_FORKS = 3
_PING_S = 0.001


class _NewKeys(benchworks.Work):
    """Puts that each create a key."""

    made = 0

    def commands(self, client: LoadClient, count: int) -> list[bytes]:
        self.made += count
        return [
            kvcommands.encode_kv_put(b"bench-%d" % number, self.message)
            for number in range(self.made - count, self.made)
        ]


class _Run:
    """One run. Each public method is a load, and returns its figures."""

    def __init__(
        self, checkout: str, arguments: argparse.Namespace, stack: contextlib.ExitStack
    ) -> None:
        self._checkout, self._arguments, self._stack = checkout, arguments, stack
        self._start()

    def puts(self) -> Figures:
        """Pipelined puts to 10,000 keys."""
        return self._per_operation(benchworks.Put(1, _SMALL), self._scaled(600_000))

    def lease_acks(self) -> Figures:
        """Pipelined leases and acknowledgements of single messages."""
        count = self._scaled(250_000)
        self._fill(count, _SMALL)
        self._snapshot()
        return self._per_operation(benchworks.LeaseAck(1, _SMALL), count)

    def keys(self) -> Figures:
        """Store a million keys."""
        return self._nodes.cost(
            "store", lambda: self._pipeline(_NewKeys(1, _SMALL), self._scaled(1_000_000))
        )

    def backlog(self, ttl_s: float = 0) -> Figures:
        """Fill a queue, restart a node, and add an empty node."""
        count = self._scaled(1_000_000)
        return (
            self._fill(count, PAYLOAD, ttl_s)
            | self._nodes.usage("full")
            | self._nodes.restart(count)
            | self._nodes.join(count)
        )

    def traffic(self) -> Figures:
        """Pass 900 MB through a queue, on an empty cluster and then beside a backlog."""

        def pass_through() -> None:
            queue, batch = self._nodes.client.queue("bench-other"), list(Bodies(_BATCH, PAYLOAD))
            for _ in range(0, self._scaled(880_000), _BATCH):
                queue.enqueue_batch(batch)
                if len(queue.dequeue_many(_BATCH)) != _BATCH:
                    raise RaftnetError(f"a dequeue returned fewer than {_BATCH} messages")

        alone = self._nodes.cost("alone", pass_through)
        self._start()
        self._fill(self._scaled(_BESIDE), PAYLOAD)
        return alone | self._nodes.cost("beside", pass_through)

    def replay(self) -> Figures:
        """Restart a node after many puts beside a backlog."""
        self._fill(self._scaled(_BESIDE), PAYLOAD)
        self._pipeline(benchworks.Put(1, _SMALL), self._scaled(1_800_000))
        self._nodes.wait_for_snapshots()
        return self._nodes.restart(self._scaled(_BESIDE))

    def groups(self) -> Figures:
        """Fill 10,000 groups, and drain them with leases and acknowledgements."""
        groups = self._scaled(10_000)
        bodies = iter(Bodies(groups * _GROUP, PAYLOAD))  # a snapshot would share equal bodies
        for group in range(groups):
            self._nodes.queue.enqueue_batch(itertools.islice(bodies, _GROUP), group=str(group))
        self._nodes.wait_for_snapshots()
        figures = self._nodes.usage("full") | self._nodes.cost(
            "drain",
            lambda: self._pipeline(
                benchworks.LeaseAck(_LEASE, PAYLOAD), groups * _GROUP, outstanding=4
            ),
        )
        return figures | {"drained_per_s": round(groups * _GROUP / figures["drain_s"])}

    def fork(self) -> Figures:
        """Hold 1 GB of keys in memory, and time the leader's answers while it takes snapshots."""
        self._pipeline(_NewKeys(1, PAYLOAD), self._scaled(800_000))
        self._nodes.wait_for_snapshots()
        figures, leader = self._nodes.usage("full"), self._nodes.cluster.leader(WAIT_S)
        pauses = [self._longest_pause_ms(leader.address) for _ in range(_FORKS)]
        if took := re.findall(r"the fork took ([\d.]+) ms", leader.log_text())[-_FORKS:]:
            figures["fork_ms"] = statistics.median_low(map(float, took))
        return figures | {"longest_pause_ms": statistics.median_low(pauses)}

    def _scaled(self, count: int) -> int:
        return max(1, round(count * self._arguments.scale))

    def _start(self) -> None:
        """Start a new cluster in the place of the previous one."""
        self._stack.close()
        cluster = self._stack.enter_context(cluster_of(self._checkout, self._arguments.local))
        client = self._stack.enter_context(Client(cluster.start().endpoint, WAIT_S))
        self._nodes = Nodes(cluster, client, self._scaled(1_000_000) * PAYLOAD)

    def _fill(self, count: int, size: int, ttl_s: float = 0) -> Figures:
        def fill() -> None:
            for batch in itertools.batched(Bodies(count, size), _BATCH):
                self._nodes.queue.enqueue_batch(batch, ttl_s=ttl_s)

        return self._nodes.cost("fill", fill) | {"bodies_mib": round(count * size / MIB, 1)}

    def _snapshot(self) -> None:
        self._nodes.cluster.wait_settled(WAIT_S)
        for address in self._nodes.cluster.addresses:
            self._nodes.client.snapshot(address)
        self._nodes.wait_for_snapshots()

    def _pipeline(self, work: benchworks.Work, count: int, outstanding: int = OUTSTANDING) -> None:
        """Perform at least this many operations. A work that leases ends with an empty queue."""
        self._load = load = Load(
            self._nodes.cluster.endpoint,
            argparse.Namespace(
                work="enq",
                clients=CLIENTS,
                outstanding=outstanding,
                batch=1,
                payload=0,
                groups=0,
                subscribers=0,
            ),
        )
        load.work = work
        deadline = time.monotonic() + WAIT_S
        with contextlib.closing(load):
            load.connect()
            while load.operations < count or work.fills and self._nodes.queue.describe().held_bytes:
                load.run(POLL_S)
                if load.errors or time.monotonic() > deadline:
                    raise RaftnetError(
                        f"only {load.operations} of {count} operations ended, and "
                        f"{load.errors} failed"
                    )

    def _per_operation(self, work: benchworks.Work, count: int) -> Figures:
        """A snapshot on every node ends the load, so that no work is left for later."""

        def operate() -> None:
            self._pipeline(work, count)
            self._snapshot()

        cpu_s = self._nodes.cost("all", operate)["all_cpu_s"]
        return {"node_cpu_us_per_op": round(cpu_s / self._load.operations * 1e6, 2)}

    def _longest_pause_ms(self, address: str) -> float:
        """Return the longest time between a node's answers to `status` during a snapshot."""
        self._nodes.client.kv_put("bench", "")  # an unchanged state needs no new snapshot
        with Client(self._nodes.cluster.endpoint, WAIT_S) as pinger, ThreadPoolExecutor() as pool:
            pinger.status(address)
            times, snapshot = [time.monotonic()], pool.submit(self._nodes.client.snapshot, address)
            while len(times) < 2 or not snapshot.done():
                time.sleep(_PING_S)
                pinger.status(address)
                times.append(time.monotonic())
            snapshot.result()
        self._nodes.wait_for_snapshots()
        return round(1000 * max(b - a for a, b in itertools.pairwise(times)), 1)


KINDS: dict[str, Callable[[_Run], Figures]] = {
    "put": _Run.puts,
    "lease-ack": _Run.lease_acks,
    "keys": _Run.keys,
    "plain": _Run.backlog,
    "ttl": lambda run: run.backlog(TTLS["ttl"]),
    "traffic": _Run.traffic,
    "replay": _Run.replay,
    "groups": _Run.groups,
    "fork": _Run.fork,
}


def measure_snapshots(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the median figures of each of `arguments.kinds`, as soon as its runs have ended."""

    def measure(kind: str, other: bool) -> Figures:
        with contextlib.ExitStack() as stack:
            return KINDS[kind](_Run(checkout_of(arguments, other), arguments, stack))

    for kind in arguments.kinds:
        for line in alternate(measure, argparse.Namespace(**vars(arguments) | {"kinds": [kind]})):
            del line["payload"]
            yield line | {"scale": arguments.scale}
