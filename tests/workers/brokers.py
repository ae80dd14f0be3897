"""BrokerCase: a pool's core and broker on a fake cluster, without processes."""

import asyncio
import functools
from unittest import mock

from raftnet.client.values.endings import ACK
from raftnet.wire.commands import split_commands
from raftnet.wire.operations import Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES
from raftnet.workers.core.actions import Extend
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import READY, Settings
from raftnet.workers.pool.broker import Broker
from raftnet.workers.pool.cluster import Cluster
from tests.workers.pools import LIMIT_S, PoolCase


class BrokerCase(PoolCase):
    """The test finishes the jobs. Only it calls `refill`, so it sees every request."""

    def setUp(self):
        super().setUp()
        self.runner = self.enterContext(asyncio.Runner())

    def requests(self):
        """Return the names of the operations in each request that the nodes have received."""
        return [
            " ".join(
                Operation(command[0]).name for command in split_commands(body, REQUEST_HEAD_BYTES)
            )
            for body in list(self.cluster.bodies)
        ]

    def fill(self, capacity, queues=("jobs",), burst=False):
        """Let a new core lease `capacity` messages."""
        connection = Cluster(self.client, mock.Mock())
        self.addCleanup(lambda: self.runner.run(connection.close()))
        self.core = PoolCore(Settings(list(queues), 1, 1, 1, 60, None, burst, 8), connection)
        self.broker = Broker(self.core, connection, mock.Mock(), lambda: 0.0)
        self.capacity, self.core.capacity = capacity, lambda: self.capacity
        self._refill = functools.partial(self.core.leasing.refill, now=0.0)
        self.core.leasing.refill = lambda *_: None
        while len(self.messages()) < capacity:
            self.refill()
        self.cluster.bodies.clear()

    def refill(self):
        self._refill(self.capacity)
        self.perform()

    def perform(self):
        for request in self.core.act(0.0):
            self.runner.run(asyncio.wait_for(self.broker.perform(request), LIMIT_S))

    def finish(self, count, result=None):
        return self.finish_with([result] * count)

    def finish_with(self, results):
        """Finish the first ready jobs together, and return their outcomes."""
        jobs = list(self.core.jobs.by_state[READY])[: len(results)]
        for job, result in zip(jobs, results, strict=True):
            job.ending, job.result, job.duration_s = ACK, result, 1.0
            self.core._batching.add(job, 0.0)
        self.perform()
        return [job.outcome for job in jobs]

    def messages(self):
        return [job.message for job in self.core.jobs.by_state[READY]]

    def extended(self):
        """Return the messages whose leases the core extends next."""
        return [
            job.message
            for action in self.core.act(60.0)
            if isinstance(action, Extend)
            for job in action.jobs
        ]

    def ready(self):
        return "".join(message.text for message in self.messages())
