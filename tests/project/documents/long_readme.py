"""README's commands, typed into an interactive bash and zsh in a copy of the checkout.

Only the ports are changed, and the test command runs one folder.
"""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from tests.environments.platforms.long_installed import free_row_of_ports
from tests.project.documents.addresses import Addresses
from tests.project.documents.shell import LIMIT_S, Shell
from tests.project.documents.terminal import DEFAULTS
from tests.support import blocks, bytecode
from tools.processes import HOST, ROOT, wait_until

CHECKOUT = (
    ".ci",
    "README.md",
    "mqclient.py",
    "node.py",
    "protocol.md",
    "pyproject.toml",
    "raftnet",
    "tests",
    "tools",
)


class ReadmeTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        subprocess.run(["cp", "-Rp", *CHECKOUT, self.folder], cwd=ROOT, check=True)
        bytecode.share(self.folder, ROOT)
        self.port = free_row_of_ports()
        nodes = [f"{HOST}:{self.port + place}" for place in range(len(DEFAULTS))]
        self.addresses = Addresses()
        self.addresses.know(DEFAULTS, nodes)
        self.variables = os.environ | {
            "RAFTNET_SERVERS": ",".join(nodes),
            "no_proxy": HOST,
            "XDG_DATA_HOME": str(self.folder),
            "PIP_COMPILE": "no",
        }

    def test_in_bash(self):
        self.follow_readme("bash")

    def test_in_zsh(self):
        self.follow_readme("zsh")

    def test_a_background_job_cannot_split_a_printed_line(self):
        program = "import os; print('one', end=''); os.system('echo other'); print(' line')"
        with Shell(self.folder, self.variables | {"PYTHONUNBUFFERED": "1"}) as shell:
            self.assertEqual(shell.run(f'python3 -c "{program}"'), (0, "other\none line\n"))

    def follow_readme(self, shell_name):
        start, *others = blocks.read("README.md")
        first = self.enterContext(Shell(self.folder, self.variables, shell_name))
        web_port = self.addresses.of(f"{HOST}:8080").partition(":")[2]
        first.type(f"{start.text.strip()} --port {self.port} --web-port {web_port}")
        first.wait_for_line("raftnet: ready, ...")

        second = self.enterContext(Shell(self.folder, self.variables, shell_name))
        for block in others:
            if block.language == blocks.PYTHON:
                self.save_or_run(second, block.text)
            else:
                for step in blocks.steps(block):
                    self.type_in(second, step)
        self.assertRegex(second.text, r"(?i)\[3\][ +-]+killed")

        second.run("kill $!")  # the pool
        self.assertEqual(first.interrupt(), 0, first.text)
        wait_until(lambda: not second.processes(), LIMIT_S, "the nodes have stopped")

    def save_or_run(self, shell, program):
        if name := re.match(r"# (\w+\.py)\n", program):
            (self.folder / name[1]).write_text(program)
        else:
            (self.folder / "example.py").write_text(self.addresses.ours(program))
            self.type_in(shell, blocks.Step("python3 example.py", None))

    def type_in(self, shell, step):
        self.assertNotIn("#", step.command, "zsh would pass the comment on, even to kill")
        command = self.addresses.ours(step.command).replace(
            "-m unittest", "-m unittest tests.cluster.jobs"
        )
        status, output = shell.run(command)
        self.assertEqual(status, step.status, shell.text)
        # Background jobs write to the same terminal, so there may be other lines.
        for shown in (step.shown or "").splitlines():
            self.assertTrue(
                any(blocks.comes(line, shown) for line in output.splitlines()),
                f"{shown!r} is missing:\n{shell.text}",
            )


if __name__ == "__main__":
    unittest.main()
