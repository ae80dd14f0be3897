"""Short fail-overs of real processes; `python3 -m tests.cluster.failover` is the long one, with
figures."""

import unittest
from unittest import mock

from tests.cluster.failover import load, run
from tests.cluster.failover.run import FailoverRun
from tests.cluster.membership.nodes import patient_nodes
from tests.support import forks
from tests.thorough import only_thorough


def setUpModule():
    """Forked nodes; and clients that rest longer, as no figures are wanted."""
    forks.instead_of_starts()
    unittest.enterModuleContext(mock.patch.multiple(run, _REST_S=0.02, _STEADY=40))
    unittest.enterModuleContext(mock.patch.multiple(load, _REST_S=0.02, _ASK_S=0.05))


class TestKill(unittest.TestCase):
    """kill -9 of the leader."""

    def test_it_is_noticed_by_the_end_of_its_connections(self):
        with patient_nodes(), FailoverRun(judged=False, seed=1) as failover:
            failover.kill_leader()
            failover.finish()
        steps = failover.timelines[0].steps
        self.assertIsNotNone(steps["refused"], "no follower said that the leader is gone")
        self.assertIsNotNone(steps["elected"])


@only_thorough
class TestStop(unittest.TestCase):
    """SIGSTOP and SIGCONT; a leader that wakes up answers nothing that is stale."""

    def test_of_the_leader_and_of_a_follower(self):
        with FailoverRun(judged=True, seed=1, window_s=0.0) as failover:
            known = failover.known
            failover.await_load(lambda: known.watched.get(failover.cluster.leader().address),
                                "the leader has answered its watcher")
            failover.stop_leader(1.2)
            reads = known.reads
            failover.stop_follower(1.0)
            failover.await_load(lambda: known.reads > reads + 50, "50 more reads are judged")
            failover.await_load(lambda: len(failover.history.enqueues) > 100, "100 enqueues")
            failover.finish()


if __name__ == "__main__":
    unittest.main()
