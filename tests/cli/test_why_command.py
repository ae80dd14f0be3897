"""`why` as a command: how often it looks, its exit status and its time limit."""

import json
import socket
import unittest
from unittest import mock

from raftnet.cli.commands import cluster
from raftnet.client.blocking import link
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import endpoint_of
from raftnet.report.clusterview import Look
from raftnet.report.why import explain, look_around
from tests.cli import test_commandline
from tests.report.test_why import REFUSED, Play
from tests.support import timelimits
from tests.support.fakenode import FakeCluster


class WhyCommandTest(unittest.TestCase):
    """The command, against nodes played in this process."""

    run_words = test_commandline.CommandLineTest.run_words

    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader, self.follower, third = (self.cluster.node() for _ in range(3))
        self.third = third
        self.enterContext(mock.patch.object(cluster, "_figures", return_value=None))  # no pools

    def test_command(self):
        # all three play node 7, which is a member of none: only the way of the command counts
        with mock.patch.object(cluster.reasons, "explain", lambda *_: explain(Play().look())):
            status, out, err = self.run_words("why")
            self.assertEqual((status, out[:12], err), (0, "all is well:", ""))
            (found,) = json.loads(self.run_words("--json", "why")[1])
            self.assertEqual((found["kind"], found["wrong"]), ("all_well", False))
        looks = []

        def explain_dead(look, earlier=None, has_run=False):
            looks.append(earlier)
            play = Play()
            play.kill(2)
            return explain(play.look(), earlier and play.look())

        with (
            mock.patch.object(cluster.reasons, "explain", explain_dead),
            mock.patch.object(cluster, "SECOND_LOOK_S", 0.0),
        ):
            status, out, _ = self.run_words("why")
        self.assertEqual((status, len(out.splitlines()), len(looks)), (1, 1, 2))

    def run_on(self, *looks: Look) -> tuple[int, str]:
        """The command sees these, one after the other, and all of them."""
        with (
            mock.patch.object(cluster.reasons, "look_around", side_effect=looks) as looked,
            mock.patch.object(cluster, "SECOND_LOOK_S", 0.01),
        ):
            status, out, _ = self.run_words("why")
        self.assertEqual(looked.call_count, len(looks))
        return status, out

    def test_a_follower_that_has_just_died_is_not_all_well(self):
        play = Play()
        play.statuses["h:3"] = f"h:3: {REFUSED}"
        just_died = play.look()
        play.member(3).silent_ms = 19_000  # a slow network: the leader waits long
        still_counted = play.look()
        play.kill(3)
        status, out = self.run_on(just_died, still_counted, play.look())
        self.assertEqual(status, 1)
        self.assertIn("h:3 (voter) has not responded", out)

    def test_a_follower_that_only_this_client_misses_is_all_well(self):
        play = Play()
        play.statuses["h:3"] = f"h:3: {REFUSED}"
        status, out = self.run_on(play.look(), play.look())
        self.assertEqual((status, out[:12]), (0, "all is well:"))

    def test_one_look_is_enough_where_all_answer(self):
        self.assertEqual(self.run_on(Play().look())[0], 0)

    def test_nobody(self):
        for node in self.cluster.nodes:
            node.close()
        status, out, _ = self.run_words("why")
        self.assertEqual(status, 4)
        self.assertIn("no node responds", out)

    @timelimits.only_measured
    def test_the_time_limit_is_kept(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            servers = f"{self.follower.address},127.0.0.1:{silent.getsockname()[1]}"
            for word in ("why", "status"):
                began = clock()
                self.run_words("--timeout", "0.8", "-s", servers, word)
                timelimits.at_most(
                    f"{word} --timeout 0.8 with an unreachable node", clock() - began, 1.2, "s"
                )

    def test_no_node_is_waited_for_beyond_the_time_limit(self):
        now = clock()
        for word in ("why", "status"):
            with (
                self.subTest(word),
                mock.patch.object(cluster, "clock", lambda: now),
                mock.patch.object(link, "dial_patiently", side_effect=TimeoutError()) as dial,
                mock.patch.object(link, "is_foreign", lambda error: False),
            ):
                self.assertEqual(self.run_words("--timeout", "0.8", word)[0], 4)
                self.assertLessEqual(max(call.args[1] for call in dial.call_args_list), now + 0.8)

    def test_look_around_follows_members(self):
        look = look_around(endpoint_of(self.follower.address), 5.0)
        self.assertEqual(set(look.answered), {node.address for node in self.cluster.nodes})


if __name__ == "__main__":
    unittest.main()
