"""A pool's extensions of its leases try for all the time that is left."""

import asyncio
from unittest import mock

from raftnet.client import Client
from raftnet.wire.operations import Operation
from raftnet.workers.core.actions import Extend
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import READY, Job, Settings
from raftnet.workers.pool.broker import Broker
from raftnet.workers.pool.cluster import Cluster
from tests.client.failingleader import SHORT_TIMEOUT_S, FailingLeaderCase
from tests.workers.test_core import CoreCase


class Shards(CoreCase):
    def test_only_the_failed_extension_is_retried_before_the_next_round(self):
        self.begin("ab")
        failed, answered = self.of(Extend)
        self.actions.clear()
        self.core.extension_failed(failed, self.now)
        self.core.extended(failed, [])
        self.core.extended(answered, [])
        self.wait(1)
        (retry,) = self.of(Extend)
        self.assertEqual(retry.jobs, failed.jobs)
        self.core.extended(retry, [])
        self.wait(8.5)
        self.assertEqual(len(self.of(Extend)), 1)
        self.wait(0.5)
        self.assertEqual(sorted(each.route for each in self.of(Extend)[1:]), ["a", "b"])


class FailingLeader(FailingLeaderCase):
    """The pool has one job with a lease of 30 s."""

    def setUp(self):
        super().setUp()
        client = self.enterContext(Client(self.addresses, SHORT_TIMEOUT_S))
        self.runner = self.enterContext(asyncio.Runner())
        connection = Cluster(client, mock.Mock())
        self.addCleanup(lambda: self.runner.run(connection.close()))
        self.runner.run(connection.connect(b"jobs"))
        self.core = PoolCore(Settings(["jobs"], 1, 1, 1, 30, None, False, 8), connection)
        self.broker = Broker(self.core, connection, mock.Mock(), lambda: 0.0)
        client.queue("jobs").enqueue("job")
        self.core.jobs.add(Job(client.queue("jobs").lease(30)[0], READY))

    def extend(self, now):
        (request,) = [action for action in self.core.act(now) if isinstance(action, Extend)]
        self.runner.run(self.broker.perform(request))

    def test_a_refused_extension_is_retried(self):
        self.refuse_next(1)
        self.extend(now=0.0)
        self.extend(now=1.0)
        self.assertEqual(self.applied(Operation.EXTEND), 1)

    def test_an_extension_outlasts_a_failover_despite_a_short_timeout(self):
        self.fail_over()
        self.extend(now=0.0)
        self.assertEqual(self.applied(Operation.EXTEND), 1)
