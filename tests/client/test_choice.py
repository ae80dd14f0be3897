"""Which cluster a client uses if its addresses lead to several, and host names with several nodes.

The nodes are fake. tests/cluster/membership/test_lone_nodes.py has real ones.
"""

import asyncio
import socket
import sys
import types
from unittest import mock

from raftnet.client import AsyncClient, Client, Endpoint, NoAnswerError, RefusedError
from raftnet.client.core import choice
from raftnet.errors import ErrorCode
from raftnet.report.statusview import ask_all
from raftnet.wire import auth, requests
from raftnet.wire.frames import Kind
from raftnet.wire.greeting import Sharding
from raftnet.wire.requests import NO_CLUSTER
from tests.client import asyncface, faketls
from tests.client.asyncface import OnAsyncClient
from tests.client.test_dialling import LIMIT_S, DiallingCase, Frozen, make_slow
from tests.support import fakenode
from tests.support.fakenode import FakeCluster, Refuse
from tests.support.secretfiles import secret

tearDownModule = asyncface.end_loop


class ChoiceCase(DiallingCase):
    """`self.cluster` has a leader and a follower. A choice has an hour, so a client that waits for
    a silent node fails its call."""

    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(choice, "CHOICE_S", 3600.0))
        self.cluster_count = 0

    def client(self, *nodes, timeout_s=LIMIT_S, credentials=()):
        servers = tuple(getattr(node, "address", node) for node in nodes)
        return self.enterContext(Client(Endpoint(servers, True, credentials), timeout_s))

    def lone(self, kind=Sharding.LONE, cluster_id=None):
        """Return the only node of a new cluster."""
        self.cluster_count += 1
        cluster = FakeCluster(cluster_id or bytes([self.cluster_count]) * 16)
        self.addCleanup(cluster.close)
        cluster.kind = kind
        return cluster.node()

    def empty(self):
        return self.lone(Sharding.UNUSED)

    def joining(self):
        node = self.lone(Sharding.NO, NO_CLUSTER)
        node.cluster.leader = ""
        return node

    def down(self):
        """Return a node whose port refuses connections."""
        bound = self.enterContext(socket.socket())
        bound.bind(("127.0.0.1", 0))
        return types.SimpleNamespace(address=f"127.0.0.1:{bound.getsockname()[1]}")

    def assert_uses(self, client, node):
        before = node.cluster.messages()
        client.queue().enqueue("a")
        self.assertEqual(node.cluster.messages(), [*before, b"a"])

    def assert_refuses(self, client, *nodes):
        for call in (client.queue().size, lambda: client.queue().enqueue("a")):
            with self.assertRaisesRegex(RefusedError, "belong to different clusters") as caught:
                call()
            self.assertEqual(caught.exception.code, ErrorCode.WRONG_CLUSTER)
        for node in nodes:
            self.assertIn(node.address, str(caught.exception))
            self.assertEqual(node.served, 0)


class NewClientTest(ChoiceCase):
    def test_two_clusters_are_refused_by_name(self):
        for kind in (Sharding.LONE, Sharding.UNUSED):
            nodes = [self.lone(kind) for _ in range(3)]
            self.assert_refuses(self.client(*nodes), *nodes)
        lone = self.lone()
        self.assert_refuses(self.client(lone, self.leader), lone, self.leader)

    def test_an_empty_node_is_passed_over_in_any_order(self):
        for used in (self.lone(), self.leader):
            self.assert_uses(self.client(self.empty(), used, self.empty()), used)
            make_slow(used)
            self.assert_uses(self.client(used, self.empty()), used)

    def test_a_node_that_is_about_to_found_counts_as_an_empty_one(self):
        founding, empty = self.lone(Sharding.UNUSED, NO_CLUSTER), self.empty()
        self.assert_refuses(self.client(founding, empty), founding, empty)
        self.assert_uses(self.client(founding, self.leader), self.leader)

    def test_nodes_without_a_cluster_do_not_count(self):
        for node in (self.lone(), self.empty()):
            self.assert_uses(self.client(node, self.joining(), self.down()), node)

    def test_a_restarting_node_may_be_lone(self):
        restarting, lone = self.lone(Sharding.UNKNOWN), self.lone()
        self.assert_refuses(self.client(restarting, lone), restarting, lone)

    def test_two_restarting_clusters_are_awaited(self):
        nodes = [self.lone(Sharding.UNKNOWN) for _ in range(2)]
        with self.assertRaisesRegex(NoAnswerError, "was not executed.*still starting"):
            self.client(*nodes, timeout_s=0.2).queue().enqueue("a")

    def test_a_restarting_node_may_be_a_shard(self):
        restarting = self.lone(Sharding.UNKNOWN)
        self.assert_uses(self.client(restarting, self.lone(Sharding.SHARD)), restarting)

    def test_a_silent_address_is_awaited_once_and_for_a_limited_time(self):
        self.enterContext(mock.patch.object(choice, "CHOICE_S", 0.1))
        node, frozen = self.empty(), Frozen(self)
        client = self.client(node, frozen)
        self.assert_uses(client, node)
        client.close()
        self.assert_uses(client, node)
        self.assert_uses(self.client_of(client), node)
        self.assertEqual(len(frozen.received()), 1)

    def test_a_short_call_uses_a_node_with_data_but_no_empty_one(self):
        lone, empty = self.lone(), self.empty()
        self.assert_uses(self.client(lone, Frozen(self), timeout_s=0.4), lone)
        with self.assertRaisesRegex(NoAnswerError, "was not executed"):
            self.client(empty, Frozen(self), timeout_s=0.1).queue().enqueue("a")
        self.assertEqual(empty.served, 0)

    def test_a_derived_client_keeps_to_the_cluster(self):
        lone, empty = self.lone(), self.empty()
        client = self.client(lone, empty)
        self.assert_uses(client, lone)
        lone.close()
        with self.assertRaises(NoAnswerError):
            self.client_of(client, timeout_s=0.2).queue().enqueue("b")
        self.assertEqual(empty.served, 0)

    def client_of(self, client, timeout_s=LIMIT_S):
        return self.enterContext(Client(client.store_endpoint, timeout_s))


class CostTest(ChoiceCase):
    def test_a_cluster_of_three_gets_one_connection_and_no_further_frame(self):
        nodes = [self.leader, self.follower, self.cluster.node()]
        self.assertEqual(self.frames_of_an_enqueue(*nodes), [Kind.HELLO, Kind.REQUEST])
        self.assertEqual([len(node.connections) for node in nodes], [1, 0, 0])

    def test_a_lone_node_among_unused_ports_gets_the_same(self):
        for node in (self.lone(), self.empty()):
            frames = self.frames_of_an_enqueue(node, self.down(), self.down())
            self.assertEqual((frames, len(node.connections)), ([Kind.HELLO, Kind.REQUEST], 1))

    def test_nobody_waits_for_a_silent_node_once_a_larger_cluster_has_answered(self):
        self.assert_uses(self.client(self.empty(), Frozen(self), self.leader), self.leader)
        self.cluster.kind = Sharding.UNKNOWN
        client = self.client(self.leader, Frozen(self), self.follower, timeout_s=7200)
        self.assert_uses(client, self.leader)

    def frames_of_an_enqueue(self, *nodes):
        connection = fakenode._Connection
        with mock.patch.object(
            connection, "_handle", autospec=True, side_effect=connection._handle
        ) as handle:
            self.assert_uses(self.client(*nodes), nodes[0])
        return [call.args[1] for call in handle.call_args_list]


class BoundClientTest(ChoiceCase):
    def replace_disk(self, node, cluster_id=b"e" * 16):
        """Let an empty node answer at this node's address."""
        for connection in node.connections:
            connection.close()
        node.cluster = self.lone(Sharding.UNUSED, cluster_id).cluster
        node.cluster.leader = node.address

    def test_a_member_that_returns_empty_is_passed_over(self):
        for cluster_id in (b"e" * 16, NO_CLUSTER):
            first = self.cluster.node()
            self.cluster.leader = first.address
            client = self.client(first, self.follower)
            self.assert_uses(client, self.follower)
            self.replace_disk(first, cluster_id)
            self.cluster.leader = self.follower.address
            self.follower.script += [Refuse(ErrorCode.NOT_LEADER, first.address)]
            self.assert_uses(client, self.follower)
            self.assertEqual(first.cluster.bodies, [])

    def test_the_only_node_that_returns_empty_is_refused(self):
        lone = self.lone()
        client = self.client(lone, self.down())
        self.assert_uses(client, lone)
        self.replace_disk(lone)
        with self.assertRaisesRegex(RefusedError, "but this client was connected to"):
            client.queue().size()


class TokenTest(ChoiceCase):
    def setUp(self):
        super().setUp()
        self.credentials = (secret().credential("shop", 1 << 32),)
        self.stranger = self.empty()
        faketls.secure(self.stranger, secret())
        refusal = requests.encode_error(ErrorCode.UNAUTHENTICATED, auth.EMPTY_NODE)
        self.stranger.handlers[Kind.AUTH] = lambda _: (Kind.ERROR, refusal)

    def test_an_empty_node_does_not_know_the_token(self):
        lone = self.lone()
        faketls.secure(lone, secret())
        for servers in ([self.stranger, lone], [self.name(self.stranger, lone)]):
            self.assert_uses(self.client(*servers, credentials=self.credentials), lone)

    def test_its_refusal_is_final_if_no_other_node_answers(self):
        down = self.down()
        for servers in ([self.stranger], [self.stranger, down], [self.name(down, self.stranger)]):
            with self.assertRaisesRegex(RefusedError, auth.EMPTY_NODE):
                self.client(*servers, credentials=self.credentials).queue().size()

    def test_the_others_are_greeted_with_tls(self):
        nodes = [self.lone(), self.lone()]
        for node in nodes:
            faketls.secure(node, secret())
        client = self.client(*nodes, self.stranger, credentials=self.credentials)
        self.assert_refuses(client, *nodes)

    def test_a_name_leads_past_a_node_with_another_secret(self):
        faketls.secure(self.follower, secret("other"))
        faketls.secure(self.leader, secret())
        name = self.name(self.follower, self.leader)
        self.assert_uses(self.client(name, credentials=self.credentials), self.leader)


class HostNameTest(ChoiceCase):
    def test_its_clusters_are_refused(self):
        nodes = [self.lone(), self.lone()]
        self.assert_refuses(self.client(self.name(*nodes)), *nodes)

    def test_its_empty_nodes_are_passed_over(self):
        lone = self.lone()
        self.assert_uses(self.client(self.name(self.empty(), self.empty(), lone)), lone)

    def test_its_nodes_without_a_leader_are_left(self):
        self.enterContext(mock.patch("raftnet.client.core.leadersearch.STAY_S", 0.0))
        name = self.name(self.joining(), self.joining(), self.leader)
        self.assert_uses(self.client(name), self.leader)

    def test_two_addresses_of_one_node_are_one_cluster(self):
        lone = self.lone()
        second = lone.cluster.node()
        lone.cluster.names[second.address] = lone.address
        self.assert_uses(self.client(self.name(lone, second)), lone)


class DiagnosisTest(ChoiceCase):
    def test_status_asks_no_further_address_of_a_larger_cluster(self):
        frozen = Frozen(self)
        ask_all(Endpoint((self.name(self.leader, frozen),)), LIMIT_S, follow=True)
        self.assertEqual(frozen.received(), [])

    def test_polling_a_name_moves_on_from_a_node_without_a_cluster(self):
        name = self.name(self.joining(), self.leader)

        async def poll():
            async with AsyncClient([name], LIMIT_S) as client:
                client.keep_connections()
                return [(await client.status(name)).cluster_id for _ in range(3)]

        self.assertEqual(asyncio.run(poll()), [NO_CLUSTER, *[self.cluster.cluster_id] * 2])


class AsyncTest(OnAsyncClient, NewClientTest, CostTest, BoundClientTest, HostNameTest):
    module = sys.modules[__name__]


class AsyncTokenTest(OnAsyncClient, TokenTest):
    module = sys.modules[__name__]
