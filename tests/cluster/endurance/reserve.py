"""Workers drain a backlog of small messages that has filled the memory of a follower.

Each job takes a lock and stores a result, while the producer retries its enqueues and the leader
changes. Afterwards a flood of small keys must end in FULL, within the follower's limit.
"""

import contextlib
import itertools
from collections.abc import Callable, Iterator

from raftnet.client import Client
from raftnet.client.blocking.link import ask_node
from raftnet.client.core.clocks import clock
from raftnet.config import PagingConfig
from raftnet.errors import ErrorCode, RefusedError
from raftnet.wire.frames import Kind
from raftnet.wire.memory import MemoryUse, decode_memory_reply
from tests.cluster.endurance.fullmemory import FullMemoryFailure
from tests.cluster.endurance.measures import MIB
from tools.processes import LocalCluster

_MEMORY_BYTES = 64 * MIB  # of the small follower
_JOB = bytes(PagingConfig().body_bytes_min - 1)  # too small to be paged
_JOBS = 1_000  # under each leader
_LIMIT_S = 60.0


class ReserveRun:
    """The whole test. Raises FullMemoryFailure or RaftnetError."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say

    def run(self) -> None:
        """Fill the memory, work under two leaders, and flood the reserve."""
        with LocalCluster(3, arguments=["--memory", "80M"]) as cluster:
            first, second, small = cluster.addresses
            cluster.node(small).arguments[-1] = str(_MEMORY_BYTES)
            with Client(cluster.start().addresses, _LIMIT_S) as client:
                client.transfer(first)
                self._fill(client)
                self._work(client)
                client.transfer(second)
                self._fill(client)  # until the new leader has heard from the follower
                self._work(client)
                self._flood(client, small)

    def _fill(self, client: Client) -> None:
        with _until_full():
            while True:
                client.queue("jobs").enqueue_batch([_JOB] * 150)
        self._say(f"{client.queue('jobs').size().messages} small messages fill the memory")

    def _work(self, client: Client) -> None:
        jobs = client.queue("jobs")
        for number in range(_JOBS):
            with _until_full():
                jobs.enqueue(_JOB)
                if _memory(client, client.leader_status().address).full:
                    raise FullMemoryFailure("the backlog's producer has used the reserve")
                self._fill(client)  # smaller caches have made room
            (message,) = jobs.lease(_LIMIT_S)
            with message, client.lock(f"customer {number}"):
                if number % 2:
                    client.queue("results").enqueue("ok")
                else:
                    client.kv_put(f"result {message.id}", "ok")
        self._say(f"{_JOBS} jobs took a lock and stored a result")

    def _flood(self, client: Client, small: str) -> None:
        """Write small keys, and retry after FULL, until none is accepted for two seconds."""
        names, accepted_at = itertools.count(), clock()
        while clock() < accepted_at + 2:
            with _until_full():
                client.execute(
                    [{"put": f"flood {next(names)}", "value": "x" * 500} for _ in range(20)]
                )
                accepted_at = clock()
            used = _memory(client, small).used
            if used > _MEMORY_BYTES:
                raise FullMemoryFailure(f"{small} uses {used} bytes, which is above its limit")
        self._say(f"a flood of keys ended at {100 * used / _MEMORY_BYTES:.1f} % of the limit")


@contextlib.contextmanager
def _until_full() -> Iterator[None]:
    try:
        yield
    except RefusedError as error:
        if error.code != ErrorCode.FULL:
            raise


def _memory(client: Client, address: str) -> MemoryUse:
    return decode_memory_reply(
        ask_node(
            client.endpoint.only(address), Kind.MEMORY, b"", Kind.MEMORY_REPLY, clock() + _LIMIT_S
        )
    )
