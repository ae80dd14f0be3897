"""Programs of the last release and today's, in every mixture.

    python3 -m unittest tests.cluster.upgrade.long_mixed_versions

The quick start of the release's README.md is typed in: with its mqclient and today's nodes, with
today's mqclient and its nodes, and with only today's programs. A new member of each version gets a
snapshot that the other version made. long_rolling.py has the rolling upgrade under load.
"""

import os
import shutil
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

from raftnet import shards
from raftnet.client import Client, RefusedError
from tests.project.documents.terminal import Terminal
from tests.support import blocks, forks, launch, releases
from tests.support.secretfiles import secret_file
from tools.processes import HOST, LocalCluster, free_ports, wait_until

WAIT_S = 60.0
OLD, TODAYS = "old", "todays"  # two folders, with a program each
FOLDER = ""


def setUpModule() -> None:
    """The release's README.md lies in both folders."""
    global FOLDER
    FOLDER = tempfile.mkdtemp(prefix="raftnet-")
    unittest.addModuleCleanup(shutil.rmtree, FOLDER)
    releases.unpack(releases.LAST_RELEASE, folder_of(OLD), "README.md")
    shutil.copytree(folder_of(OLD), folder_of(TODAYS))
    releases.put_todays(folder_of(TODAYS))
    unittest.enterModuleContext(forks.none())


def folder_of(program: str) -> str:
    return os.path.join(FOLDER, program)


class ReadmeTest(unittest.TestCase):
    def read(self, client: str, nodes: str) -> None:
        """Type the quick start in, with the client and the nodes of these programs."""
        found = blocks.read("README.md", folder_of(OLD))
        typed = [each for each in found if each.heading == "Quick start"]
        typed = [each for each in typed if each.language == blocks.CONSOLE]
        self.assertTrue(typed)
        with releases.nodes_of(folder_of(nodes)), Terminal(folder_of(client)) as terminal:
            for block in typed:
                terminal.read(block)

    def test_an_old_client(self):
        self.read(OLD, TODAYS)

    def test_old_nodes(self):
        self.read(TODAYS, OLD)

    def test_nothing_but_the_readme_is_old(self):
        self.read(TODAYS, TODAYS)


class SnapshotsTest(unittest.TestCase):
    """A leader whose log is cut, and a newcomer of the other version."""

    def join(self, leader: str, newcomer: str) -> None:
        """`leader`, `newcomer`: their programs. An old member beside them keeps the replicated
        state at the version that both know."""
        with LocalCluster(2, arguments=("--keep-log", "4K"), status_s=WAIT_S) as cluster:
            first, second = cluster.nodes
            with releases.nodes_of(folder_of(OLD)):
                second.start()
            with releases.nodes_of(folder_of(leader)):
                cluster.start()
            with Client(cluster.addresses) as client:
                if cluster.leader() is second:
                    client.transfer(first.address)
                client.queue("long").enqueue_many("text " * 100 for _ in range(50))
                client.kv_put("key", "value")
                index = client.snapshot().index
                address = f"{HOST}:{free_ports(1)[0]}"
                node = cluster.add(address, [address, "--join", first.address])
                with releases.nodes_of(folder_of(newcomer)):
                    node.start()
                wait_until(
                    lambda: [m.voter for m in client.members()] == [True] * 3,
                    WAIT_S,
                    "the newcomer is a voter",
                )
            statuses = cluster.wait_settled()
            self.assertEqual(
                [statuses[node.address].snapshot_index for node in (first, node)], [index, index]
            )

    def test_from_an_old_leader(self):
        self.join(OLD, TODAYS)

    def test_from_todays_leader(self):
        self.join(TODAYS, OLD)


class SendRoleTest(unittest.TestCase):
    def cluster(self, *node_programs: str) -> LocalCluster:
        cluster = self.enterContext(
            LocalCluster(len(node_programs), status_s=WAIT_S, secret=secret_file())
        )
        for node, program in zip(cluster.nodes, node_programs, strict=True):
            with releases.nodes_of(folder_of(program)):
                node.start()
        return cluster.start(WAIT_S)

    def test_both_versions_refuse_the_role_alike(self):
        cluster = self.cluster(OLD, TODAYS)
        client = self.enterContext(Client(cluster.endpoint, WAIT_S))
        with self.assertRaisesRegex(RefusedError, "too old .*: upgrade raftnet on all nodes"):
            client.create_token("front", "send")
        cluster.wait_settled()
        self.assertEqual(client.tokens(), [])

    def test_an_old_shard_prevents_the_role_and_an_old_client_fails_with_it(self):
        first, second = self.cluster(TODAYS), self.cluster(OLD)
        client = self.enterContext(Client(first.endpoint, WAIT_S))
        url = client.create_token("front", "send")
        old = launch.mqclient([url], "enqueue", "m", "--timeout", "1s", root=folder_of(OLD))
        self.assertNotEqual(old.returncode, 0)
        self.assertIn("role 0 is unknown", old.stderr)

        _, (warning,) = shards.add(client, second.addresses)
        self.assertRegex(warning, "shard 2 was not updated .*upgrade raftnet on all nodes")
        client.revoke_token("front")
        with self.assertRaisesRegex(RefusedError, "shard 2 has a node that is too old"):
            client.create_token("front", "send")
        self.assertEqual(client.tokens(), [])


class ReplacedFilesTest(unittest.TestCase):
    """The manual of 0.4.0 installs a new release over running nodes. Their mover then has another
    name. long_older_releases.py has the same case for pools."""

    def test_a_move_waits_for_the_restart_of_its_node_and_loses_nothing(self):
        root = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(releases.VERSION_0_4_0, root)
        self.enterContext(releases.nodes_of(root))
        source = self.enterContext(LocalCluster(1, status_s=WAIT_S)).start(WAIT_S)
        target = self.enterContext(LocalCluster(1, status_s=WAIT_S)).start(WAIT_S)
        client = self.enterContext(Client(source.addresses, WAIT_S))
        shards.add(client, target.addresses)
        client.queue("jobs").enqueue_batch(["first", "second"])

        releases.put_todays(root)
        (node,) = source.nodes
        with ThreadPoolExecutor() as executor:
            move = executor.submit(shards.move, client, [b"jobs"], 2)
            wait_until(lambda: "the mover failed" in node.log_text(), WAIT_S, "the node warns")
            node.interrupt()
            node.start()
            move.result(WAIT_S)
        self.assertEqual(shards.where(client, [b"jobs"]), [2])
        texts = [message.text for message in client.queue("jobs").dequeue_many(10)]
        self.assertEqual(texts, ["first", "second"])


if __name__ == "__main__":
    unittest.main()
