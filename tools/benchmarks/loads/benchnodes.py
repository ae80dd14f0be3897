"""Steps that the backlog and snapshot loads of bench.py perform on a cluster, and their costs."""

import os
import time
from collections.abc import Callable

from raftnet.client import Client
from raftnet.errors import RaftnetError
from tools.benchmarks.loads.benchcheckouts import Figures
from tools.benchmarks.loads.benchjobs import QUEUE
from tools.benchmarks.loads.benchusage import (
    MIB,
    descendants,
    file_bytes,
    memory_bytes,
    total_cpu_s,
    written_bytes,
)
from tools.processes import HOST, LocalCluster, NodeProcess, free_ports, wait_until

WAIT_S = 300.0
POLL_S = 0.02
_QUIET_S = 1.5  # without a snapshot or a compaction, before the next step
_SNAPSHOT_BYTES = 32 * MIB  # less data causes no snapshot to wait for


class Nodes:
    """A started cluster and its client. `data_bytes` is about how much data it will receive."""

    def __init__(self, cluster: LocalCluster, client: Client, data_bytes: int) -> None:
        self.cluster, self.client, self.queue = cluster, client, client.queue(QUEUE)
        self._quiet_s = _QUIET_S if data_bytes >= _SNAPSHOT_BYTES else 0.0

    def pids(self) -> list[int]:
        """Return the process ids of the nodes."""
        return [node.pid for node in self.cluster.nodes if node.pid]

    def follower(self) -> NodeProcess:
        """Return a follower, or the only node."""
        leader = self.cluster.leader(WAIT_S)
        return next((node for node in self.cluster.nodes if node is not leader), leader)

    def wait_for_snapshots(self) -> None:
        """Wait until the nodes and the disk are idle. After a snapshot, a node compacts its log,
        and may then start the next snapshot."""
        self.cluster.wait_settled(WAIT_S)
        busy_at = time.monotonic()

        def is_idle() -> bool:
            nonlocal busy_at
            if any(map(descendants, self.pids())) or any(
                os.path.exists(os.path.join(self.cluster.data_of(node.address), "log.new"))
                for node in self.cluster.nodes
            ):
                busy_at = time.monotonic()
            return time.monotonic() >= busy_at + self._quiet_s

        wait_until(is_idle, WAIT_S, "the snapshots end")
        if self._quiet_s:
            os.sync()

    def usage(self, state: str) -> Figures:
        """Return the memory and the disk space of the node that uses the most."""
        files = max(
            file_bytes(node.pid or 0, self.cluster.data_of(node.address))
            for node in self.cluster.nodes
        )
        return {
            f"{state}_memory_mib": round(max(map(memory_bytes, self.pids())) / MIB),
            f"{state}_files_mib": round(files / MIB),
        }

    def cost(
        self, name: str, step: Callable[[], object], pids: Callable[[], list[int]] | None = None
    ) -> Figures:
        """Return the time of a step, and what all nodes use for it and for the snapshots that it
        starts. With `pids`, only those processes count."""
        pids = pids or self.pids
        cpu_s, written, began = total_cpu_s(pids()), written_bytes(pids()), time.monotonic()
        step()
        seconds = time.monotonic() - began
        self.wait_for_snapshots()
        return {
            f"{name}_s": round(seconds, 2),
            f"{name}_cpu_s": round(total_cpu_s(pids()) - cpu_s, 3),
            f"{name}_written_mib": round((written_bytes(pids()) - written) / MIB, 1),
        }

    def restart(self, messages: int, name: str = "restart") -> Figures:
        """Kill a follower. Return what it uses from its start until it has applied the log."""
        node, committed = self.follower(), self.client.leader_status().commit_index
        node.kill()
        return self.cost(
            name,
            lambda: self._catch_up(node, committed, messages),
            lambda: [node.pid] if node.pid and node.running else [],
        )

    def join(self, messages: int) -> Figures:
        """Add an empty node. Return what all nodes use until it has applied the log."""
        address, leader = f"{HOST}:{free_ports(1)[0]}", self.client.leader_status()
        node = self.cluster.add(address, [address, "--join", leader.address])
        return self.cost("join", lambda: self._catch_up(node, leader.commit_index, messages))

    def _catch_up(self, node: NodeProcess, committed: int, messages: int) -> None:
        deadline = time.monotonic() + WAIT_S
        node.start()
        while not (status := node.status()) or status.applied_index < committed:
            if not node.running or time.monotonic() > deadline:
                raise RaftnetError(f"{node.address} did not catch up: {node.last_line()}")
            time.sleep(POLL_S)
        if (found := self.queue.size(local=node.address).messages) != messages:
            raise RaftnetError(f"{node.address} started with {found} of {messages} messages")
