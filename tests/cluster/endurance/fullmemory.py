"""Three nodes with little memory, and nobody who takes messages: an outage of the consumers.

Each has `ulimit -v`. Messages come until they are refused; one node is down meanwhile, and comes
back by snapshot. Then all are killed and started full: first from their logs, then from snapshots.
No start may need more memory than running did. All that was acknowledged is there and can be taken,
and then messages are welcome again. The same holds beside hundreds of clients that stand still.

Most of the larger items are the values of keys, because large messages would be paged.
"""

import os
import random
import time
from collections.abc import Callable
from zlib import crc32

from raftnet.client import Client
from raftnet.config import PagingConfig
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.storage.snapshot import RECEIVED_NAME
from tests.cluster.endurance import stalled
from tests.cluster.endurance.beside import Beside
from tests.cluster.endurance.measures import MIB, peak_bytes
from tools.processes import LocalCluster, NodeProcess, check_digests, wait_until

ULIMIT_BYTES = 300 * MIB
# Short logs: a node that was down needs a snapshot.
ARGUMENTS = ["--snapshot-after", "16M", "--keep-log", "1M"]
SIZES = (10, 1_000, 30_000, 1_000_000)  # of messages
_PAGED_BYTES_MIN = PagingConfig().body_bytes_min
_PLAIN_BYTES = 4 * MIB  # come first, so that a peek has a reply of full size
_PREFIX = "large/"
_TOGETHER_BYTES = 500_000  # sent at once, where they are small
_PEAK_MAX = 1.1  # of a start, in parts of what running took
_TAKEN = 1_000  # messages at a time
_LIMIT_S = 60.0


class FullMemoryFailure(Exception):
    """Something does not hold."""


class Limited(NodeProcess):
    """A node that gets no more addresses than that."""

    @property
    def command(self) -> list[str]:
        """The whole command."""
        return ["sh", "-c", f'ulimit -v {ULIMIT_BYTES // 1024}; exec "$@"', "sh", *super().command]


class FullMemoryRun:
    """`stalled_count`: how many clients take nothing meanwhile, see stalled.py. Raises
    FullMemoryFailure, RaftnetError."""

    def __init__(
        self, seed: int, say: Callable[[str], None] = lambda text: None, stalled_count: int = 0
    ):
        self._chance = random.Random(seed)
        self._say = say
        self._stalled_count = stalled_count
        # Of messages that must find room at any rate.
        self._some_bytes = ULIMIT_BYTES // (10 if stalled_count else 6)
        self._sent: dict[int | str, int] = {}  # id or key -> checksum of what was acknowledged

    def run(self) -> None:
        """Everything."""
        with LocalCluster(3, arguments=ARGUMENTS) as cluster:
            cluster.nodes = [
                Limited(node.address, node.arguments, node.log_path) for node in cluster.nodes
            ]
            cluster.start()
            try:
                if self._stalled_count:
                    self._run_beside(cluster)
                else:
                    self._run(cluster)
            except BaseException:
                cluster.keep()
                raise

    def _run_beside(self, cluster: LocalCluster) -> None:
        with Beside(stalled, cluster.addresses, str(self._stalled_count)) as clients:
            self._run(cluster)
            self._say(
                f"beside {self._stalled_count} clients that stood still; nodes ended their "
                f"connections {int(clients.end())} times"
            )

    def _run(self, cluster: LocalCluster) -> None:
        leader = cluster.leader()
        away = next(node for node in cluster.nodes if node is not leader)
        self._fill(cluster, self._some_bytes)
        away.kill()
        self._fill(cluster)
        _make_snapshots(cluster)  # and cut the logs
        away.start()
        peaks = self._settle(cluster, "full")
        if "installed the leader's snapshot" not in away.log_text():
            raise FullMemoryFailure(f"{away.address} was to get a snapshot: {away.log_path}")
        received = os.path.join(cluster.data_of(away.address), RECEIVED_NAME)
        # The state is in memory a few syncs earlier. Killed before, the node would get it again.
        wait_until(lambda: not os.path.exists(received), _LIMIT_S, f"{received} has its final name")
        cluster.kill()
        cluster.start(_LIMIT_S)
        self._compare(peaks, self._settle(cluster, "started full"))
        _make_snapshots(cluster)
        cluster.kill()
        cluster.start(_LIMIT_S)
        self._compare(peaks, self._settle(cluster, "started full from snapshots"))
        self._drain(cluster)
        self._fill(cluster, self._some_bytes)
        for node in cluster.nodes:
            if "snapshot failed" in node.log_text():
                raise FullMemoryFailure(f"{node.address} made no snapshot: {node.log_path}")

    def _fill(self, cluster: LocalCluster, most_bytes: int = 0) -> None:
        """Enqueue so many bytes; 0: until it is refused."""
        sent_bytes, began_s = 0, time.monotonic()
        with Client(cluster.addresses, _LIMIT_S) as client:
            while not most_bytes or sent_bytes < most_bytes:
                size = self._chance.choice(SIZES)
                messages = [
                    self._chance.randbytes(size)
                    for _ in range(min(_TAKEN, max(1, _TOGETHER_BYTES // size)))
                ]
                is_plain = size < _PAGED_BYTES_MIN or sent_bytes < _PLAIN_BYTES
                try:
                    ids = (
                        client.queue().enqueue_batch(messages)
                        if is_plain
                        else _put(client, len(self._sent), messages)
                    )
                except RefusedError as error:
                    if error.code != ErrorCode.FULL or most_bytes:
                        raise
                    self._say(f"refused: {error}")
                    break
                self._sent |= dict(zip(ids, map(crc32, messages), strict=True))
                sent_bytes += sum(map(len, messages))
                if sent_bytes > ULIMIT_BYTES:
                    raise FullMemoryFailure(f"{sent_bytes} bytes did not fill the memory")
        self._say(
            f"{sent_bytes / MIB:.0f} MiB more in {time.monotonic() - began_s:.1f} s, "
            f"{len(self._sent)} messages in all"
        )

    def _settle(self, cluster: LocalCluster, when: str) -> dict[str, int]:
        """The highest memory of each node since its start, once all hold the same."""
        check_digests(cluster.wait_settled(_LIMIT_S).values())
        peaks = {node.address: peak_bytes(node.pid) for node in cluster.nodes}
        self._say(
            f"{when}: at most {', '.join(f'{p / MIB:.0f}' for p in peaks.values())} MiB of memory"
        )
        return peaks

    def _compare(self, running: dict[str, int], started: dict[str, int]) -> None:
        most = min(running.values())  # one has installed a snapshot beside its old state
        for address, peak in started.items():
            if peak > _PEAK_MAX * most:
                raise FullMemoryFailure(
                    f"{address} needed {peak} bytes to start, and {most} were enough before"
                )

    def _drain(self, cluster: LocalCluster) -> None:
        """Take all: each message once, as it was sent."""
        with Client(cluster.addresses, _LIMIT_S) as client:
            queue = client.queue()
            while items := client.kv_page(_PREFIX, limit=_TAKEN)[1]:
                for key, _, value in items:
                    if self._sent.pop(key.decode(), None) != crc32(value):
                        raise FullMemoryFailure(f"the key {key!r} is not what was sent")
                client.execute([{"delete": key.decode()} for key, _, _ in items])
            while messages := queue.dequeue_many(_TAKEN):
                for message in messages:
                    if self._sent.pop(message.id, None) != crc32(message.data):
                        raise FullMemoryFailure(
                            f"message {message.id} is not what was sent, or came twice"
                        )
            if self._sent:
                raise FullMemoryFailure(f"{len(self._sent)} messages are lost: {cluster.directory}")
            wait_until(lambda: _accepts(client), _LIMIT_S, "messages are welcome again")
            queue.dequeue()
        self._say("drained, nothing is lost, and messages are welcome again")


def _put(client: Client, first: int, values: list[bytes]) -> list[str]:
    """Store all values or none, and return their keys."""
    keys = [f"{_PREFIX}{number}" for number in range(first, first + len(values))]
    client.execute([{"put": key, "value": value} for key, value in zip(keys, values, strict=True)])
    return keys


def _make_snapshots(cluster: LocalCluster) -> None:
    """On each node that runs."""
    with Client(cluster.addresses, _LIMIT_S) as client:
        for node in cluster.nodes:
            if node.running:
                client.snapshot(node.address)


def _accepts(client: Client) -> bool:
    try:
        client.queue().enqueue(bytes(2_000))  # too large for the reserve
    except RaftnetError:
        return False
    return True
