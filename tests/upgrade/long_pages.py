"""A rolling upgrade of a cluster with a backlog, from the last release without page files.

python3 -m unittest tests.upgrade.long_pages
"""

import os
import shutil
import tempfile
import unittest
from pathlib import Path

from raftnet.machine.snapshot.state import PAGES_SINCE
from tests.lasting.measures import page_files
from tests.lasting.pagednodes import (
    BATCH,
    LIMIT_S,
    PagedCase,
    bodies,
    directory_of,
    page_table,
)
from tests.support import forks, launch
from tests.upgrade import programs
from tools.processes import wait_until

RELEASE = programs.VERSION_4
COUNT = 2 * BATCH


def contents(node, *names):
    return [Path(directory_of(node), name).read_bytes() for name in names]


class RollingUpgradeTest(PagedCase):
    def setUp(self):
        self.old = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(RELEASE, self.old)
        self.enterContext(forks.none())

    def restart(self, node, is_old=False):
        node.kill()
        if is_old:
            with programs.nodes_of(self.old):
                return node.start()
        return node.start()

    def test_a_backlog(self):
        with programs.nodes_of(self.old):
            self.start(self.new_cluster(3, "--keep-log", "4K"))
        self.enqueue("jobs", 0, COUNT)
        for node in self.cluster.nodes:
            self.client.snapshot(node.address)
        first, second, third = self.cluster.nodes
        self.upgrade_keeps_the_old_layout(first)
        self.upgrade_keeps_the_old_layout(second)
        self.an_old_follower_installs(first, third)
        self.a_rollback_leaves_no_page_file(second)
        self.the_switch_needs_no_restart(first, second, third)
        self.an_old_client_makes_a_backup()
        self.the_old_program_refuses(third)
        self.assert_drains("jobs", 0, COUNT)

    def upgrade_keeps_the_old_layout(self, node):
        self.restart(node).wait_ready(LIMIT_S)
        self.client.kv_put("key", node.address)
        self.cluster.wait_settled(LIMIT_S)
        wait_until(lambda: page_files(directory_of(node)), LIMIT_S, "it pages the backlog")
        held = self.client.snapshot(node.address)
        (snapshot,) = contents(node, "snapshot")
        self.assertEqual((page_table(node), len(snapshot)), ([], held.size))
        self.assertTrue(all(body in snapshot for body in bodies("jobs", COUNT // 2, COUNT)[::500]))

    def an_old_follower_installs(self, leader, node):
        self.client.transfer(leader.address)
        node.kill()
        shutil.rmtree(directory_of(node))
        self.wait_voter(self.restart(node, is_old=True))
        self.assertIs(self.cluster.leader(LIMIT_S), leader)
        self.assertIn("installed the leader's snapshot", node.log_text())
        self.assert_holds(node, "jobs", 0, COUNT)

    def a_rollback_leaves_no_page_file(self, node):
        self.assertTrue(page_files(directory_of(node)))
        self.restart(node, is_old=True).wait_ready(LIMIT_S)
        self.assertEqual(
            sorted(os.listdir(directory_of(node))), ["identity", "lock", "log", "meta", "snapshot"]
        )
        self.cluster.wait_settled(LIMIT_S)
        self.assert_holds(node, "jobs", 0, COUNT)

    def the_switch_needs_no_restart(self, first, *others):
        for node in others:
            self.assertLess(first.wait_ready(LIMIT_S).state_version, PAGES_SINCE)
            self.restart(node).wait_ready(LIMIT_S)
        for node in self.cluster.nodes:
            wait_until(
                lambda node=node: (
                    node.wait_ready(LIMIT_S).state_version >= PAGES_SINCE
                    and Path(directory_of(node), "pages-1").exists()
                ),
                LIMIT_S,
                "the switch",
            )
            self.page(node.address, node)  # so the backlog before it is written too
            self.client.snapshot(node.address)
            self.assertTrue(page_table(node))
            self.assertNotIn(
                *bodies("jobs", COUNT // 2, COUNT // 2 + 1), *contents(node, "snapshot")
            )

    def an_old_client_makes_a_backup(self):
        path = os.path.join(self.cluster.directory, "backup")
        done = launch.mqclient(self.cluster.addresses, "backup", path, root=self.old)
        self.assertEqual(done.returncode, 0, done.stderr)
        (restored,) = self.new_cluster(1, "--restore", path).nodes
        self.assertIn("upgrade raftnet", self.last_words(self.restart(restored, is_old=True)))
        self.restart(restored).wait_ready(LIMIT_S)
        self.assert_holds(restored, "jobs", 0, COUNT)

    def the_old_program_refuses(self, node):
        node.kill()
        names, kept = sorted(os.listdir(directory_of(node))), contents(node, "snapshot", "pages-1")
        self.assertIn("upgrade raftnet", self.last_words(self.restart(node, is_old=True)))
        self.assertEqual(sorted(os.listdir(directory_of(node))), names)
        self.assertTrue(contents(node, "snapshot", "pages-1") == kept)
        self.restart(node).wait_ready(LIMIT_S)
        self.cluster.wait_settled(LIMIT_S)
        self.assert_holds(node, "jobs", 0, COUNT)


if __name__ == "__main__":
    unittest.main()
