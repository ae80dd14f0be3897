"""DamageCase: replicas in one process, whose snapshots refer to the pages of a backlog."""

from raftnet.storage.pagetable import SUSPECT_NAME, file_number
from tests.node.snapshots.test_backlog import NEVER, BacklogCase
from tests.node.snapshots.test_snapshots import ADDRESSES


class DamageCase(BacklogCase):
    """Message number n has the id n + 1, and a page holds four messages."""

    def prepare(self, count=3, **limits):
        self.start(ADDRESSES[:count], log_bytes_min=NEVER, absent_ms=0, **limits)
        self.all = sorted(self.nodes.alive(), key=lambda node: node is not self.node)
        self.ids = [node.state.node_id for node in self.all]
        self.fill()
        self.save(*self.all)
        return self.all

    def save(self, *nodes):
        self.wait(1_500)  # the last full pages are written
        for node in nodes:
            self.read_snapshot(self.nodes, node)
        self.wait(1_500)  # the background verification ends

    def spoil(self, node, number):
        ((name, offset),) = [
            (name, node.disk.get(name).index(self.bodies[number]))
            for name in node.disk.list()
            if file_number(name) and self.bodies[number] in node.disk.get(name)
        ]
        node.disk.spoil(name, offset + 100)

    def restart(self, *nodes):
        """Restart the nodes as after a failed read."""
        for node in nodes:
            self.nodes.kill(node.begin.address)
            node.disk.put(SUSPECT_NAME, b"")
            self.nodes.revive(node.begin.address)

    def assert_repaired(self):
        """Every node has its old identity, and keeps all messages through a power loss."""
        self.nodes.run_until(
            lambda: (
                self.nodes.settled()
                and not any(node.disk.exists(SUSPECT_NAME) for node in self.all)
            )
        )
        self.lines = "\n".join(line for node in self.all for line in node.lines.lines)
        for node in self.all:
            node.disk = node.disk.crash(min)
        self.restart(*self.all)
        self.assertEqual(
            [node.state.store.damaged_pages for node in self.all], [{}] * len(self.all)
        )
        self.nodes.run_until(self.nodes.settled)
        self.assertEqual([node.state.node_id for node in self.all], self.ids)
        for node in self.all:
            self.assert_holds_backlog(node.state.machine)
