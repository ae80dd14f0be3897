"""Longer than the suite has time for: programs of commit ea093b1 and today's, in every mixture.

    python3 -m unittest tests.upgrade.mixed_versions

What that commit's README.md shows is typed in, and must come as it is shown there: by its mqclient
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
from raftnet.localcluster.rollingrestart import Rolling
from tests import forks
from tests.crash.history import History
from tests.crash.run import CLIENTS, Worker, check
from tests.documents import blocks
from tests.documents.terminal import Terminal
from tests.upgrade import programs
from tools.processes import HOST, LocalCluster, free_ports, wait_until

WAIT_S = 30.0
OLD, TODAYS = "old", "todays"       # folders in FOLDER, with a program each
FOLDER = ""


def setUpModule() -> None:
    """The README.md of that commit lies in both."""
    global FOLDER
    FOLDER = tempfile.mkdtemp(prefix="raftnet-")
    unittest.addModuleCleanup(shutil.rmtree, FOLDER)
    programs.unpack_old(folder_of(OLD))
    shutil.copytree(folder_of(OLD), folder_of(TODAYS))
    programs.put_todays(folder_of(TODAYS))
    unittest.enterModuleContext(forks.none())


def folder_of(program: str) -> str:
    """Where that program is."""
    return os.path.join(FOLDER, program)


class ReadmeTest(unittest.TestCase):
    """Its first use and its Python, with each mixture of programs."""

    def read(self, client: str, nodes: str) -> None:
        """Type it in; today's library runs the Python."""
        found = blocks.read("README.md", folder_of(OLD))
        self.assertGreater(len(found), 5)
        with programs.nodes_of(folder_of(nodes)):
            with Terminal(folder_of(client)) as terminal:
                for block in found:
                    if block.heading == "First use":
                        terminal.read(block._replace(language=blocks.CONSOLE))
            with Terminal() as terminal:
                terminal.run_python("client.queue('a').enqueue_many(map(str, range(25)))")
                for block in found:
                    if block.language == blocks.PYTHON:
                        terminal.read(block)
                self.assertEqual(terminal.run_python("print(client.kv_get('sum').value)"),
                                 "b'300'\n")

    def test_an_old_client(self):
        self.read(OLD, TODAYS)

    def test_old_nodes(self):
        self.read(TODAYS, OLD)

    def test_nothing_but_the_readme_is_old(self):
        self.read(TODAYS, TODAYS)


class OldProgramTest(unittest.TestCase):
    """The crash test as it was then. It uses raftnet.client, raftnet.errors and tools.processes."""

    def test_it_holds(self):
        done = subprocess.run([sys.executable, "-m", "tests.crash", "--rounds", "3"], text=True,
                              cwd=folder_of(TODAYS), stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stdout)


class SnapshotsTest(unittest.TestCase):
    """A leader whose log is cut, and a newcomer of the other version."""

    def join(self, leader: str, newcomer: str) -> None:
        """`leader`, `newcomer`: their programs. An old member beside them keeps the replicated
        state at the version that both know."""
        with LocalCluster(2, arguments=("--keep-log", "4K")) as cluster:
            first, second = cluster.nodes
            with programs.nodes_of(folder_of(OLD)):
                second.start()
            with programs.nodes_of(folder_of(leader)):
                cluster.start()
            with Client(cluster.addresses) as client:
                if cluster.leader() is second:
                    client.transfer(first.address)
                client.queue("long").enqueue_many("text " * 100 for _ in range(50))
                client.kv_put("key", "value")
                index = client.snapshot().index
                address = f"{HOST}:{free_ports(1)[0]}"
                node = cluster.add(address, [address, "--join", first.address])
                with programs.nodes_of(folder_of(newcomer)):
                    node.start()
                wait_until(lambda: [m.voter for m in client.members()] == [True] * 3, WAIT_S,
                           "the newcomer is a voter")
            statuses = cluster.wait_settled()
            self.assertEqual([statuses[node.address].snapshot_index for node in (first, node)],
                             [index, index])

    def test_from_an_old_leader(self):
        self.join(OLD, TODAYS)

    def test_from_todays_leader(self):
        self.join(TODAYS, OLD)


class LoadTest(unittest.TestCase):
    """Old nodes whose folder gets today's program."""

    def test_a_rolling_restart(self):
        folder = folder_of("running")
        shutil.copytree(folder_of(OLD), folder)
        history, stop, steps = History(), threading.Event(), []
        with programs.nodes_of(folder), LocalCluster(3) as cluster:
            cluster.start()
            workers = [Worker(number, cluster.addresses, history, stop, number)
                       for number in range(CLIENTS)]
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
