"""ClusterTime: the time of a FakeCluster, which only passes when a test lets it. So leases and keys
end when they should, however busy the machine is."""

import time

from raftnet.wire.commands import decode_batch, split_commands
from raftnet.wire.operations import Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES
from tests.support.fakenode import FakeCluster

_LIMIT_S = 30.0


class ClusterTime:
    """It stands still from now on."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self._passed_ms = 0
        began = cluster._now_ms()
        cluster._now_ms = lambda: began + self._passed_ms

    def let_pass(self, seconds: float) -> None:
        """At once."""
        with self._cluster.lock:  # not between an entry's time and its place in the log
            self._passed_ms += int(seconds * 1000)

    def let_pass_with(self, operation: Operation, seconds: float, times: int = 3) -> None:
        """So many seconds after each request that begins with that operation is applied."""
        for _ in range(times):
            before, end = self._applied(operation), time.monotonic() + _LIMIT_S
            while self._applied(operation) == before:
                assert time.monotonic() < end, f"no {operation.name} comes"
                time.sleep(0.002)
            self.let_pass(seconds)

    def _applied(self, operation: Operation) -> int:
        return sum(
            split_commands(body, REQUEST_HEAD_BYTES)[0][0] == operation
            for entry in list(self._cluster.entries)
            for body in decode_batch(entry.payload)
        )
