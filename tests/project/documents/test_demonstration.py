"""The local clusters of demonstration.md. tests/tools/test_demo.py plays its six nodes."""

import unittest
from unittest import mock

from tests.project.documents.terminal import Terminal
from tests.support import blocks, forks
from tests.thorough import only_thorough
from tools.processes import HOST, free_ports, port_is_taken

setUpModule = forks.instead_of_starts

PAGE = "raftnet/docs/exploring/demonstration.md"


def first_of_nine_free_ports() -> int:
    """Three shards need nine consecutive ports, and Terminal looks for only three."""
    while True:
        (port,) = free_ports(1)
        if not any(port_is_taken(f"{HOST}:{port + offset}") for offset in range(9)):
            return port


class LocalClusters(unittest.TestCase):
    def type_section(self, heading: str) -> None:
        """Type the section's blocks in a new terminal, which checks their output."""
        found = [block for block in blocks.read(PAGE) if block.heading == heading]
        self.assertTrue(found, heading)
        with Terminal() as terminal:
            for block in found:
                terminal.read(block)

    def test_the_dashboard(self):
        self.type_section("Watch the nodes in the dashboard")

    @only_thorough
    def test_shards(self):
        with mock.patch(
            "tests.project.documents.terminal.free_row_of_ports", first_of_nine_free_ports
        ):
            self.type_section("Spread keys over several clusters")


if __name__ == "__main__":
    unittest.main()
