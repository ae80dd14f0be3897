"""Longer than the suite has time for: programs of each release and today's, in every mixture.

    python3 -m unittest tests.upgrade.long_mixed_versions

What the release's README.md shows is typed in, and must come as it is shown there: by its mqclient
to today's nodes, by today's to its nodes, and by today's to today's. A program of that time works
with today's library. A newcomer of each version is sent a snapshot that the other one made. Many
clients work while nodes are restarted with today's program.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest

from raftnet.client import Client
from raftnet.client.calls.steps import Command
from raftnet.config import Config
from raftnet.localcluster.rollingrestart import Rolling
from raftnet.node.snapshots.restore import restore
from raftnet.storage.disk import Disk
from raftnet.wire import tokens
from tests.crash.history import History
from tests.crash.run import CLIENTS, Worker, check
from tests.documents import blocks
from tests.documents.terminal import Terminal
from tests.support import forks, launch
from tests.upgrade import programs
from tools.processes import HOST, LocalCluster, free_ports, wait_until

WAIT_S = 60.0
OLD, TODAYS = "old", "todays"  # two folders of each release, with a program each
FOLDER = ""


def setUpModule() -> None:
    """The release's README.md lies in both of its folders."""
    global FOLDER
    FOLDER = tempfile.mkdtemp(prefix="raftnet-")
    unittest.addModuleCleanup(shutil.rmtree, FOLDER)
    for release in programs.MIXED:
        old, todays = (os.path.join(FOLDER, release.commit, name) for name in (OLD, TODAYS))
        programs.unpack(release, old, "README.md", "tests")
        shutil.copytree(old, todays)
        programs.put_todays(todays)
    unittest.enterModuleContext(forks.none())


class MixedCase(unittest.TestCase):
    """A test with the programs of `release` and today's."""

    release = programs.MIXED[0]

    def folder(self, program: str) -> str:
        """The folder of that program."""
        return os.path.join(FOLDER, self.release.commit, program)


# A healthy `why` in the released README, and today. Scripts may rely only on "all is well".
HEALTHY = (
    "leads in term ..., 3 of 3 voters are reachable, 1 more may fail;",
    "is the leader in term ..., 3 of 3 voters are reachable (tolerates 1 failure),",
)


@programs.for_each(programs.MIXED)
class ReadmeTest(MixedCase):
    """Its first use and its Python, with each mixture of programs."""

    def read(self, client: str, nodes: str) -> None:
        """Type it in; today's library runs the Python."""
        found = blocks.read("README.md", self.folder(OLD))
        self.assertIn(self.release.first_use, [block.heading for block in found])
        with programs.nodes_of(self.folder(nodes)):
            with Terminal(self.folder(client)) as terminal:
                for block in found:
                    if block.heading == self.release.first_use:
                        text = block.text if client == OLD else block.text.replace(*HEALTHY)
                        terminal.read(block._replace(language=blocks.CONSOLE, text=text))
            if client == OLD:
                return  # another test runs the Python with the same library and nodes
            with Terminal() as terminal:
                terminal.run_python("client.queue('a').enqueue_many(map(str, range(25)))")
                for block in found:
                    if block.language == blocks.PYTHON:
                        terminal.read(block)
                if self.release.commit == "ea093b1":  # its example prints nothing
                    self.assertEqual(
                        terminal.run_python("print(client.kv_get('sum').value)"), "b'300'\n"
                    )

    def test_an_old_client(self):
        self.read(OLD, TODAYS)

    def test_old_nodes(self):
        self.read(TODAYS, OLD)

    def test_nothing_but_the_readme_is_old(self):
        self.read(TODAYS, TODAYS)


@programs.for_each(programs.MIXED)
class OldProgramTest(MixedCase):
    """The release's crash test. It uses raftnet.client, raftnet.errors and tools.processes."""

    def test_it_holds(self):
        done = subprocess.run(
            [sys.executable, "-m", "tests.crash", "--rounds", "3", "--seed", "1"],
            text=True,
            cwd=self.folder(TODAYS),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stdout)


@programs.for_each(programs.MIXED)
class SnapshotsTest(MixedCase):
    """A leader whose log is cut, and a newcomer of the other version."""

    def join(self, leader: str, newcomer: str) -> None:
        """`leader`, `newcomer`: their programs. An old member beside them keeps the replicated
        state at the version that both know."""
        with LocalCluster(2, arguments=("--keep-log", "4K"), status_s=WAIT_S) as cluster:
            first, second = cluster.nodes
            with programs.nodes_of(self.folder(OLD)):
                second.start()
            with programs.nodes_of(self.folder(leader)):
                cluster.start()
            with Client(cluster.addresses) as client:
                if cluster.leader() is second:
                    client.transfer(first.address)
                client.queue("long").enqueue_many("text " * 100 for _ in range(50))
                client.kv_put("key", "value")
                index = client.snapshot().index
                address = f"{HOST}:{free_ports(1)[0]}"
                node = cluster.add(address, [address, "--join", first.address])
                with programs.nodes_of(self.folder(newcomer)):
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


@programs.for_each(programs.MIXED)
class RestoredTest(MixedCase):
    """A directory that today's program restored. It has the state version of its backup until a
    node of today runs alone on it."""

    def test_an_old_node_leads_and_todays_node_joins(self):
        with LocalCluster(1, status_s=WAIT_S) as cluster:
            with programs.nodes_of(self.folder(OLD)):
                cluster.start()
            backup = os.path.join(cluster.directory, "backup")
            with Client(cluster.addresses) as client:
                kept = client.queue("jobs").enqueue("kept")
                client.backup(backup)
                lost = client.queue("jobs").enqueue("lost")
            cluster.kill()
            first, second = (f"{HOST}:{port}" for port in free_ports(2))
            disk = Disk(cluster.data_of(first))
            restore(disk, backup, first, lambda: 9, Config(), lambda line: None)
            disk.close_all()
            with programs.nodes_of(self.folder(OLD)):
                cluster.add(first, [first]).start().wait_ready(WAIT_S)
            cluster.add(second, [second, "--join", first]).start()
            with Client(first, WAIT_S) as client:
                wait_until(
                    lambda: [m.voter for m in client.members()] == [True] * 2,
                    WAIT_S,
                    "today's node is a voter",
                )
                new = client.queue("jobs").enqueue("new")
                self.assertGreater(new, lost)
                client.transfer(second)
                self.assertEqual([m.id for m in client.queue("jobs").dequeue_many(3)], [kept, new])


@unittest.skipUnless(programs.VERSION_3 in programs.MIXED, ".ci/measure releases runs it")
class NewerEntriesTest(MixedCase):
    """An old client, and a log with operations that it does not know."""

    release = programs.VERSION_3  # the first with `request_log`

    def test_its_commands_work(self):
        with LocalCluster(1, status_s=WAIT_S) as cluster, Client(cluster.addresses) as client:
            cluster.start()
            client._perform(Command(tokens.encode_token_put("shop", 2, b"", 0, 7), lambda *_: None))
            self.assertTrue(client.revoke_token("shop"))
            for words, expected in (
                (["enqueue", "after"], "1"),
                (["dequeue"], "after"),
                (["status"], "leader"),
                (["why"], ""),
                (["log"], "unknown command 30"),
                (["request_log"], 'enqueue default "after"'),
            ):
                done = launch.mqclient(cluster.addresses, *words, root=self.folder(OLD))
                self.assertEqual(done.returncode, 0, done.stderr)
                self.assertIn(expected, done.stdout)


@programs.for_each(programs.MIXED)
class LoadTest(MixedCase):
    """Old nodes whose folder gets today's program."""

    def test_a_rolling_restart(self):
        folder = self.folder("running")
        programs.unpack(self.release, folder)
        history, stop, steps = History(), threading.Event(), []
        with programs.nodes_of(folder), LocalCluster(3, status_s=WAIT_S) as cluster:
            cluster.start()
            workers = [
                Worker(number, cluster.addresses, history, stop, number)
                for number in range(CLIENTS)
            ]
            for worker in workers:
                worker.start()
            try:
                programs.put_todays(folder)
                with Client(cluster.addresses) as client:
                    for address in cluster.addresses:
                        client.snapshot(address)
                self.assertTrue(Rolling(cluster, steps.append, lambda: None).run(), steps)
            finally:
                stop.set()
                for worker in workers:
                    worker.join()
            check(cluster, cluster.addresses, history, workers)


if __name__ == "__main__":
    unittest.main()
