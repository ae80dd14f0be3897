"""Fake nodes that can be frozen or slow, and whose leader can give a member up."""

import threading
import time
from collections import Counter

from raftnet.wire.frames import Kind
from raftnet.wire.requests import UNKNOWN_AGE, MemberStatus, NodeStatus, encode_status
from raftnet.wire.statistics import (
    ALL_QUEUES,
    NUMBERS,
    QUEUES,
    Statistics,
    Table,
    decode_statistics,
    encode_statistics_reply,
)
from tests.support.fakenode import FakeCluster


class SilentNodes:
    """Three members. The first one leads. Every attribute that names a node uses its address."""

    def __init__(self, test):
        self.cluster = FakeCluster()
        test.addCleanup(self.cluster.close)
        self.addresses = [self.cluster.node().address for _ in range(3)]
        self.unreachable = set()  # by the leader
        self.delays_s = {}
        self.round_trips_ms = {}  # as the leader measured them
        self.queue_count = 1
        self.statuses_asked = Counter()
        self.scans_asked = Counter()
        self.on_status = self.on_scan = lambda address: None
        self._running = {address: threading.Event() for address in self.addresses}
        for node in self.cluster.nodes:
            self.resume(node.address)
            test.addCleanup(self.resume, node.address)
            node.handlers[Kind.STATUS] = lambda _, at=node.address: self._status(at)
            node.handlers[Kind.STATISTICS] = lambda body, at=node.address: self._numbers(at, body)

    def freeze(self, address):
        """Hold back the node's statuses and statistics until `resume`."""
        self._running[address].clear()

    def resume(self, address):
        self._running[address].set()

    def _delay(self, address):
        self._running[address].wait()
        time.sleep(self.delays_s.get(address, 0))

    def _status(self, address):
        self.statuses_asked[address] += 1
        self.on_status(address)
        self._delay(address)
        cluster = self.cluster
        members = [
            MemberStatus(
                number,
                cluster.name(each),
                True,
                each not in self.unreachable,
                0,
                5,
                rtt_ms=self.round_trips_ms.get(each, UNKNOWN_AGE),
            )
            for number, each in enumerate(self.addresses, 1)
        ]
        role = "leader" if address == cluster.leader else "follower"
        return Kind.STATUS_REPLY, encode_status(
            NodeStatus(
                cluster.cluster_id,
                self.addresses.index(address) + 1,
                1,
                role,
                3,
                0,
                0,
                0,
                0,
                0,
                7,
                True,
                0,
                cluster.name(address),
                cluster.name(cluster.leader),
                "test",
                members,
            )
        )

    def _numbers(self, address, body):
        tables = [Table(NUMBERS, ("value",), [(b"starts", (1,))])]
        if decode_statistics(body).limit:
            self.scans_asked[address] += 1
            self.on_scan(address)
            tables += [
                Table(QUEUES, ("ready",), [(b"jobs", (5,))]),
                Table(ALL_QUEUES, ("queues", "ready"), [(b"", (self.queue_count, 0))]),
            ]
        self._delay(address)
        return Kind.STATISTICS_REPLY, encode_statistics_reply(Statistics(address, "1", tables))
