"""The operator's pages that continue with the cluster of install.md's "Three machines".

They need its systemd unit, so test_pages.py cannot type them on a new cluster of its own.
"""

import shutil
import unittest

from tests.project.documents.left_out import BLOCKS, is_among
from tests.project.documents.terminal import Terminal
from tests.support import blocks, forks

setUpModule = forks.instead_of_starts

FOLDER = "raftnet/docs/operating"
PAGES = ("web.md", "nodes.md", "backup.md", "upgrade.md", "../troubleshooting/recovery.md")


@unittest.skipIf(shutil.which("openssl") is None, "the program openssl is missing")
class OperatingTest(unittest.TestCase):
    def test_the_pages_after_three_machines(self):
        found = [
            block
            for block in blocks.read(f"{FOLDER}/install.md")
            if block.heading == "Three machines"
        ]
        for page in PAGES:
            found += blocks.read(f"{FOLDER}/{page}")
        has_curl = shutil.which("curl") is not None
        with Terminal() as terminal:
            for block in found:
                if not is_among(block, BLOCKS) and (has_curl or blocks.program(block) != "curl"):
                    terminal.read(block)
        if not has_curl:
            self.skipTest("all but the examples with curl, which this machine lacks")


if __name__ == "__main__":
    unittest.main()
