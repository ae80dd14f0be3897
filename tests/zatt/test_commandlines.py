"""Each way in which people start nodes of zatt gives a cluster of three."""

import contextlib
import json
import os
import shutil
import tempfile
import unittest
from unittest import mock

from raftnet.zatt import DistributedDict
from tests.support import forks
from tests.thorough import only_thorough
from tests.zatt.nodes import ZattNode
from tools.processes import HOST, ROOT, free_ports


@only_thorough
class CommandLines(unittest.TestCase):
    """`{i}` is the number of a node, `{port}` its port; each runs in the same folder."""

    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(contextlib.chdir(folder))
        self.ports = free_ports(3)
        self.nodes = [[HOST, port] for port in self.ports]
        self.enterContext(forks.none())
        self.enterContext(mock.patch.dict(os.environ, PYTHONPATH=ROOT))

    def save(self, name: str, content: object) -> None:
        with open(name, "w", encoding="utf-8") as file:
            json.dump(content, file)

    def start(self, line: str) -> list[ZattNode]:
        """Three nodes; what is written through one is read through another."""
        nodes = []
        for number, port in enumerate(self.ports):
            words = line.format(i=number, port=port).split()
            node = ZattNode(f"{HOST}:{port}", words, f"{port}.log")
            self.addCleanup(node.kill)
            nodes.append(node.start())
            node.wait_ready()
        first, *_, last = (DistributedDict(HOST, port) for port in self.ports)
        first["key1"] = 0
        self.assertEqual(last, {"cluster": sorted(self.nodes), "key1": 0})
        return nodes

    def by_id(self) -> None:
        self.save("zatt.conf", {"cluster": {str(i): node for i, node in enumerate(self.nodes)}})

    def test_the_readme(self):
        self.by_id()
        self.start("-c zatt.conf --id {i} -s zatt.{i}.persist --debug")

    def test_the_assignment(self):
        self.by_id()
        self.start("-c zatt.conf --port {port} -s zatt.{i}.persist --debug")

    def test_other_nodes_by_flags(self):
        others = " ".join(f"--remote-address {HOST} --remote-port {port}" for port in self.ports)
        self.start("-p {port} -s 0.persist " + others)  # the node itself may be among them

    def test_a_file_for_each(self):
        for number, node in enumerate(self.nodes):
            self.save(f"zatt{number}.conf", {"address": node, "cluster": self.nodes, "debug": True})
        self.start("-c zatt{i}.conf -s zatt.persist --debug")

    def test_one_list_for_all(self):
        self.save("zatt.conf", {"address": self.nodes[0], "storage": "x", "cluster": self.nodes})
        self.start("-c zatt.conf -s zatt.{i}.persist -a 127.0.0.1 -p {port}")

    def test_programs_go_on_when_all_was_erased(self):
        self.by_id()
        line = "-c zatt.conf --id {i} -s {i}.persist"
        nodes = self.start(line)
        old = DistributedDict(HOST, self.ports[1])
        self.assertEqual(old["key1"], 0)
        for node in nodes:
            node.kill()
        for number in range(3):
            shutil.rmtree(f"{number}.persist")
        self.start(line)
        old["key2"] = 2
        self.assertEqual(old.copy().keys(), {"cluster", "key1", "key2"})


if __name__ == "__main__":
    unittest.main()
