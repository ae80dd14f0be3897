"""Real nodes whose snapshots refer to page files: backups, installs, forks that die, a full disk.

    python3 -m unittest tests.cluster.endurance.long_pagedsnapshots

The full disk needs root; without that, its test is skipped.
"""

import contextlib
import fcntl
import os
import shutil
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from raftnet.client import Client
from raftnet.client.admin import backup
from raftnet.client.admin.partialfile import PartialFile
from raftnet.storage.snapshot import MADE_PREFIX
from tests.cluster.endurance import smalldisk
from tests.cluster.endurance.measures import MIB, paged_bytes, passed_bytes
from tests.cluster.endurance.pagednodes import (
    BATCH,
    BODY_BYTES,
    LIMIT_S,
    PagedCase,
    bodies,
    data_of,
    directory_of,
    find_paged,
    page_table,
)
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import HOST, free_ports, port_is_taken, wait_until

PAGED_BYTES = 2 * BATCH * BODY_BYTES  # of the queue "jobs"


def referred_bytes(node):
    return sum(place.size for place in page_table(node))


class TestBackups(PagedCase):
    def setUp(self):
        self.node = self.start(self.new_cluster(1, "--keep-log", "4K"))
        self.save("jobs", self.node)
        self.path = os.path.join(self.cluster.directory, "backup")

    def restore(self, source):
        """From now on, the client is that of the new cluster."""
        self.start(self.new_cluster(1, "--restore", source), ballast=0)

    def test_twice_on_an_idle_node_and_from_its_directory(self):
        held = self.client.backup(self.path)
        self.assertEqual(self.client.backup(self.path + "2"), held)
        self.assertEqual(Path(self.path).read_bytes(), Path(self.path + "2").read_bytes())
        self.assertEqual(os.path.getsize(self.path), held.size)
        self.assertLess(
            os.path.getsize(Path(directory_of(self.node), "snapshot")), held.size - PAGED_BYTES // 2
        )
        self.client.queue("jobs").dequeue_many(10)
        self.client.close()
        self.cluster.stop(LIMIT_S)
        for source, first in ((self.path, 0), (directory_of(self.node), 10)):
            self.restore(source)
            self.assert_drains("jobs", first, 2 * BATCH)

    def back_up_during(self, change):
        """Call `change` when the first part has arrived. Return the lines of progress."""
        changes, said, write = [change], [], PartialFile.write

        def change_and_write(file, data):
            if changes:
                changes.pop()()
            write(file, data)

        with (
            Client(self.cluster.addresses, LIMIT_S) as client,
            mock.patch.object(backup, "PARTS_IN_FLIGHT", 1),
            mock.patch.object(PartialFile, "write", change_and_write),
        ):
            client.backup(self.path, progress=said.append)
        return "\n".join(said)

    def test_the_pages_of_a_replaced_snapshot_stay_for_its_reader(self):
        def drain():
            self.assert_drains("jobs", 0, 2 * BATCH)
            self.client.snapshot()
            self.page("later", self.node)  # once these are freed, so would the others be
            self.client.queue("later").purge()
            wait_until(
                lambda: not find_paged(self.node, *bodies("later", BATCH, BATCH + 1)),
                LIMIT_S,
                "dead pages are freed",
            )

        self.assertNotIn("restarting", self.back_up_during(drain))
        self.restore(self.path)
        self.assert_drains("jobs", 0, 2 * BATCH)

    def test_it_restarts_if_its_snapshot_is_replaced_too_often(self):
        def drain():
            for _ in range(4):
                self.client.queue("jobs").dequeue_many(BATCH // 4)
                self.client.backup(self.path + "2", force=True)

        self.assertIn("restarting the backup", self.back_up_during(drain))
        self.restore(self.path)
        self.assert_drains("jobs", BATCH, 2 * BATCH)


class TestInstalls(PagedCase):
    OPTIONS = ("--keep-log", "4K", "--snapshot-after", "4M", *STEADY_LEADER)

    def assert_restarts_without_writing(self, node):
        self.assertIn("installed the leader's snapshot", node.log_text())
        wait_until(
            lambda: referred_bytes(node) > PAGED_BYTES * 1.5,
            LIMIT_S,
            "its snapshot refers to the pages",
        )
        node.kill()
        node.start().wait_ready(LIMIT_S)
        self.cluster.wait_settled(LIMIT_S)
        self.assert_holds(node, "jobs", 0, 2 * BATCH)
        self.assertLess(passed_bytes(node.pid), PAGED_BYTES // 4)

    def test_a_node_joins(self):
        first = self.start(self.new_cluster(1, *self.OPTIONS))
        self.save("jobs", first)
        self.save("more", first)  # the pages must be most of the state
        address = f"{HOST}:{free_ports(1)[0]}"
        node = self.cluster.add(address, [address, "--join", first.address]).start()
        self.wait_voter(node)
        self.assert_restarts_without_writing(node)

    def test_a_follower_returns(self):
        self.start(self.new_cluster(3, *self.OPTIONS))
        leader = self.cluster.leader(LIMIT_S)
        node = next(each for each in self.cluster.nodes if each is not leader)
        node.kill()
        self.enqueue("other", 0, 4 * BATCH)  # the log outgrows the backlog, so it is compacted
        self.client.queue("other").purge()
        self.save("jobs", leader)
        self.save("more", leader)
        node.start().wait_ready(LIMIT_S)
        self.cluster.wait_settled(LIMIT_S)
        self.assert_restarts_without_writing(node)


def state_of(pid):
    """Return the process's state letter and its parent's id; ("Z", 0) if it is gone."""
    try:
        state, parent = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[:2]
    except FileNotFoundError, ProcessLookupError:
        return "Z", 0
    return state, int(parent)


class TestForks(PagedCase):
    def setUp(self):
        self.node = self.start(self.new_cluster(1))
        self.page("jobs", self.node)

    @contextlib.contextmanager
    def held_fork(self):
        """Ask for the first snapshot, and yield the id of its fork. A lease on the snapshot's file
        blocks the fork when it opens that file. The snapshot must exist in the end."""
        path = Path(directory_of(self.node), f"{MADE_PREFIX}1-1")
        path.touch()
        with ThreadPoolExecutor(1) as pool, path.open("rb") as file:
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # which is ignored
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            taken = pool.submit(self.client.snapshot)
            wait_until(
                lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) == fcntl.F_UNLCK,
                LIMIT_S,
                "the fork opens its file",
            )
            (fork,) = (
                int(name)
                for name in os.listdir("/proc")
                if name.isdecimal() and state_of(name)[1] == self.node.pid
            )
            yield fork
        taken.result()

    def test_a_killed_fork_is_tried_again(self):
        with self.held_fork() as fork:
            os.kill(fork, signal.SIGKILL)
        self.assertIn("exited with status -9; trying again", self.node.log_text())
        self.assertTrue(page_table(self.node))
        self.node.kill()
        self.node.start()
        self.assert_drains("jobs", 0, 2 * BATCH)

    def test_it_ends_with_its_node_and_holds_neither_lock_nor_port(self):
        with self.held_fork() as fork:
            os.kill(fork, signal.SIGSTOP)  # so that it outlives the node for a while
            try:
                wait_until(lambda: state_of(fork)[0] == "T", LIMIT_S, "the fork is suspended")
                self.node.kill()
                self.assertFalse(port_is_taken(self.node.address))
                self.node.start().wait_ready(LIMIT_S)
            finally:
                os.kill(fork, signal.SIGCONT)
            wait_until(lambda: state_of(fork)[0] == "Z", LIMIT_S, "the fork ends")
        self.assert_drains("jobs", 0, 2 * BATCH)

    def test_a_blocked_fork_ends_with_its_node(self):
        with self.held_fork() as fork:
            self.node.kill()
            wait_until(lambda: state_of(fork)[0] == "Z", 30, "the fork ends")  # a lease lasts 45 s
            self.node.start()


class TestFullDisk(PagedCase):
    def test_a_drained_backlog_returns_its_space(self):
        if why := smalldisk.unavailable():
            self.skipTest(why)
        disk = self.enterContext(smalldisk.SmallDisk(160 * MIB))
        cluster = self.new_cluster(1, "--keep-log", "4K", "--snapshot-after", "4M")
        data = os.path.join(disk.directory, "data")
        arguments = cluster.nodes[0].arguments
        arguments[arguments.index("--data") + 1] = data
        node = self.start(cluster)
        count = 12 * BATCH
        self.enqueue("jobs", 0, count)
        # Not `snapshot`: a node keeps a snapshot that a client asked for, in case it is a backup.
        wait_until(
            lambda: (
                referred_bytes(node) > 12 * MIB
                and sorted(os.listdir(data))
                == ["identity", "lock", "log", "meta", "pages-1", "snapshot"]
            ),
            LIMIT_S,
            "a snapshot",
        )
        disk.fill(leave=MIB)  # for the log: a dequeue is an entry too
        self.client.queue("ballast").purge()
        for first in range(0, count, 250):  # the snapshot has to store the last reply
            self.assert_bodies(
                data_of(self.client.queue("jobs").dequeue_many(250)), "jobs", first, first + 250
            )
        wait_until(
            lambda: shutil.disk_usage(data).free > 16 * MIB and paged_bytes(data) < 2 * MIB,
            LIMIT_S,
            "the pages are freed",
        )
        self.enqueue("jobs", 0, 10)
        self.assert_drains("jobs", 0, 10)


if __name__ == "__main__":
    unittest.main()
