"""Print a node's memory for each kind of item, which sizing.md rounds up; Linux.

    python3 -m tests.cluster.endurance.long_itemsizes

Each kind is stored twice on a new node. Only the second half counts, because the first one also
fills the node's caches.
"""

from itertools import batched

from raftnet.client import Client
from tests.cluster.endurance.long_results import LIMIT_S, finish_jobs
from tools.benchmarks.loads.benchusage import memory_bytes
from tools.processes import LocalCluster

BODY = b"x" * 200  # large enough to be paged to disk
HOUR_S = 3600


def ready(client, numbers):
    client.queue("shop").enqueue_many([BODY] * len(numbers))


def delayed(client, numbers):
    client.queue("shop").enqueue_many([BODY] * len(numbers), delay_s=HOUR_S)


def leased(client, numbers):
    ready(client, numbers)
    for some in batched(numbers, 5000):
        client.queue("shop").lease(HOUR_S, len(some))


def keys(client, numbers, ttl_s=0):
    for some in batched(numbers, 1000):
        client.execute([{"put": f"shop/{number}", "value": "", "ttl": ttl_s} for number in some])


def expiring_keys(client, numbers):
    keys(client, numbers, HOUR_S)


def results(client, numbers):
    finish_jobs(client, len(numbers), 1, lambda: HOUR_S)


KINDS = {
    "a ready message": (ready, 400_000),
    "a delayed message": (delayed, 100_000),
    "a leased message": (leased, 100_000),
    "an empty key": (keys, 100_000),
    "an empty key with a time to live": (expiring_keys, 100_000),
    "a result of 16 bytes": (results, 400_000),
}


def main():
    for name, (store, count) in KINDS.items():
        with LocalCluster(1) as cluster, Client(cluster.start().addresses, LIMIT_S) as client:
            (node,) = cluster.nodes
            store(client, range(count))
            before = memory_bytes(node.pid)
            store(client, range(count, 2 * count))
            print(f"{name}: {(memory_bytes(node.pid) - before) / count:.0f} bytes", flush=True)


if __name__ == "__main__":
    main()
