"""A member comes back to its address: with its files, with none, with old ones, with another's."""

import os
import re
import shutil
import unittest

from tests.cluster.membership.nodes import (
    ADDRESS, ID, MembershipCase, data_of, empty, find_line, forked_and_patient, new_cluster,
    ordinary_nodes)
from tests.thorough import only_thorough
from tools.processes import READY_S, NodeProcess, wait_until

setUpModule = forked_and_patient


class TestFiles(MembershipCase):
    """With the files that it had, or with none."""

    def test_with_its_files_it_is_who_it_was(self):
        nodes = self.founded(2)
        before = self.leader().status()
        node = self.others(self.leader())[0]
        node.kill()
        node.start()
        self.line(node, rf"node {ID}, start number 2, listening on {node.address}")
        self.line(node, rf"following {ADDRESS}|elected leader")
        after = self.members(nodes, nodes)
        self.assertEqual({m.node_id for m in after.members}, {m.node_id for m in before.members})
        self.assertEqual(after.membership_index, before.membership_index)

    @only_thorough
    def test_with_an_emptied_directory_it_comes_as_another(self):
        # The old identity is replaced only after an election timeout of silence.
        self.enterContext(ordinary_nodes())
        nodes = self.founded(3)
        leader = self.leader()
        self.member = nodes[nodes[0] is leader]
        with self.client() as client:
            client.queue().enqueue("before")
            with self.subTest("--join"):
                new = self.come_emptied(leader, "--join", leader.address)
                self.line(new, f"requesting to join the cluster through {leader.address}")
            with self.subTest("--cluster, as at the founding"):
                new = self.come_emptied(leader, "--cluster", ",".join(self.cluster.addresses))
                self.line(new, rf"WARNING: {ADDRESS} already belongs to a cluster: trying to "
                          rf"rejoin that cluster instead of creating one")
            with self.subTest("alone, as a founder of its own"):
                new = self.come_emptied(leader)
                self.line(new, rf"WARNING: {ADDRESS} of cluster [0-9a-f]{{8}} is connecting to "
                          rf"this address: this node may have been a member of that cluster")
            self.assertEqual(client.queue().dequeue().text, "before")
        self.cluster.wait_settled()

    def come_emptied(self, leader: NodeProcess, *arguments: str) -> NodeProcess:
        """Kill the member, empty its directory, start it so; it is taken in."""
        old = self.member
        old_id = old.status().node_id
        old.kill()
        empty(old)
        new = self.member = self.again(old, *arguments).start()
        new.wait_ready()
        running = [leader, *self.others(leader)]
        now = self.members(running, running)
        new_id = new.status().node_id
        self.assertNotIn(old_id, [m.node_id for m in now.members])
        asks = (rf"adding {new.address} \(node {new_id:016x}\) as a learner, to replace node "
                rf"{old_id:016x} once it has caught up \(entry \d+\)")
        wait_until(lambda: any(find_line(node, asks) for node in self.others(new)), READY_S, asks)
        self.line(new, rf"joined cluster [0-9a-f]{{8}} as node {new_id:016x}")
        return new


class TestWrongFiles(MembershipCase):
    """With those that must not run there; the others go on, and the right ones help. Three nodes
    for all tests; each leaves them as they were."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = new_cluster(3)
        cls.addClassCleanup(cls.cluster.close)
        cls.cluster.start()

    def setUp(self):
        self.caught_up()
        self.nodes = self.cluster.nodes[:3]
        self.serving = self.leader()
        self.member = self.others(self.serving)[0]
        self.rest = [node for node in self.nodes if node is not self.member]
        self.data = data_of(self.member)
        self.aside, self.old = (os.path.join(self.cluster.directory, f"{self.id()} {name}")
                                for name in ("aside", "old"))

    def bring_in(self, directory: str) -> None:
        """The member dies, and another directory stands in the place of its own; at the end of the
        test its own again, and it comes back."""
        self.member.kill()
        os.rename(self.data, self.aside)
        os.rename(directory, self.data)
        self.addCleanup(self.bring_back)

    def bring_back(self) -> None:
        self.member.kill()
        shutil.rmtree(self.data)
        os.rename(self.aside, self.data)
        self.member.start()
        self.members(self.nodes, self.nodes)

    def test_an_old_copy_shows_by_its_number_of_starts(self):
        boot = self.member.status().boot
        self.member.kill()
        shutil.copytree(self.data, self.old)
        connected = f"{self.member.address} connected"
        before = self.serving.log_text().count(connected)
        self.member.start().wait_ready()
        wait_until(lambda: self.serving.log_text().count(connected) > before, READY_S, connected)
        before = self.serving.status()
        self.bring_in(self.old)
        self.see_refused(f"its start number is {boot + 1}, but number {boot + 1} was already seen",
                         before)

    def test_an_old_copy_shows_by_what_it_does_not_hold(self):
        self.member.kill()
        self.member.start().wait_ready()
        shutil.copytree(self.data, self.old)
        with self.client() as client:
            client.queue().enqueue_many([str(n) for n in range(5)])
        self.caught_up()
        before = self.serving.status()
        self.bring_in(self.old)
        self.see_refused(r"the node acknowledged entry \d+ in term \d+, but this copy ends "
                         r"at entry \d+ of term \d+", before)

    def see_refused(self, why: str, before) -> None:
        """It ends, the leader says why, nobody is disturbed."""
        why = (rf"the data directory of {self.member.address} is an outdated copy \({why}\): do "
               rf"not run this copy; to rejoin, start the node with a new data directory and "
               rf"--join")
        self.member.start()
        self.ends(self.member, rf"refused by {ADDRESS}: {why}")
        self.line(self.serving, rf"WARNING: refused {self.member.address}: {why}")
        self.undisturbed(self.rest, before)

    def test_another_clusters(self):
        stranger = self.node().start()
        self.addCleanup(stranger.kill)
        stranger.wait_ready()
        with self.client(stranger) as client:
            client.queue().enqueue("its own")
        theirs, ours = (node.status().cluster_id.hex()[:8] for node in (stranger, self.serving))
        stranger.kill()
        self.cluster.nodes.remove(stranger)
        before = self.serving.status()
        self.bring_in(data_of(stranger))
        self.member.start()
        self.line(self.member, rf"WARNING: {ADDRESS} of cluster {ours} is connecting to this "
                  rf"address: this node may have been a member of that cluster")
        self.line(self.member, rf"WARNING: refused {ADDRESS}: it belongs to cluster {ours}, but "
                  rf"this node belongs to cluster {theirs}")
        self.line(self.serving, rf"refused by {self.member.address}: WRONG_CLUSTER: "
                  rf"{re.escape(self.member.address)} belongs to cluster {theirs}, not {ours}")
        self.undisturbed(self.rest, before)
        with self.client(self.member) as client:
            self.assertEqual(client.queue().dequeue().text, "its own")


if __name__ == "__main__":
    unittest.main()
