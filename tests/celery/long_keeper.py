"""The renewal of a Celery worker's leases while requests fail, on fake nodes.

python -m unittest tests.celery.long_keeper
"""

from unittest import mock

from raftnet.celery import failures
from raftnet.celery.cluster import Cluster
from raftnet.celery.keeper import Ending, LeaseKeeper
from raftnet.client import Client, ErrorCode, RefusedError
from raftnet.wire.operations import Operation
from tests.client.failingleader import FailingLeaderCase

_TIMEOUT_S = 1  # the shortest that the transport allows


class Renewals(FailingLeaderCase):
    def begin(self, lease_s):
        self.enterContext(mock.patch.object(failures, "log"))
        self.client = self.enterContext(Client(self.addresses, _TIMEOUT_S))
        errors = []
        self.addCleanup(self.assertEqual, errors, [])
        cluster = Cluster(
            self.client, "", lease_s, has_redis_priorities=False, publishes_figures=False
        )
        self.keeper = LeaseKeeper(cluster, errors.append)
        self.addCleanup(self.keeper.join)
        self.addCleanup(self.keeper.close)
        self.hold("running", lease_s)

    def hold(self, name, lease_s):
        queue = self.client.queue(name)
        queue.enqueue("task")
        (message,) = queue.lease(lease_s)
        self.keeper.hold(message)
        return message

    def assert_renewed(self):
        self.wait_for_applied(Operation.EXTEND)
        self.assert_leased("running")

    def test_a_lease_outlasts_several_refusals(self):
        self.begin(lease_s=1)
        self.refuse_next(4)
        self.assert_renewed()

    def test_a_lease_outlasts_a_failover(self):
        self.begin(lease_s=4)
        self.fail_over()
        self.assert_renewed()

    def test_a_task_that_cannot_be_settled_does_not_stop_the_renewal_of_others(self):
        self.begin(lease_s=1)
        refusal = RefusedError(ErrorCode.FULL, "memory is full")
        with mock.patch.object(Client, "reject", side_effect=refusal):
            self.keeper.end(self.hold("rejected", lease_s=1).id, Ending.REJECT)
            self.assert_renewed()
        self.wait_for_applied(Operation.REJECT)
