"""`raftnet ready`. tests/environments/containers/long_pods.py uses it as a probe, with stale
addresses in DNS."""

import contextlib
import io
import json
import os
import socket
import tempfile
import unittest
from dataclasses import replace
from unittest import mock

from raftnet.cli.commandline import main
from raftnet.cli.commands import ready
from raftnet.client import Client
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire.frames import Kind
from raftnet.wire.requests import MemberStatus, NodeStatus, encode_status
from raftnet.wire.statistics import NUMBERS, Statistics, Table, encode_statistics_reply
from tests.support import forks, releases, secretfiles
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import HOST, LocalCluster, free_ports, own_environment, wait_until

setUpModule = forks.instead_of_starts

WAIT_S = 60.0
A, B, C = "a:1", "b:1", "c:1"


def run_ready(*words, **variables):
    """Return the exit status, stdout and stderr of the command."""
    out, err = io.TextIOWrapper(io.BytesIO()), io.StringIO()
    with (
        contextlib.redirect_stdout(out),
        contextlib.redirect_stderr(err),
        mock.patch.dict(os.environ, own_environment() | variables, clear=True),
    ):
        status = main(["ready", *words])
    return status, out.buffer.getvalue().decode(), err.getvalue()


def members(**changes):
    """Return three reachable voters. `b=...` has the changed fields of the second one."""
    return [
        replace(MemberStatus(number, address, True, True), **changes.get(address[0], {}))
        for number, address in enumerate((A, B, C), 1)
    ]


LEADER = NodeStatus(
    b"c" * 16, 1, 1, "leader", 5, 100, 100, 100, 0, 100, 0, True, 0, A, A, "1", members()
)
FOLLOWER = replace(LEADER, node_id=2, role="follower", address=B)


class Reasons(unittest.TestCase):
    """The nodes are played: B is asked, and A is its leader."""

    def reason(self, *own, leader=LEADER, connections=2, address=B):
        """Return the reason. B reports each status of `own` in turn, and stays at the last."""
        statuses = {A: [leader], B: list(own or [FOLLOWER])}

        def ask_node(node, kind, *_):
            answers = [connections] if kind == Kind.STATISTICS else statuses[node.address]
            answer = answers.pop(0) if len(answers) > 1 else answers[0]
            if isinstance(answer, Exception):
                raise answer
            if kind == Kind.STATUS:
                return encode_status(answer)
            return encode_statistics_reply(
                Statistics(
                    node.address,
                    "1",
                    [Table(NUMBERS, ["value"], [(b"peer_connections", [answer])])],
                )
            )

        slept = []
        with (
            mock.patch.object(ready, "ask_node", ask_node),
            mock.patch.object(ready, "clock", lambda: sum(slept)),
            mock.patch.object(ready, "time", mock.Mock(sleep=slept.append)),
        ):
            status, out, err = run_ready(address)
        self.assertLessEqual(sum(slept), ready.TIMEOUT_S)
        if not status:
            self.assertEqual((out, err), (f"{address} is ready\n", ""))
            return ""
        self.assertEqual((status, out, err.count("\n")), (1, "", 1))
        return err.partition(f"{address} is not ready: ")[2]

    def test_a_follower_a_leader_and_a_permanent_learner_are_ready(self):
        self.assertEqual(self.reason(), "")
        self.assertEqual(self.reason(address=A), "")
        leader = replace(LEADER, members=members(b={"voter": False, "stays": True}))
        self.assertEqual(self.reason(replace(FOLLOWER, role="learner"), leader=leader), "")

    def test_what_the_node_knows_itself(self):
        for changes, text in (
            ({"role": "founding", "note": "waiting\nfor c"}, "not a member yet (waiting"),
            ({"role": "joining"}, "not a member yet\n"),
            ({"role": "joining", "healing_contacts": [A]}, "damaged files"),
            ({"role": "removed"}, "was removed"),
            ({"snapshot_bytes": 5, "snapshot_size": 2000}, "received 5 of 2,000 bytes"),
            ({"disk_full": True}, "disk is full"),
            ({"role": "candidate", "leader": ""}, "has no leader"),
            ({"members": members(a={"reachable": False})}, "no longer hears from its leader"),
            ({"applied_index": 99}, "has applied 99 of 100 entries"),
        ):
            with self.subTest(text):
                self.assertIn(text, self.reason(replace(FOLLOWER, **changes)))

    def test_what_only_the_leader_knows(self):
        away = {"reachable": False}
        for changes, text in (
            ({"role": "follower"}, "no longer its leader"),
            ({"term": 6}, "no longer its leader"),
            ({"cluster_id": b"d" * 16}, "no longer its leader"),
            ({"members": members(b=away, c=away)}, "reaches only 1 of 3 voters"),
            ({"members": members(b={"node_id": 9})}, "does not list it"),
            ({"members": members(b=away)}, "does not hear from it"),
            ({"members": members(b={"voter": False})}, "does not vote yet"),
            ({"last_index": 5000}, "has applied 100 of 5,000"),
        ):
            with self.subTest(text):
                self.assertIn(text, self.reason(leader=replace(LEADER, **changes)))
        self.assertIn(
            "leader cannot be checked (a:1: no reply)",
            self.reason(leader=NoAnswerError("a:1: no reply", True)),
        )

    def test_a_new_leader_must_have_applied_its_log(self):
        leader = replace(LEADER, commit_index=10, applied_index=10)
        self.assertIn("has applied 10 of 100", self.reason(leader=leader, address=A))

    def test_a_busy_node_only_has_to_reach_the_log_of_a_moment_ago(self):
        behind = replace(FOLLOWER, applied_index=90)
        self.assertEqual(self.reason(behind, behind, replace(FOLLOWER, commit_index=120)), "")
        self.assertIn("no leader", self.reason(behind, replace(FOLLOWER, leader="")))

    def test_every_running_member_must_have_connected(self):
        self.assertIn("only 1 of the 2 other running members", self.reason(connections=1))
        one_down = replace(LEADER, members=members(c={"reachable": False}))
        self.assertEqual(self.reason(leader=one_down, connections=1), "")
        self.assertEqual(self.reason(connections=RefusedError(ErrorCode.FORBIDDEN, "no")), "")
        self.assertIn("no reply", self.reason(connections=NoAnswerError("no reply", True)))


class RealNodes(unittest.TestCase):
    def until(self, text, *words, **variables):
        """Wait until the command prints this text. Return its exit status."""

        def result():
            status, out, err = run_ready(*words, **variables)
            return text in out + err and [status]

        return wait_until(result, WAIT_S, f"ready {words[0]} prints {text!r}")[0]

    def test_a_closed_port_and_a_port_that_does_not_answer(self):
        address = f"{HOST}:{free_ports(1)[0]}"
        status, out, err = run_ready(address, "--json")
        self.assertEqual((status, json.loads(out)["ready"]), (1, False))
        self.assertRegex(err, rf"^\S+: {address} is not ready: .*refused.*\n$")
        with socket.create_server((HOST, 0)) as silent:
            status, _, err = run_ready(f"{HOST}:{silent.getsockname()[1]}", "--timeout", "50ms")
        self.assertEqual((status, err.count("\n")), (1, 1))

    def test_the_life_of_a_secured_cluster(self):
        secret = ("--secret", secretfiles.secret_file())
        cluster = self.enterContext(LocalCluster(3, arguments=STEADY_LEADER, secret=secret[1]))
        first = cluster.nodes[0].start()
        self.assertEqual(self.until("not a member yet (waiting for", first.address, *secret), 1)
        cluster.start()
        for address in cluster.addresses:
            self.assertEqual(self.until("is ready", address, *secret), 0)
        self.assertEqual(self.until("requires a token", first.address), 1)
        leader = cluster.leader()
        one, other = (node for node in cluster.nodes if node is not leader)
        with Client(cluster.endpoint, WAIT_S) as client:
            url = client.create_token("shop", prefix="shop.")
            self.assertEqual(self.until("is ready", one.address, RAFTNET_URL=url), 0)
            client.remove(other.address)
        self.assertEqual(self.until("was removed", other.address, *secret), 1)
        self.assertEqual(self.until("is ready", one.address, *secret), 0)
        leader.kill()
        self.assertEqual(run_ready(one.address, *secret)[0], 1)

    def test_nodes_of_the_last_release(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(releases.LAST_RELEASE, folder)
        with forks.none(), releases.nodes_of(folder), LocalCluster(2) as cluster:
            for address in cluster.start().addresses:
                self.assertEqual(self.until("is ready", address), 0)


if __name__ == "__main__":
    unittest.main()
