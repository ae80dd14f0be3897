"""How much data fits into three nodes with little memory, by the size of its values.

Keys are written until the leader refuses them. What was acknowledged until then fits; a snapshot of
it must succeed too, which needs as much memory again.
"""

import itertools
from collections.abc import Callable, Iterator

from raftnet.client import Client
from raftnet.errors import RaftnetError
from tests.cluster.endurance.measures import MIB, peak_bytes
from tools.benchmarks.experiments.load import Load
from tools.benchmarks.experiments.raftnetsystem import Raftnet
from tools.benchmarks.experiments.system import Write

SIZES = (10, 100, 1_000, 10_000, 100_000)  # bytes of a value
_CLIENTS = 4
_OUTSTANDING_BYTES = 200_000  # of each client
_OUTSTANDING_MAX = 500
_SNAPSHOT_S = 120.0


class CapacityFailure(Exception):
    """Something does not hold."""


def measure(memory_bytes: int, say: Callable[[str], None]) -> None:
    """A line for each size. Raises CapacityFailure."""
    system = Raftnet(memory_bytes)
    for size in SIZES:
        with system.cluster(3):
            count = _fill(system, size)
            with Client([node.address for node in system.nodes], timeout_s=_SNAPSHOT_S) as client:
                held = client.snapshot()
            if len(system.running) != len(system.nodes):
                raise CapacityFailure(f"values of {size} bytes: a node ended")
            peak = max(peak_bytes(node.pid) for node in system.nodes if node.pid is not None)
        say(
            f"{count:,} keys with values of {size:,} bytes, {count * size / MIB:.0f} "
            f"MiB; a snapshot of {held.size / MIB:.0f} MiB; a node took {peak / MIB:.0f} MiB at "
            "most"
        )


def _fill(system: Raftnet, size: int) -> int:
    """Until it is refused."""
    window = min(_OUTSTANDING_MAX, max(1, _OUTSTANDING_BYTES // size))
    writes = [_writes(client, size) for client in range(_CLIENTS)]
    with Load(system, writes, window) as load:
        try:
            load.finish()
        except RaftnetError as error:
            if "memory is full" not in str(error):
                raise
        return sum(ack.writes for ack in load.acks)


def _writes(client: int, size: int) -> Iterator[Write]:
    value = b"." * size
    for number in itertools.count():
        yield b"%d-%08d" % (client, number), value
