"""The copies of a topic's messages share their bodies: in memory and page files, in a snapshot,
and after a restart from that snapshot."""

import random
from collections.abc import Callable

from raftnet.client import Client
from tests.cluster.endurance.measures import paged_bytes, rss_bytes
from tools.processes import LocalCluster, check_digests

MESSAGES, MESSAGE_BYTES, SUBSCRIBERS = 1_000, 100 * 1024, 20
MB = 10**6
GROWTH_MAX, SNAPSHOT_MAX = 400 * MB, 120 * MB
_LIMIT_S = 120.0  # of any wait


def check_shared_bodies(say: Callable[[str], None]) -> None:
    """Publish to many subscribers, and restart all nodes. Raises AssertionError, RaftnetError."""
    names = [f"copy{number}" for number in range(SUBSCRIBERS)]
    with LocalCluster(3, arguments=["--keep-log", "4K"]) as cluster:
        cluster.start()
        empty = [rss_bytes(node.pid) for node in cluster.nodes]

        def check(what: str, sizes: list[int], most: int) -> None:
            say(f"{what}: {', '.join(f'{size / MB:.0f}' for size in sizes)} MB")
            assert max(sizes) < most, f"{what}: not under {most // MB} MB"

        def check_growth(when: str) -> None:
            check_digests(cluster.wait_settled(_LIMIT_S).values())
            check(
                f"growth {when}",
                [
                    rss_bytes(node.pid) + paged_bytes(cluster.data_of(node.address)) - before
                    for node, before in zip(cluster.nodes, empty, strict=True)
                ],
                GROWTH_MAX,
            )

        with Client(cluster.addresses, _LIMIT_S) as client:
            for name in names:
                client.queue(name).subscribe("topic")
            for number in range(MESSAGES):
                client.queue("topic").enqueue(_body(number))
            check_growth("after publishing")
            check(
                "snapshots with their pages",
                [client.snapshot(address).size for address in cluster.addresses],
                SNAPSHOT_MAX,
            )
        cluster.stop()
        cluster.start(_LIMIT_S)
        check_growth("after a restart")
        with Client(cluster.addresses, _LIMIT_S) as client:
            for name in names:
                assert client.queue(name).size() == (MESSAGES, MESSAGES * MESSAGE_BYTES), name
            for number in range(MESSAGES):
                assert client.queue(names[-1]).dequeue().data == _body(number), number


def _body(number: int) -> bytes:
    return random.Random(number).randbytes(MESSAGE_BYTES)
