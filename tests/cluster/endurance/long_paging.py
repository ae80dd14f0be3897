"""Real nodes with a paged backlog: damaged page files, a full disk, signals, limits, backups.

    python3 -m unittest tests.cluster.endurance.long_paging

The full disk needs root; without that, its test is skipped.
"""

import itertools
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
import unittest

from raftnet.client import Client
from raftnet.errors import RefusedError
from raftnet.wire.address import parse_address
from tests.cluster.endurance import smalldisk
from tests.cluster.endurance.fullmemory import Limited
from tests.cluster.endurance.measures import MIB, page_files, peak_bytes
from tests.cluster.endurance.pagednodes import (
    BATCH,
    LIMIT_S,
    PagedCase,
    data_of,
    directory_of,
    flip,
    truncate,
)
from tests.support import timelimits
from tools.processes import ROOT, NodeProcess, wait_until

LARGE_COUNT, LARGE_BYTES = 1_000, 100_000  # more than a node's memory
DESCRIPTORS = 100
IN_BACKGROUND = 2_500  # a lease of so many messages is too much work for the event loop


def large(number):
    return b"%10d" % number * (LARGE_BYTES // 10)


class TestDamagedPages(PagedCase):
    def test_every_kind_of_read_on_a_leader_and_on_a_follower(self):
        self.start_for_many_backlogs(3)
        damages = itertools.cycle((flip, truncate, truncate, flip))
        for read in (self.dequeue, self.lease, self.lease_in_background, self.peek_locally):
            for role in ("leader", "follower"):
                self.check(f"{read.__name__} {role}", read, role == "leader", next(damages))

    def check(self, name, read, is_leader, damage):
        leader = self.cluster.leader(LIMIT_S)
        node = next(each for each in self.cluster.nodes if (each is leader) == is_leader)
        damage(*self.page(name, node))
        queue = self.client.queue(name)
        taken = (
            read(queue, node)
            if read == self.peek_locally
            else self.stopped_by(node, lambda: read(queue, node))
        )
        self.assert_bodies(data_of(taken), name, 0, len(taken))
        self.cluster.wait_settled(LIMIT_S)
        self.assert_bodies(
            data_of(queue.peek(2 * BATCH, local=node.address)), name, len(taken), 2 * BATCH
        )
        queue.purge(leased=True)
        self.assertEqual(len(self.cluster.wait_settled(LIMIT_S)), 3)

    def dequeue(self, queue, _):
        return [queue.dequeue()]

    def lease(self, queue, _, count=10):
        leased = queue.lease("1h", count)
        self.assertEqual(len(leased), count)
        return leased

    def lease_in_background(self, queue, node):
        return self.lease(queue, node, IN_BACKGROUND)

    def peek_locally(self, queue, node):
        """A read changes nothing, so the node repairs the page without a restart."""
        earlier = len(node.log_text())  # the node may have had a repair before, as the leader
        self.assertRaisesRegex(RefusedError, "is repairing", queue.peek, 10, local=node.address)
        wait_until(
            lambda: "nothing was lost" in node.log_text()[earlier:], LIMIT_S, "it is repaired"
        )
        return []


class TestFullDisk(PagedCase):
    def test_a_snapshot_fails_cleanly_and_nothing_is_lost(self):
        if why := smalldisk.unavailable():
            self.skipTest(why)
        disk = self.enterContext(smalldisk.SmallDisk(96 * MIB))
        cluster = self.new_cluster(1)
        data = os.path.join(disk.directory, "data")
        arguments = cluster.nodes[0].arguments
        arguments[arguments.index("--data") + 1] = data
        node = self.start(cluster)
        self.page("jobs", node)
        names = sorted(os.listdir(data))
        disk.fill()
        with self.assertRaisesRegex(RefusedError, "cannot write: no space left"):
            self.client.snapshot(node.address)
        self.assertEqual(sorted(os.listdir(data)), names)
        self.assert_bodies(data_of(self.client.queue("jobs").peek(BATCH)), "jobs", 0, BATCH)

        # No snapshot refers to the pages, so a start writes them again. Here only a part fits.
        node.kill()
        for path in page_files(data):
            os.remove(path)
        with open(os.path.join(disk.directory, "other"), "wb") as other:
            other.write(bytes(shutil.disk_usage(data).free - MIB))
        cluster.start(LIMIT_S)
        wait_until(
            lambda: "free up disk space; new message bodies stay in memory" in node.log_text(),
            LIMIT_S,
            "the node warns",
        )
        self.assert_bodies(data_of(self.client.queue("jobs").peek(BATCH)), "jobs", 0, BATCH)

        disk.free()
        self.client.snapshot(node.address)
        self.assert_drains("jobs", 0, 2 * BATCH)


class TestSignals(PagedCase):
    def test_a_paging_node_stops_at_once_and_leaves_only_page_files(self):
        node = self.start_for_many_backlogs(1)
        data = self.cluster.data_of(node.address)
        names = sorted(os.listdir(data))
        statuses = {signal.SIGTERM: 0, signal.SIGINT: 0, signal.SIGKILL: -signal.SIGKILL}
        for number, status in statuses.items():
            self.page(number.name, node)
            self.enqueue(number.name, 2 * BATCH, 3 * BATCH)  # its pages are being written
            began = time.monotonic()
            node.signal(number)
            self.assertEqual(node.wait(LIMIT_S), status, node.last_line())
            timelimits.at_most(f"paging: stop at {number.name}", time.monotonic() - began, 1, "s")
            self.assertEqual(sorted(os.listdir(data)), sorted([*names, "pages-1"]))
            self.cluster.start(LIMIT_S)
        for number in statuses:
            self.assert_drains(number.name, 0, 3 * BATCH)


class FewDescriptors(NodeProcess):
    @property
    def command(self):
        return ["sh", "-c", f'ulimit -n {DESCRIPTORS}; exec "$@"', "sh", *super().command]


class TestDescriptors(PagedCase):
    def test_connections_leave_a_descriptor_for_page_files(self):
        cluster = self.new_cluster(1)
        cluster.nodes = [
            FewDescriptors(each.address, each.arguments, each.log_path) for each in cluster.nodes
        ]
        node = self.start(cluster, ballast=1)
        for _ in range(2 * DESCRIPTORS):
            self.enterContext(socket.create_connection(parse_address(node.address), LIMIT_S))
        node.wait_ready(LIMIT_S)  # so it has accepted all earlier connections
        self.enqueue("ballast", 1, 2 * BATCH)
        self.page("jobs", node)
        self.assertNotIn("cannot write", node.log_text())
        self.assert_drains("jobs", 0, 2 * BATCH)


class TestLargerThanMemory(PagedCase):
    def fill(self):
        for first in range(0, LARGE_COUNT, 10):
            self.client.queue("large").enqueue_batch([*map(large, range(first, first + 10))])

    def assert_holds_all(self, node):
        """Drain the backlog through this node, which must be the leader."""
        self.assertTrue(page_files(directory_of(node)))
        with Client([node.address], LIMIT_S, redirect=False) as client:
            for first in range(0, LARGE_COUNT, 10):
                taken = data_of(client.queue("large").dequeue_many(10))
                self.assertTrue(taken == [*map(large, range(first, first + 10))], first)
        self.assertLess(peak_bytes(node.pid), LARGE_COUNT * LARGE_BYTES * 0.8)

    def test_backup_restore_and_decode_under_ulimit(self):
        cluster = self.new_cluster(1)
        cluster.nodes = [
            Limited(each.address, each.arguments, each.log_path) for each in cluster.nodes
        ]
        node = self.start(cluster, ballast=1)
        self.fill()
        data, backup = cluster.data_of(node.address), os.path.join(cluster.directory, "backup")
        self.client.backup(backup)
        self.client.close()
        status = node.wait_ready(LIMIT_S)
        decoded = subprocess.run(
            [
                sys.executable,
                os.path.join(ROOT, "tools", "decode.py"),
                "log",
                data,
                "--at",
                str(status.applied_index),
            ],
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        self.assertIn(f"{status.digest:08x}", decoded)
        self.assertIn(str(LARGE_COUNT * LARGE_BYTES), decoded)
        cluster.stop(LIMIT_S)
        for source in (backup, data):
            with self.subTest(source):
                (restored,) = self.new_cluster(1, "--restore", source).start(LIMIT_S).nodes
                self.assert_holds_all(restored)

    def test_a_wiped_follower_installs_a_paged_snapshot(self):
        self.start(self.new_cluster(3, "--keep-log", "4K"), ballast=1)
        leader = self.cluster.leader(LIMIT_S)
        node = next(each for each in self.cluster.nodes if each is not leader)
        node.kill()
        shutil.rmtree(self.cluster.data_of(node.address))
        self.fill()
        for each in self.cluster.nodes:
            if each.running:
                self.client.snapshot(each.address)
        self.wait_voter(node.start())
        self.assertIn("installed the leader's snapshot", node.log_text())
        self.client.transfer(node.address)
        self.assert_holds_all(node)


if __name__ == "__main__":
    unittest.main()
