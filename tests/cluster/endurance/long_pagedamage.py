"""Real nodes with a secret, whose snapshots refer to page files that are damaged or missing.

python3 -m unittest tests.cluster.endurance.long_pagedamage
"""

import contextlib
import json
import os
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnet import shards
from raftnet.client import Client, JobError
from raftnet.errors import RaftnetError
from tests.cluster.endurance.pagednodes import (
    BATCH,
    LAST_PAGED,
    LIMIT_S,
    PagedCase,
    bodies,
    data_of,
    directory_of,
    flip,
    refers_to,
    truncate,
    wait_paged,
    wait_saved,
)
from tests.support.secretfiles import secret_file
from tests.support.timelimits import at_most
from tools.processes import check_digests, wait_until

COUNT = 2 * BATCH


def zero(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset - offset % 4096)
        file.write(bytes(4096))


def delete(path, _):
    os.remove(path)


class DamageCase(PagedCase):
    def begin(self, count=3):
        """The logs are compacted, so only pages hold the queue "jobs". The leader is first."""
        self.start(self.secured(count))
        leader = self.cluster.leader(LIMIT_S)
        self.nodes = sorted(self.cluster.nodes, key=lambda node: node is not leader)
        self.ids = {node: node.wait_ready(LIMIT_S).node_id for node in self.nodes}
        self.page("jobs", leader)
        self.cluster.wait_settled(LIMIT_S)
        for node in self.nodes:
            wait_saved(self.client, node, "jobs", LAST_PAGED)
        return self.nodes

    def secured(self, count, *arguments):
        return self.new_cluster(count, "--keep-log", "4K", *arguments, secret=secret_file())

    def damage(self, node, number, how=zero, name="jobs"):
        place = wait_paged(node, *bodies(name, number, number + 1))
        self.assertTrue(refers_to(node, *place))
        how(*place)

    @contextlib.contextmanager
    def supervised(self):
        """Restart nodes that exit, and measure the block."""

        def restart():
            while not stop.wait(0.1):
                for node in self.nodes:
                    if not node.running:
                        self.assertNotIn("Traceback", node.log_text())
                        node.start()

        stop, began = threading.Event(), time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            restarting = pool.submit(restart)
            try:
                yield
            finally:
                stop.set()
                restarting.result()
            at_most(f"recovery in {self._testMethodName}", time.monotonic() - began, 30, "s")
            self.cluster.kill()  # before the thread that started them ends

    def assert_recovers(self):
        """Consume in small steps, so that the nodes meet their damage at different entries."""
        taken = [
            message
            for _ in range(COUNT // 500)
            for message in self.client.queue("jobs").dequeue_many(500)
        ]
        self.assert_bodies(data_of(taken), "jobs", 0, COUNT)
        self.assert_drains("ballast", 0, COUNT)
        wait_until(self.is_repaired, LIMIT_S, "all nodes are repaired")
        check_digests(self.cluster.wait_settled(LIMIT_S).values())
        self.assertEqual({node: node.wait_ready(LIMIT_S).node_id for node in self.ids}, self.ids)

    def is_repaired(self):
        with contextlib.suppress(RaftnetError):
            statuses = [self.client.status(node.address) for node in self.nodes]
            return len({status.applied_index for status in statuses}) == 1 and not any(
                Path(directory_of(node), "pages-suspect").exists() for node in self.nodes
            )


class TestCluster(DamageCase):
    def check(self, *damages, is_stopped=False):
        self.begin()
        if is_stopped:
            self.cluster.kill()
        for node, number, how in zip(self.nodes, (4_500, 2_500, 500), damages, strict=False):
            self.damage(node, number, how)
        with self.supervised():
            self.assert_recovers()

    def test_one_node(self):
        self.check(zero)

    def test_two_nodes(self):
        self.check(zero, flip)

    def test_three_nodes(self):
        self.check(zero, zero, zero)

    def test_three_stopped_nodes(self):
        self.check(zero, zero, zero, is_stopped=True)

    def test_truncated_and_deleted_while_running(self):
        self.check(truncate, delete, zero)

    def test_truncated_and_deleted_while_stopped(self):
        self.check(truncate, delete, zero, is_stopped=True)

    def test_the_background_needs_no_restart(self):
        node = self.begin()[1]
        node.kill()
        self.damage(node, 500)
        node.start()
        wait_until(lambda: "repaired 1 damaged page" in node.log_text(), LIMIT_S, "it is repaired")
        self.assert_holds(node, "jobs", 0, COUNT)
        self.assert_recovers()

    def test_the_leader_during_a_refill(self):
        leader, emptied, _ = self.begin()
        emptied.kill()
        os.rename(directory_of(emptied), directory_of(emptied) + "-old")
        del self.ids[emptied]
        self.damage(leader, 5_500)
        emptied.start()
        with self.supervised():
            self.wait_voter(emptied)
            self.assert_recovers()

    def test_the_leader_during_a_move(self):
        target = self.secured(1).start(LIMIT_S)
        leader = self.begin()[0]
        shards.add(self.client, target.addresses)
        self.damage(leader, 5_500)
        with self.supervised():
            self.assertEqual(shards.move(self.client, [b"jobs"], 2), [])
            self.assert_recovers()

    def test_a_backup_succeeds_at_once(self):
        leader, follower, _ = self.begin()
        for node, local in ((leader, None), (follower, follower.address)):
            self.damage(node, 5_500)
            self.client.backup(path := directory_of(node) + ".backup", local)
        restored = self.secured(1, "--restore", path).start(LIMIT_S)
        self.client = self.enterContext(Client(restored.endpoint, LIMIT_S))
        self.assert_drains("jobs", 0, COUNT)


class TestSingleNode(DamageCase):
    def accept_loss(self, node):
        """Follow the node's advice, and return the lost messages."""
        self.assertIn(
            f"--restore {directory_of(node)} --accept-loss", self.last_words(node.start())
        )
        restored = self.secured(1, "--restore", directory_of(node), "--accept-loss").start(LIMIT_S)
        self.client = self.enterContext(Client(restored.endpoint, LIMIT_S))
        lines = Path(directory_of(restored.nodes[0]), "lost-messages.jsonl").read_text()
        return [(each["queue"], each["id"]) for each in map(json.loads, lines.splitlines())]

    def stop_damaged(self, node, number, name="jobs"):
        node.kill()
        self.damage(node, number, flip, name)
        Path(directory_of(node), "pages-suspect").touch()

    def test_it_runs_again_with_a_good_copy_of_the_file(self):
        (node,) = self.begin(1)
        node.kill()
        whole = (path := Path(directory_of(node), "pages-1")).read_bytes()
        self.damage(node, 0)
        self.assertIn("check the disk, then restart the node", self.last_words(node.start()))
        names = sorted(os.listdir(directory_of(node)))
        self.assertRegex(
            self.last_words(node.start()),
            rf"{path}: damaged at byte \d+: .*; no other node has this data",
        )
        self.assertEqual(sorted(os.listdir(directory_of(node))), names)
        path.write_bytes(whole)
        node.start()
        self.assert_drains("jobs", 0, COUNT)

    def test_lost_jobs_fail_in_every_state_and_their_group_continues(self):
        (node,) = self.begin(1)
        queue = self.client.queue("work")
        ids = [
            queue.submit(body, group=f"g{min(number, 3)}", delay_s=3600 * (number == 2)).id
            for number, body in enumerate(bodies("work", 0, 70))
        ]
        wait_saved(self.client, node, "work", 40)
        queue.lease("1h", 2)[0].reject("bad")
        self.stop_damaged(node, 1, "work")
        lost = self.accept_loss(node)
        self.assertEqual(
            lost, [*[("work", each) for each in ids[1 : len(lost)]], ("work.dead", ids[0])]
        )
        queue = self.client.queue("work")
        for _, each in lost[:-1]:
            self.assertRaisesRegex(JobError, "lost to disk damage", queue.job(each).result, 1)
        self.assert_bodies([queue.dequeue().data for _ in ids[len(lost) :]], "work", len(lost), 70)
        self.assert_drains("jobs", 0, COUNT)

    def test_messages_that_moved_to_another_shard_are_no_loss(self):
        target = self.secured(1).start(LIMIT_S)
        (node,) = self.begin(1)
        shards.add(self.client, target.addresses)
        for name in (b"jobs", b"other"):
            self.assertEqual(shards.move(self.client, [name], 2), [])
        self.stop_damaged(node, 500)
        node.start().wait_ready(LIMIT_S)
        self.assertIn("nothing was lost", node.log_text())
        self.assert_recovers()

    def test_a_move_that_meets_the_damage_delivers_the_rest(self):
        target = self.secured(1).start(LIMIT_S)
        (node,) = self.begin(1)
        shards.add(self.client, target.addresses)
        self.damage(node, 5_500, flip)
        with Client(self.cluster.endpoint, 2) as hasty:
            self.assertRaises(RaftnetError, shards.move, hasty, [b"jobs"], 2)
        self.last_words(node)
        lost = {number - COUNT - 1 for _, number in self.accept_loss(node)}
        self.assertIn(5_500, lost)
        shards.sync(self.client, [], False)
        self.assertEqual(
            data_of(self.client.queue("jobs").dequeue_many(COUNT)),
            [body for n, body in enumerate(bodies("jobs", 0, COUNT)) if n not in lost],
        )


if __name__ == "__main__":
    unittest.main()
