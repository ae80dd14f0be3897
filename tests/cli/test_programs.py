"""The three ways to start raftnet offer the same commands, and name only programs that the user
has."""

import ast
import os
import re
import subprocess
import sys
import tempfile
import unittest

from raftnet.cli.commands import PROGRAMS
from tests.cli.commandlines import ROOT

OF_A_CHECKOUT = re.compile(r"mqclient\.py|node\.py|tools/\w+\.py")
# Prints every help, some errors, the advised commands and the completion scripts.
EVERYTHING = """
import contextlib, sys
from raftnet.__main__ import main
from raftnet.cli.commands import PROGRAMS, catalog
from raftnet.client.values import advice
for line in ("--help", "help all", "help compat", "nonsense", "version", "--json web",
             "lock name", "completion bash", "completion zsh",
             *(f"{name} --help" for name in (*catalog.NAMES, *PROGRAMS))):
    sys.argv[1:] = line.split()
    with contextlib.suppress(SystemExit):
        main()
print(advice.CLIENT_PROGRAM, advice.add_node_command("a:1", "b:1"), advice.new_cluster_command([]),
      advice.new_node_command("a:1", "b:1"), advice.new_cluster_command(
          advice.SERVERS_DEFAULT.split(",")), "the end", sep="\\n")
"""


def output(*words, cwd=ROOT):
    return subprocess.run(
        [sys.executable, *words],
        cwd=cwd,
        timeout=120,
        check=True,
        text=True,
        env=os.environ | {"PYTHONPATH": str(cwd)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ).stdout


class Checkout(unittest.TestCase):
    def test_mqclient_runs_the_other_programs(self):
        options = {"cluster": "--no-web", "node": "--join", "web": "--listen"}
        self.assertEqual(list(options), list(PROGRAMS))
        for name, option in options.items():
            with self.subTest(name):
                self.assertIn(option, output("mqclient.py", name, "--help"))

    def test_the_module_has_the_same_help(self):
        self.assertEqual(output("-m", "raftnet", "--help"), output("mqclient.py", "--help"))


class Installed(unittest.TestCase):
    def test_no_help_or_advice_names_a_script_of_a_checkout(self):
        with tempfile.TemporaryDirectory() as folder:  # the package alone, as pip installs it
            os.symlink(ROOT / "raftnet", os.path.join(folder, "raftnet"))
            text = output("-c", EVERYTHING, cwd=folder)
        for words in (
            "`raftnet help all` shows",
            "usage: raftnet cluster",
            "usage: raftnet node",
            "usage: raftnet web",
            "`raftnet help` lists",
            "\nthe end\n",
        ):
            self.assertIn(words, text)
        self.assertEqual([line for line in text.splitlines() if OF_A_CHECKOUT.search(line)], [])

    def test_no_other_text_names_a_script_unless_it_is_chosen_by_is_checkout(self):
        found = set()
        for path in (ROOT / "raftnet").rglob("*.py"):
            source = path.read_text("utf-8")
            if not OF_A_CHECKOUT.search(source):
                continue
            nodes = list(ast.walk(ast.parse(source)))
            exempt = {node.value for node in nodes if isinstance(node, ast.Expr)}  # docstrings
            exempt |= {
                inner
                for node in nodes
                if isinstance(node, ast.IfExp) and ast.unparse(node.test) == "IS_CHECKOUT"
                for inner in ast.walk(node.body)
            }
            if any(
                isinstance(node, ast.Constant)
                and node not in exempt
                and " " in str(node.value)
                and OF_A_CHECKOUT.search(str(node.value))
                for node in nodes
            ):
                found.add(path.relative_to(ROOT).as_posix())
        found |= {
            path.name
            for path in (ROOT / "raftnet/web/dashboard/static").iterdir()
            if OF_A_CHECKOUT.search(path.read_text("utf-8"))
        }
        # These two adapt their texts as they print them, which the test above checks.
        self.assertEqual(found, {"raftnet/server/command.py", "raftnet/cli/commands/completion.py"})
