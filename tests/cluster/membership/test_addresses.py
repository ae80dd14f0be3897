"""Addresses: nodes that move with their files, and two processes that claim one address."""

import os
import shutil
import unittest

from tests.cluster.membership.nodes import (
    ADDRESS, ID, MembershipCase, data_of, forked_and_patient, new_cluster, ordinary_nodes)
from tests.thorough import only_thorough
from tools.processes import HOST, READY_S, NodeProcess, free_ports

setUpModule = forked_and_patient


class TestMoved(MembershipCase):
    """An old directory at a new address: the membership follows, the node id stays."""

    def move(self, node: NodeProcess, *arguments: str) -> NodeProcess:
        """Stop it, start it elsewhere with the same files."""
        node.interrupt()
        self.cluster.nodes.remove(node)
        moved = self.node(*arguments, data=data_of(node)).start()
        moved.wait_ready()
        return moved

    def test_a_follower(self):
        self.founded(3)
        leader = self.leader()
        follower, other = self.others(leader)
        node_id = follower.status().node_id
        moved = self.move(follower)
        self.line(moved, rf"WARNING: this node moved from {follower.address} to {moved.address}; "
                  rf"announcing this node's address to {ADDRESS}")
        self.line(leader, rf"{follower.address} \(node {node_id:016x}\) has moved to "
                  rf"{moved.address} \(entry \d+\)")
        self.members([leader], [leader, other, moved])
        self.assertEqual(moved.status().node_id, node_id)
        with self.client(moved) as client:
            client.queue().enqueue("x")

    def test_the_only_node(self):
        node = self.founded(1)[0]
        node_id = node.status().node_id
        moved = self.move(node)
        self.line(moved, rf"members at index \d+: {moved.address}; quorum 1")
        self.members([moved], [moved])
        self.assertEqual(moved.status().node_id, node_id)
        with self.client(moved) as client:
            client.queue().enqueue("x")


    @only_thorough
    def test_all_at_once(self):
        """Nobody knows where the others are, but by the command lines."""
        self.enterContext(ordinary_nodes())
        nodes = self.founded(3)
        with self.client() as client:
            client.queue().enqueue("x")
        self.cluster.stop()
        new = [f"{HOST}:{port}" for port in free_ports(3)]
        moved = [self.node("--cluster", ",".join(new), address=address, data=data_of(node))
                 for address, node in zip(new, list(nodes))]
        self.cluster.nodes[:] = moved
        for node in moved:
            node.start()
        self.members([self.cluster.leader()], moved)
        with self.client() as client:
            self.assertEqual(client.queue().dequeue().text, "x")


class TestCloned(MembershipCase):
    """A copy of a directory is started at another address, while the original runs."""

    def test_the_copy_ends_and_the_original_goes_on(self):
        for count in (1, 3):
            with self.subTest(nodes=count):
                nodes = self.founded(count)
                original = self.others(self.leader())[0] if count > 1 else nodes[0]
                with self.client() as client:
                    client.queue().enqueue("before")
                    copy = f"{data_of(original)}-copy"
                    shutil.copytree(data_of(original), copy)
                    client.queue().enqueue("after")
                    for arguments in ((), ("--join", self.leader().address)):
                        clone = self.node(*arguments, data=copy).start()
                        self.assertEqual(clone.wait(READY_S), 1)
                        self.assertIn(f"a copy of the data directory of the running node "
                                      f"{original.address}:", clone.last_line())
                        self.cluster.nodes.remove(clone)
                    self.members(nodes, nodes)
                    self.assertEqual([m.text for m in client.queue().peek(9)], ["before", "after"])
                self.cluster.stop()
                self.cluster.nodes.clear()


class TestTwoClaimOneAddress(MembershipCase):
    """A second process says that it is at the address of a living member, and listens elsewhere.

    One cluster for all of them: each test sees at its end that the three are as they were.
    """

    @classmethod
    def setUpClass(cls):
        cls.cluster = new_cluster(3)
        cls.addClassCleanup(cls.cluster.close)
        cls.nodes = cls.cluster.start().nodes[:]

    def setUp(self):
        self.caught_up()
        self.serving = self.leader()
        self.member = self.others(self.serving)[0]
        self.before = self.serving.status()
        self.copy = os.path.join(self.cluster.directory, self.id())

    def claim(self, *arguments: str, data: str = "") -> NodeProcess:
        """The second process, started."""
        bind = f"{HOST}:{free_ports(1)[0]}"
        second = self.node("--bind", bind, *arguments, address=self.member.address, data=data)
        self.addCleanup(second.kill)
        return second.start()

    def see_undisturbed(self) -> None:
        """All three go on; each has heard of it."""
        self.undisturbed(self.nodes, self.before)
        self.members(self.nodes, self.nodes)

    def test_with_an_empty_directory(self):
        for arguments in (["--join", self.serving.address],
                          ["--cluster", ",".join(self.cluster.addresses)]):
            with self.subTest(arguments):
                second = self.claim(*arguments)
                self.line(second, "WARNING: cannot join yet: ADDRESS_TAKEN: "
                          rf"{self.member.address} belongs to node {ID}, which is running: "
                          "use that node's data directory, or join with a different address")
                self.see_undisturbed()
                second.kill()

    def test_with_an_older_copy_of_its_directory(self):
        shutil.copytree(data_of(self.member), self.copy)
        with self.client(*self.nodes) as client:
            client.queue().enqueue_many([str(n) for n in range(5)])
        self.caught_up()
        second = self.claim(data=self.copy)
        self.ends(second, rf"refused by {ADDRESS}: the data directory of {self.member.address} is "
                  rf"an outdated copy \(the node acknowledged entry \d+ in term \d+, but this copy "
                  rf"ends at entry \d+ of term \d+\): .*")
        self.see_undisturbed()

    def test_with_an_equal_copy_of_its_directory(self):
        shutil.copytree(data_of(self.member), self.copy)
        second = self.claim(data=self.copy)
        for other in self.others(self.member, second):
            self.line(second, rf"refused by {other.address}: ADDRESS_TAKEN: another process "
                      rf"of node {ID} is already connected from {self.member.address}: stop one of "
                      rf"the "
                      "two, and never run a copy of a data directory")
        self.see_undisturbed()


if __name__ == "__main__":
    unittest.main()
