"""README's section on nodes and crashes, typed into bash. Only the ports are changed."""

import os
import re
import tempfile
import unittest
from pathlib import Path

from tests.documents import blocks
from tests.documents.shell import LIMIT_S, Shell
from tests.support import bytecode
from tools.processes import HOST, ROOT, free_ports, port_is_taken, wait_until


class ReadmeTest(unittest.TestCase):
    def test_the_commands_work(self):
        (block,) = (each for each in blocks.read("README.md") if each.heading.startswith("Nodes"))
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        for name in ("mqclient.py", "node.py", "raftnet", "tests", "tools"):
            (folder / name).symlink_to(Path(ROOT, name))
        bytecode.share(str(folder), ROOT)
        ports = free_ports(3)
        text = re.sub(r"\b600([123])\b", lambda found: str(ports[int(found[1]) - 1]), block.text)
        with Shell(folder, dict(os.environ)) as shell:
            for step in blocks.steps(block._replace(text=text)):
                status, output = shell.run(step.command)
                self.assertEqual(status, 0, shell.text)
                self.assertTrue(not step.shown or blocks.comes(output, step.shown), shell.text)
            self.assertRegex(shell.text, r"\[3\]\S* +Killed")
            wait_until(lambda: not any(port_is_taken(f"{HOST}:{port}") for port in ports), LIMIT_S,
                       "the nodes have stopped")


if __name__ == "__main__":
    unittest.main()
