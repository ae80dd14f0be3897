"""The states of a node as demonstration.md shows them: a cluster goes through all of them here."""

import os
import re

from raftnet.wire import joining
from raftnet.wire.frames import Kind
from raftnet.wire.requests import ROLES
from tests.support.blocks import comes
from tests.support.replicas import Node, Nodes, ReplicaCase
from tools.processes import ROOT

A, B, C, D = (f"127.0.0.1:500{number}" for number in (1, 2, 3, 4))


class Watched(Nodes):
    """Notes each change of a node's state, and what is logged in it."""

    def __init__(self):
        super().__init__()
        self.changes: set[tuple[str, str]] = set()
        self.said: dict[str, set[str]] = {role: set() for role in ROLES}
        self._roles: dict[Node, str] = {}
        self._seen: dict[Node, int] = {}  # how many of its lines

    def turn(self, node: Node) -> None:
        before = self._roles.get(node, node.state.role_name)
        super().turn(node)
        after = self._roles[node] = node.state.role_name
        if before != after:
            self.changes.add((before, after))
        self.said[after] |= set(node.lines.lines[self._seen.get(node, 0) :])
        self._seen[node] = len(node.lines.lines)


class States(ReplicaCase):
    def section(self) -> str:
        """Of the page."""
        with open(
            os.path.join(ROOT, "raftnet/docs/exploring/demonstration.md"), encoding="utf-8"
        ) as file:
            return file.read().split("## Node states\n")[1].split("\n## ")[0]

    def lived(self) -> Watched:
        """Founded, joined, its leader cut off and back, a follower removed."""
        nodes = Watched()
        nodes.founders(A, B, C)
        nodes.run_until(nodes.settled)
        nodes.add(D, join=nodes.serving().begin.address)
        nodes.run_until(lambda: nodes.nodes[D].state.role_name == "follower")
        nodes.run_until(nodes.settled)
        leader = nodes.serving()
        address = leader.begin.address
        others = [other for other in (A, B, C, D) if other != address]
        nodes.cut = {pair for other in others for pair in ((address, other), (other, address))}
        nodes.run_until(lambda: not leader.state.leads)
        nodes.run_until(lambda: nodes.serving() not in (None, leader))
        nodes.cut = set()
        nodes.run_until(nodes.settled)
        leader = nodes.serving()
        gone = next(node for node in nodes.alive() if node is not leader)
        nodes.answer_to(
            leader, Kind.CHANGE, joining.encode_change(joining.CHANGE_REMOVE, [gone.begin.address])
        )
        nodes.run_until(lambda: gone.state.role_name == "removed")
        return nodes

    def test_the_page_shows_what_happens(self):
        text, nodes = self.section(), self.lived()
        self.assertEqual(set(re.findall(r"(\w+) --> (\w+):", text)), nodes.changes)
        rows = re.findall(r"^\| `(\w+)` \| `(.+?)` \|", text, re.MULTILINE)
        self.assertEqual({state for state, _ in rows}, set(ROLES))
        for state, line in rows:
            self.assertTrue(
                any(comes(said, line) for said in nodes.said[state]),
                f"{state}: {line}: {sorted(nodes.said[state])}",
            )
