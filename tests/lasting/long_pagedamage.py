"""Real nodes whose snapshot refers to a page file that is damaged or missing.

    python3 -m unittest tests.lasting.long_pagedamage
"""

import os
import unittest
from pathlib import Path

from tests.lasting.pagednodes import (
    BATCH,
    LIMIT_S,
    PagedCase,
    data_of,
    directory_of,
    flip,
    truncate,
)
from tests.support.steadyleader import STEADY_LEADER


class HealingCase(PagedCase):
    def setUp(self):
        self.start(self.new_cluster(3, "--keep-log", "4K", *STEADY_LEADER))
        self.leader = self.cluster.leader(LIMIT_S)
        self.follower = next(each for each in self.cluster.nodes if each is not self.leader)

    def save(self, name, node):
        """The other nodes compact their logs too, so they heal this one with their pages."""
        place = super().save(name, node)
        self.snapshot_others(node)
        return place

    def snapshot_others(self, node):
        for other in self.cluster.nodes:
            if other is not node:
                self.client.snapshot(other.address)

    def assert_heals(self, node, reason, first=0):
        """The node was started again; the queue "jobs" has its bodies from number `first` on."""
        self.wait_voter(node)
        self.assertRegex(node.log_text(), rf"pages-1: {reason}[^\n]*\n.* renamed the damaged files")
        self.assertIn("installed the leader's snapshot", node.log_text())
        self.assertFalse(Path(directory_of(node), "pages-suspect").exists())
        self.assert_holds(node, "jobs", first, 2 * BATCH)
        self.assert_drains("jobs", first, 2 * BATCH)
        self.assertEqual(len(self.cluster.wait_settled(LIMIT_S)), 3)


class TestFlippedBit(HealingCase):
    def found_by_a_read(self, node):
        path, offset = self.save("jobs", node)
        flip(path, offset)
        damaged = Path(path).read_bytes()
        taken = self.stopped_by(node, lambda: self.client.queue("jobs").dequeue_many(10))
        self.assert_bodies(data_of(taken), "jobs", 0, 10)
        self.assert_heals(node, "damaged at byte", 10)
        self.assertEqual(Path(directory_of(node), "damaged-1.pages-1").read_bytes(), damaged)

    def found_in_the_background(self, node):
        """Taking a snapshot reads no page, and verification begins with the first snapshot."""
        place = self.page("jobs", node)
        self.snapshot_others(node)
        flip(*place)
        self.stopped_by(node, lambda: self.client.snapshot(node.address))
        self.assert_heals(node, "damaged at byte")

    def test_a_read_on_the_leader(self):
        self.found_by_a_read(self.leader)

    def test_a_read_on_a_follower(self):
        self.found_by_a_read(self.follower)

    def test_the_background_of_the_leader(self):
        self.found_in_the_background(self.leader)

    def test_the_background_of_a_follower(self):
        self.found_in_the_background(self.follower)

    def test_while_the_node_is_stopped(self):
        node = self.follower
        place = self.save("jobs", node)
        node.kill()
        flip(*place)
        self.assertIn("the page's checksum does not match", self.last_words(node.start()))
        self.assert_heals(node.start(), "damaged at byte")


class TestLostFile(HealingCase):
    def test_deleted_while_running(self):
        path, _ = self.save("jobs", self.leader)
        os.remove(path)
        self.assertIn(f"{path}: deleted while this node was running", self.last_words(self.leader))
        self.assert_heals(self.leader.start(), "the file is missing")

    def test_truncated_while_running(self):
        truncate(*self.save("jobs", self.leader))
        taken = self.stopped_by(self.leader, lambda: self.client.queue("jobs").dequeue_many(10))
        self.assert_bodies(data_of(taken), "jobs", 0, 10)
        self.assert_heals(self.leader, r"damaged at byte \d+: the file was truncated", 10)

    def test_deleted_while_stopped(self):
        path, _ = self.save("jobs", self.follower)
        self.follower.kill()
        os.remove(path)
        self.assert_heals(self.follower.start(), "the file is missing")

    def test_truncated_while_stopped(self):
        place = self.save("jobs", self.follower)
        self.follower.kill()
        truncate(*place)
        self.assert_heals(self.follower.start(), r"damaged at byte \d+: the file was truncated")


class TestSingleNode(PagedCase):
    def test_it_says_what_to_do_and_runs_again_after_a_repair(self):
        node = self.start(self.new_cluster(1))
        path, offset = self.save("jobs", node)
        whole = Path(path).read_bytes()
        node.kill()
        flip(path, offset)
        self.assertIn("check the disk, then restart the node", self.last_words(node.start()))
        names = sorted(os.listdir(directory_of(node)))
        self.assertRegex(self.last_words(node.start()),
                         rf"{path}: damaged at byte \d+: .*; no other node has this data: restore "
                         "a backup into a new data directory with --restore, or repair the file")
        self.assertEqual(sorted(os.listdir(directory_of(node))), names)
        Path(path).write_bytes(whole)
        node.start()
        self.assert_drains("jobs", 0, 2 * BATCH)


if __name__ == "__main__":
    unittest.main()
