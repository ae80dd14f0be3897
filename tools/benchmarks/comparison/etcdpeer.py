"""etcd, with default options apart from a larger quota."""

import contextlib
from collections.abc import Iterator

from tools.benchmarks.comparison.peer import NODES, Cluster, Peer
from tools.benchmarks.experiments.etcdsystem import Etcd


@contextlib.contextmanager
def _start() -> Iterator[Cluster]:
    etcd = Etcd()
    with etcd.cluster(NODES):
        leader = etcd.leader().address
        yield Cluster(leader, etcd.version, f"http://{leader}/v3/kv/put")


ETCD = Peer(
    "etcd",
    "etcd",
    ("etcd",),
    _start,
    "a put of a new key, over gRPC",
    "the write-ahead log, on two of three nodes",
    has_consumers=False,
    has_http=True,
)
