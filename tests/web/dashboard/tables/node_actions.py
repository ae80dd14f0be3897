"""The actions of the Cluster view."""

import shutil

from raftnet.localcluster.processes import HOST, free_ports, wait_until
from tests.web.dashboard.tables.rows import Action


def followers(client):
    """Return the addresses of the members that are not the leader."""
    leader = client.leader_status()
    return [each.address for each in leader.members if each.node_id != leader.node_id]


class _OnNode(Action):
    role = "admin"
    label = ""

    @property
    def button(self):
        return f"[aria-label='{self.label}: {self.address}']"

    def prepare(self):
        self.address = followers(self.client)[0]
        return "cluster"

    def members(self):
        return {each.address: each for each in self.client.leader_status().members}

    def start_empty_node(self):
        (port,) = free_ports(1)
        self.address = f"{HOST}:{port}"
        self.node = self.test.cluster.add(self.address, [self.address]).start()
        self.test.addCleanup(self.remove_node)
        self.node.wait_ready()

    def remove_node(self):
        if self.address in self.members():
            self.client.remove(self.address)
        self.node.kill()


class MakeLeader(_OnNode):
    name = label = "Make leader"

    def check(self):
        self.notice(f"{self.address} is now the leader.")
        leader = self.client.leader_status()
        self.test.assertEqual(leader.address, self.address)
        self.shows(".events", f"{self.address} became leader in term {leader.term}")

    def interfere(self):
        self.client.transfer(self.address)
        self.term = self.client.leader_status().term

    def check_interfered(self):
        self.notice(f"{self.address} is already the leader (term {self.term}).")


class TakeSnapshot(_OnNode):
    name = label = "Take snapshot"

    def fill(self):
        self.client.kv_put(self.subject, "x")
        self.index = self.client.leader_status().commit_index
        node = self.test.cluster.node(self.address)
        wait_until(lambda: node.wait_ready().applied_index >= self.index, 60, "the entry")

    def check(self):
        text = self.notice(f"{self.address} has a snapshot up to entry ")
        index = self.test.cluster.node(self.address).wait_ready().snapshot_index
        self.test.assertGreaterEqual(index, self.index)
        self.test.assertIn(f"entry {index}.", text)

    def interfere(self):
        self.fill()

    check_interfered = check


class AddNode(_OnNode):
    name = "Add node"
    button = "text=Add"

    def reveal(self):
        self.page.click("text=Add a node")

    def fill(self):
        self.start_empty_node()
        self.page.type("input[name=address]", f" {self.address} ")

    def check(self):
        self.notice("is joining")
        self.shows(".events", f"{self.address} joined")
        wait_until(lambda: self.members()[self.address].voter, 60, "a new voter")

    def interfere(self):
        self.client.add(self.address)

    def check_interfered(self):
        self.test.assertNotIn("joining", self.notice("is already a voter."))
        self.test.assertEqual(len(self.members()), 4)


class RemoveNode(_OnNode):
    name = "Remove node"
    label = "Remove"
    has_dialog = True

    def fill(self):
        self.start_empty_node()
        self.client.add(self.address)

    def check(self):
        self.test.assertIn(self.address, self.notice("was removed"))
        self.test.assertEqual(len(self.members()), 3)
        self.test.assertNotIn(self.address, self.members())

    def interfere(self):
        """Replace the node by a new one at the same address."""
        self.remove_node()
        shutil.rmtree(self.test.cluster.data_of(self.address))
        self.node.start().wait_ready()
        self.client.add(self.address)

    def check_interfered(self):
        self.notice("Failed: ")
        self.test.assertIn(self.address, self.members())
