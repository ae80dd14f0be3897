"""Nodes that cannot be reached, or not by the name that the others call them by."""

import unittest
from unittest import mock

from raftnet.client import Client, Endpoint, NoAnswerError
from raftnet.client.blocking import link
from raftnet.client.core import leadersearch
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import ClientSession, Refusal
from raftnet.errors import ErrorCode
from tests.client import steadytime
from tests.client.test_client import unused_address
from tests.support.fakenode import FakeCluster, Refuse, next_link


class MappedPortsTest(unittest.TestCase):
    """Three nodes behind mapped ports: their own names mean nothing to the client."""

    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.nodes = [self.cluster.node() for _ in range(3)]
        self.cluster.leader = self.nodes[2].address
        self.cluster.names = {node.address: unused_address() for node in self.nodes}

    def client(self, **options) -> Client:
        client = Client([node.address for node in self.nodes], timeout_s=10, **options)
        self.addCleanup(client.close)
        return client

    def dialled(self) -> int:
        return sum(len(node.connections) for node in self.nodes)

    def test_the_leader_is_found_at_an_address_that_was_given(self):
        for call in (
            lambda client: client.queue().enqueue("x"),
            lambda client: client.members(),
            lambda client: client.queue().size(),
        ):
            before = self.dialled()
            call(self.client())
            self.assertLessEqual(self.dialled() - before, 3)

    def test_it_is_gone_to_directly_once_it_was_met(self):
        client = self.client()
        client.members()
        before = [len(node.connections) for node in self.nodes]
        next_link(client).connection.close()
        next_link(client).search.target = self.nodes[0].address
        client.members()
        self.assertEqual(
            [len(node.connections) for node in self.nodes],
            [before[0] + 1, before[1], before[2] + 1],
        )
        name = self.cluster.names[self.nodes[1].address]
        self.assertEqual(client.status(name).address, name)

    def test_never_more_than_ten_connections_a_second(self):
        for node in self.nodes:  # each names the next one, and nobody leads
            following = self.nodes[(self.nodes.index(node) + 1) % 3]
            node.script += [Refuse(ErrorCode.NOT_LEADER, following.address)] * 1_000
        with self.assertRaises(NoAnswerError):
            Client([self.nodes[0].address], timeout_s=1.2).queue().enqueue("x")
        self.assertLessEqual(self.dialled(), 2 * leadersearch.DIALS_MAX)


class NobodyTest(unittest.TestCase):
    """No cluster runs there."""

    def test_it_is_told_once_and_at_once(self):
        steadytime.begin(self)
        self.addCleanup(steadytime.end, self)
        servers, told = [unused_address(), unused_address()], []
        client = Client(servers, timeout_s=0.3, nobody=told.append)
        with (
            mock.patch.object(link.time, "sleep", side_effect=KeyboardInterrupt),
            self.assertRaises(KeyboardInterrupt),
        ):  # before the first pause
            client.queue().enqueue("x")
        said = (
            f"no node is reachable ({', '.join(servers)}: connection refused); retrying for "
            "up to 0 s"
        )
        self.assertEqual(told, [said])
        with self.assertRaises(NoAnswerError) as caught:
            client.queue().enqueue("x")
        self.assertIn("connection refused", str(caught.exception))
        self.assertEqual(len(told), 2)


class TimeoutTextTest(unittest.TestCase):
    """A timeout names its cause, and says whether the request was executed."""

    def setUp(self) -> None:
        self.search = leadersearch.LeaderSearch(Nodes(Endpoint(("a:1", "b:2"))))

    def timeout(self, session: ClientSession) -> tuple[str, str]:
        error = self.search.trouble.out_of_time(session)
        assert isinstance(error, NoAnswerError)
        return str(error), error.problem

    def test_an_unknown_outcome(self) -> None:
        self.assertEqual(
            self.timeout(ClientSession(resumed=True)),
            ("the request timed out and may have been executed (outcome unknown)", "timed out"),
        )

    def test_no_leader_is_the_cause_while_the_node_that_said_so_runs(self) -> None:
        start, down = "the request timed out and was not executed; ", OSError("down")
        self.search.refused("a:1", Refusal(ErrorCode.NOT_LEADER, "", ""))
        self.assertEqual(
            self.timeout(ClientSession()), (start + "last error: a:1: NOT_LEADER", "no leader")
        )
        self.search.failed("b:2", down, 0.0)
        self.assertEqual(
            self.timeout(ClientSession()),
            (start + "a:1 has no leader; last error: b:2: down", "no leader"),
        )
        self.search.failed("a:1", down, 0.0)
        self.assertEqual(
            self.timeout(ClientSession()), (start + "last error: a:1: down", "a:1: down")
        )

    def test_a_leader_that_is_named_but_unreachable_is_the_cause(self) -> None:
        self.search.refused("a:1", Refusal(ErrorCode.NOT_LEADER, "", "b:2"))
        self.search.failed("b:2", OSError("down"), 0.0)
        self.assertEqual(self.timeout(ClientSession())[1], "b:2: down")


if __name__ == "__main__":
    unittest.main()
