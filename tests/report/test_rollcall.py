"""How long `status`, `why` and the prompt wait for a silent node, and which nodes they show."""

import io
import json
import socket
import threading
import unittest
from unittest import mock

from raftnet.cli.commands import cluster
from raftnet.cli.shell import Prompt
from raftnet.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import endpoint_of
from raftnet.report import rollcall, why
from raftnet.report.rollcall import CutShort
from raftnet.report.statusview import ask_all
from raftnet.wire.requests import NodeStatus
from tests.cli import test_commandline
from tests.support import timelimits
from tests.support.silentnodes import SilentNodes

WAIT_S = 30.0  # a node that gets all of it has a reason that is no CutShort
SLOW_S = 0.2  # longer than the wait for a node that is known to be unreachable


class RollCallTest(unittest.TestCase):
    """The last node is silent or slow, and first in the list of servers."""

    run_words = test_commandline.CommandLineTest.run_words

    def setUp(self):
        self.nodes = SilentNodes(self)
        self.leader, self.second, self.last = self.nodes.addresses
        self.follower = self.nodes.cluster.nodes[1]  # for `run_words`
        self.servers = [self.last, self.second, self.leader]

    def ask(self, servers=None, **options):
        return ask_all(endpoint_of(servers or self.servers), WAIT_S, True, **options)

    def run_command(self, *words):
        return self.run_words("-s", ",".join(self.servers), *words)

    def lose_last(self):
        self.nodes.freeze(self.last)
        self.nodes.unreachable.add(self.last)

    def test_a_node_that_the_leader_gave_up(self):
        self.lose_last()
        for servers in (self.servers, [self.last, self.second], [self.second]):
            with self.subTest(servers):
                self.nodes.statuses_asked.clear()
                found = self.ask(servers)
                self.assertEqual(list(found)[: len(servers)], servers)
                self.assertIsInstance(found[self.last], CutShort)
                self.assertEqual(found[self.leader].role, "leader")
                self.assertEqual(self.nodes.statuses_asked, dict.fromkeys(self.servers, 1))

    def test_the_leader_gives_the_node_up_during_the_wait(self):
        def give_up_later(address):
            if self.nodes.statuses_asked[address] == 3:
                self.nodes.unreachable.add(self.last)

        self.nodes.freeze(self.last)
        self.nodes.on_status = give_up_later
        with mock.patch.object(rollcall, "_AGAIN_S", 0.02):
            self.assertIsInstance(self.ask()[self.last], CutShort)
        self.assertEqual(self.nodes.statuses_asked[self.last], 1)

    def test_a_list_with_other_names_for_the_nodes(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            other_name = f"127.0.0.1:{silent.getsockname()[1]}"
            self.lose_last()
            found = self.ask([other_name, self.leader.replace("127.0.0.1", "localhost")])
        self.assertIsInstance(found[other_name], CutShort)

    def test_a_slow_server_of_another_cluster_is_waited_for(self):
        others = SilentNodes(self)
        others.delays_s[others.addresses[0]] = SLOW_S
        self.lose_last()
        found = self.ask([self.leader, others.addresses[0]])
        self.assertIsInstance(found[others.addresses[0]], NodeStatus)

    def test_a_prompt_node_that_the_leader_gave_up_is_shown(self):
        self.nodes.unreachable.add(self.last)
        self.nodes.delays_s[self.last] = 0.01
        self.assertIsInstance(self.ask([self.leader])[self.last], NodeStatus)

    def test_a_slow_node_is_waited_for(self):
        everyone = dict.fromkeys(self.servers, 0.75 * SLOW_S)
        for case, unreachable, delays_s, round_trips_ms in (
            ("the leader reaches it", {}, {}, {}),
            ("the leader has no quorum", {self.last, self.second}, {}, {}),
            ("the leader knows it as far", {self.last}, {}, {self.last: 200}),
            ("all nodes are far", {self.last}, everyone, {}),
        ):
            with self.subTest(case):
                self.nodes.unreachable = unreachable
                self.nodes.delays_s = delays_s | {self.last: SLOW_S}
                self.nodes.round_trips_ms = round_trips_ms
                self.assertIsInstance(self.ask([self.leader])[self.last], NodeStatus)

    def test_a_second_look_does_not_wait_again(self):
        self.nodes.freeze(self.last)  # the leader still reaches it
        found = self.ask(earlier={self.last: "the first reason"})
        self.assertEqual(found[self.last], "the first reason")

    def test_status_names_the_command_that_waits_longer(self):
        self.nodes.unreachable.add(self.last)
        self.nodes.delays_s[self.last] = 2 * SLOW_S
        status, out, err = self.run_command("--json", "status")
        self.assertEqual(
            (status, [node["reachable"] for node in json.loads(out)["nodes"]]),
            (0, [False, True, True]),
        )
        self.assertIn(f"`status {self.last}` waits longer", err)
        out = self.run_command("--json", "status", self.last)[1]
        self.assertTrue(json.loads(out)["nodes"][0]["reachable"])

    def looks_of_why(self):
        with mock.patch.object(why, "explain", wraps=why.explain) as explain:
            self.assertEqual(self.run_command("why")[0], 1)
        return [call.args[0].found for call in explain.call_args_list]

    def test_why_waits_for_a_lost_node_only_during_its_pause(self):
        self.lose_last()
        with mock.patch.object(cluster, "SECOND_LOOK_S", 0.1):
            first, second = self.looks_of_why()
        self.assertIsInstance(first[self.last], CutShort)
        self.assertEqual(second[self.last], f"{self.last}: timed out")

    def test_why_finds_a_slow_node_that_the_leader_gave_up(self):
        self.nodes.unreachable.add(self.last)
        self.nodes.delays_s[self.last] = SLOW_S
        with mock.patch.object(cluster, "SECOND_LOOK_S", 3 * SLOW_S):
            first, second = self.looks_of_why()
        self.assertIsInstance(first[self.last], CutShort)
        self.assertIsInstance(second[self.last], NodeStatus)

    def test_the_prompt_greets_with_the_next_server(self):
        self.nodes.freeze(self.last)
        client = self.enterContext(Client(self.servers, 100 * WAIT_S))
        prompt = Prompt(client, None, None, stdout=io.StringIO())
        learning = threading.Thread(target=prompt._learn_members)
        learning.start()
        learning.join(WAIT_S)
        self.assertIn(f"the leader is {self.leader}", " ".join(prompt._hello().split()))

    @timelimits.only_measured
    def test_the_cost_of_a_lost_node(self):
        self.lose_last()
        for word, limit_s in (("status", 0.15), ("why", cluster.SECOND_LOOK_S + 0.3)):
            began = clock()
            self.run_command(word)
            timelimits.at_most(f"{word} with a silent node", clock() - began, limit_s, "s")
