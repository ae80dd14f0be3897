"""raftnet as this checkout or another one has it, with default options."""

import contextlib
from collections.abc import Iterator

from raftnet import VERSION
from raftnet.localcluster.webprocess import WebProcess
from tools.benchmarks.comparison.peer import NODES, START_S, Cluster, Peer
from tools.benchmarks.loads.benchcheckouts import cluster_of
from tools.processes import LocalCluster, free_ports, port_is_taken, wait_until


@contextlib.contextmanager
def _start() -> Iterator[Cluster]:
    with LocalCluster(NODES) as cluster, WebProcess(cluster, free_ports(1)[0]) as web:
        cluster.start(START_S)
        web.start()
        wait_until(lambda: port_is_taken(web.address), START_S, "the web process listens")
        yield Cluster(cluster.leader(START_S).address, VERSION, f"http://{web.address}/queues/q")


RAFTNET = Peer(
    "raftnet", "raftnet", (), _start, "an enqueue", "the log, on two of three nodes", has_http=True
)


def other_raftnet(checkout: str) -> Peer:
    """Return the nodes of another checkout as a peer."""

    @contextlib.contextmanager
    def start() -> Iterator[Cluster]:
        with cluster_of(checkout, NODES) as cluster:
            yield Cluster(cluster.start(START_S).leader(START_S).address, f"in {checkout}")

    return RAFTNET._replace(name="other raftnet", start=start, has_http=False, checkout=checkout)
