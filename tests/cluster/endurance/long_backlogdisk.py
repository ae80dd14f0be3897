"""Real nodes and the disk space of a backlog.

    python3 -m tests.cluster.endurance.long_backlogdisk PART...

- follower: one follower has a small disk. Producers get FULL, a snapshot still fits, consumers
  receive everything in order through a killed leader, and enqueues are accepted again.
- shared: the same with all three nodes on one small disk.
- drained: one node takes a backlog, with and without a time to live. After the drain its memory and
  files shrink, and it restarts quickly. The times are reported to .ci/measure.

The small disks need root on Linux; without that, those parts are skipped.
"""

import argparse
import contextlib
import os
import sys
import time
from collections.abc import Iterator

from raftnet.client import Client
from raftnet.errors import ErrorCode, RefusedError
from tests.cluster.endurance import smalldisk
from tests.cluster.endurance.measures import AVAILABLE, MIB, disk_bytes, nameless_bytes, rss_bytes
from tests.support import timelimits
from tools.processes import HOST, LocalCluster, NodeProcess, free_ports, wait_until

_LIMIT_S = 300.0
_BATCH = 250
_DISK_BYTES = 128 * MIB  # for each node on the small disk
_DRAINED_BYTES_MAX = 200 * MIB  # of memory, and of files, after a million messages


def _body(number: int) -> bytes:
    return b"%1024d" % number


def _enqueue(client: Client, first: int, **options) -> None:
    client.queue("backlog").enqueue_batch(list(map(_body, range(first, first + _BATCH))), **options)


def _consume(client: Client, numbers: range) -> None:
    """Lease and acknowledge these messages, and check their order."""
    queue, number = client.queue("backlog"), numbers.start
    while number < numbers.stop:
        leased = queue.lease(_LIMIT_S, min(_BATCH, numbers.stop - number))
        expected = list(map(_body, range(number, number + len(leased))))
        assert leased and [each.data for each in leased] == expected, f"wrong at message {number}"
        client.ack(leased)
        number += len(leased)


def _files(node: NodeProcess) -> int:
    directory = node.arguments[node.arguments.index("--data") + 1]
    return disk_bytes(directory) + nameless_bytes(node.pid)


@contextlib.contextmanager
def _three_nodes(small_count: int) -> Iterator[LocalCluster]:
    """Start three nodes, of which the last `small_count` share a small disk."""
    with (
        smalldisk.SmallDisk(small_count * _DISK_BYTES) as disk,
        LocalCluster(founders=False) as cluster,
    ):
        addresses = [f"{HOST}:{port}" for port in free_ports(3)]
        for address in addresses:
            cluster.add(address, [address, "--cluster", ",".join(addresses)])
        for number, node in enumerate(cluster.nodes[-small_count:]):
            node.arguments[node.arguments.index("--data") + 1] = os.path.join(
                disk.directory, str(number)
            )
        try:
            yield cluster.start()
        except BaseException:
            print(f"the logs are in {cluster.keep()}", file=sys.stderr)
            raise


def _fill_until_full(client: Client, cluster: LocalCluster) -> tuple[int, str]:
    """Return the number of acknowledged messages, and the text of the refusal."""
    for count in range(0, _DISK_BYTES // 1024, _BATCH):
        try:
            _enqueue(client, count)
        except RefusedError as error:
            assert error.code == ErrorCode.FULL, error
            return count, str(error)
        cluster.wait_settled(_LIMIT_S)  # a tmpfs fills far faster than a real disk
    raise AssertionError("the producer was never refused")


def _accepts(client: Client, first: int) -> bool:
    try:
        _enqueue(client, first)
    except RefusedError as error:
        assert error.code == ErrorCode.FULL, error
        return False
    return True


def nearly_full(small_count: int) -> None:
    """Fill the small disk until FULL, then drain it."""
    with (
        _three_nodes(small_count) as cluster,
        Client([node.address for node in cluster.nodes], _LIMIT_S) as client,
    ):
        first, small = cluster.nodes[0], cluster.nodes[-small_count:]
        client.transfer(first.address)
        count, text = _fill_until_full(client, cluster)
        print(f"  after {count} messages of 1 KiB: {text}")
        assert any(f"the disk of {node.address} is nearly full" in text for node in small), text
        assert count * 1024 > _DISK_BYTES // 8, "the producer was refused far too early"
        assert "are refused" in first.wait_ready().note
        for node in small:
            client.snapshot(node.address)
        _consume(client, range(count // 2))
        first.kill()
        first.start()
        _consume(client, range(count // 2, count))
        assert not client.queue("backlog").size().messages
        wait_until(lambda: max(map(_files, small)) < _DISK_BYTES // 6, _LIMIT_S, "smaller files")
        print(f"  drained in order; the files have {max(map(_files, small)) // MIB} MiB")
        wait_until(lambda: _accepts(client, count), _LIMIT_S, "enqueues are accepted again")
        _consume(client, range(count, count + _BATCH))
        for node in cluster.nodes:
            for line in ("the disk is full", "snapshot failed"):
                assert line not in node.log_text(), f"{node.address}: {line}"


def drained(count: int, **options) -> None:
    """Fill and drain one node, wait until it has shrunk, and restart it."""
    with LocalCluster(1) as cluster, Client(cluster.start().addresses, _LIMIT_S) as client:
        node, name = cluster.nodes[0], f"{count} drained messages{' with a TTL' * bool(options)}"
        for first in range(0, count, _BATCH):
            _enqueue(client, first, **options)
        full = rss_bytes(node.pid), _files(node)
        _consume(client, range(count))
        began = time.monotonic()

        def has_shrunk() -> bool:
            status = node.wait_ready()
            return (
                status.snapshot_index >= status.applied_index - 20
                and not status.note
                and _files(node) < min(_DRAINED_BYTES_MAX, full[1] // 3)
                and rss_bytes(node.pid) < min(_DRAINED_BYTES_MAX, full[0])
            )

        try:
            wait_until(has_shrunk, _LIMIT_S, "smaller files and less memory")
        finally:
            shrunk_s = time.monotonic() - began
            print(
                f"  {name}: memory {full[0] // MIB} -> {rss_bytes(node.pid) // MIB} MiB, files "
                f"{full[1] // MIB} -> {_files(node) // MIB} MiB after {shrunk_s:.0f} s; "
                f"{node.log_text().count('finished the snapshot')} snapshots"
            )
        node.kill()
        began = time.monotonic()
        node.start().wait_ready()
        assert not client.queue("backlog").size().messages
        timelimits.at_most(f"a restart after {name}", time.monotonic() - began, 1.0, "s")
        timelimits.at_most(f"shrinking after {name}", shrunk_s, 60.0, "s")


def main() -> None:
    """Run the parts; a failure raises an exception."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="+", choices=("follower", "shared", "drained"))
    parser.add_argument(
        "--messages",
        type=int,
        default=1_000_000,
        help="of drained, at least 100,000 (default: %(default)s)",
    )
    arguments = parser.parse_args()
    for part in arguments.parts:
        print(f"backlog and disk space: {part}", flush=True)
        why = "" if AVAILABLE else "the sizes of a process are read from /proc"
        if why := why or part != "drained" and smalldisk.unavailable():
            print(f"  SKIPPED: {why}")
        elif part == "drained":
            count = arguments.messages // _BATCH * _BATCH
            drained(count)
            drained(count, ttl_s=86_400)
        else:
            nearly_full(1 if part == "follower" else 3)


if __name__ == "__main__":
    main()
