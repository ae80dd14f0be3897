"""Three nodes take more messages than fit into their memory, and return them in order.

    python3 -m tests.cluster.endurance.long_overmemory [--memory 512M] [--total 2G] [--size 1K]

The leader is killed in the middle of the fill. Then a follower loses its data directory, receives
the backlog from the others, and becomes the leader, so the first half of the drain reads its copy.
It is killed in the middle of the drain. No node's memory may exceed the limit at any time.
"""

import argparse
import shutil
import sys
import time
from collections.abc import Iterator

from raftnet.cli import arguments as kinds
from raftnet.client import Client, Message
from raftnet.errors import RaftnetError
from tests.support.steadyleader import STEADY_LEADER
from tools.benchmarks.loads.benchbacklog import MESSAGES_MIN, WAIT_S, Bodies, Peaks
from tools.benchmarks.loads.benchjobs import NUMBER_BYTES
from tools.benchmarks.loads.benchusage import MIB
from tools.processes import LocalCluster, NodeProcess, wait_until


class OverMemoryRun:
    """The steps of the check, on a started cluster. Each raises RaftnetError if it fails."""

    def __init__(self, cluster: LocalCluster, client: Client, bodies: Bodies):
        self.cluster, self.client, self.bodies = cluster, client, bodies
        self.queue = client.queue("backlog")
        self.peaks = Peaks(cluster)

    def fill(self) -> None:
        for number, _ in enumerate(self.queue.enqueue_stream(self.bodies)):
            if number == self.bodies.count // 2:
                self.kill(self.cluster.leader(WAIT_S)).start()
        self.wait_for_copies(self.bodies.count)

    def wipe(self) -> None:
        leader = self.cluster.leader(WAIT_S)
        node = next(each for each in self.cluster.nodes if each is not leader)
        shutil.rmtree(self.cluster.data_of(self.kill(node).address))
        node_id = node.start().wait_ready(WAIT_S).node_id

        def has_replaced_the_old_member() -> bool:
            voters = [member.node_id for member in self.client.members() if member.voter]
            return node_id in voters and len(voters) == len(self.cluster.nodes)

        wait_until(has_replaced_the_old_member, WAIT_S, f"{node.address} is a voter again")
        self.wait_for_copies(self.bodies.count)
        self.client.transfer(node.address)

    def drain(self) -> None:
        def pieces() -> Iterator[list[Message]]:
            half = self.bodies.count // 2
            yield from self.queue.dequeue_pieces(half)
            self.kill(self.cluster.leader(WAIT_S)).start()
            yield from self.queue.dequeue_pieces()

        self.bodies.check(pieces())
        self.wait_for_copies(0)

    def kill(self, node: NodeProcess) -> NodeProcess:
        self.peaks.sample()  # a process's peak ends with it
        node.kill()
        return node

    def wait_for_copies(self, count: int) -> None:
        """Wait until the nodes have equal digests, and check that each has this many messages."""
        self.cluster.wait_settled(WAIT_S)
        for node in self.cluster.nodes:
            if not node.running:
                raise RaftnetError(f"{node.address} exited: {node.last_line()}")
            if (found := self.queue.size(local=node.address).messages) != count:
                raise RaftnetError(f"{node.address} has {found} messages instead of {count}")
        self.peaks.sample()


def run(memory: int, bodies: Bodies) -> None:
    """Perform all steps on a new cluster, and print the time and peak memory after each."""
    with (
        LocalCluster(3, arguments=["--memory", str(memory), *STEADY_LEADER]) as cluster,
        Client(cluster.start(WAIT_S).endpoint, WAIT_S) as client,
    ):
        steps = OverMemoryRun(cluster, client, bodies)
        for step in (steps.fill, steps.wipe, steps.drain):
            began = time.monotonic()
            step()
            print(
                f"{step.__name__}: {bodies.count:,} messages, {time.monotonic() - began:.1f} s; "
                f"peak memory of a node so far: {steps.peaks.memory // MIB} MiB",
                flush=True,
            )
            if steps.peaks.memory > memory:
                raise RaftnetError(f"a node exceeded its memory limit of {memory // MIB} MiB")


def main() -> int:
    """Return the exit status: 0 if every message came back, otherwise 1."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for option, default, text in (
        ("--memory", "512M", "memory limit of each node"),
        ("--total", "2G", "size of all messages together"),
        ("--size", "1K", "size of each message"),
    ):
        parser.add_argument(
            option,
            type=kinds.size,
            default=default,
            metavar="SIZE",
            help=f"{text} (default: %(default)s)",
        )
    arguments = parser.parse_args()
    if not NUMBER_BYTES <= arguments.size <= arguments.total // MESSAGES_MIN:
        parser.error(
            f"--size must be at least {NUMBER_BYTES} bytes, and --total must hold at "
            f"least {MESSAGES_MIN} messages"
        )
    try:
        run(arguments.memory, Bodies(arguments.total // arguments.size, arguments.size))
    except RaftnetError as error:
        print(f"FAILED: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
