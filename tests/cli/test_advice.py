"""No command can be advised without a test that runs it, in long_advised_commands.py or
long_quoted_commands.py."""

import ast
import re
import unittest

from tests.cli import long_quoted_commands, quotedadvice
from tests.cli.long_advised_commands import COVERED, PACKAGE, call_sites, trees


class CoverageTest(unittest.TestCase):
    """The source is searched for commands."""

    def test_every_call_of_a_builder_has_a_test(self):
        self.assertEqual(set(call_sites()), COVERED)

    def test_every_quoted_command_has_a_test(self):
        self.assertEqual(set(quotedadvice.templates()), long_quoted_commands.COVERED)

    def test_commands_are_built_nowhere_else(self):
        spelled = re.compile(
            r"node\.py|localcluster\.py|(?<!a )raftnet (node|cluster)|"
            r"NODE_COMMAND|CLUSTER_COMMAND"
        )
        client = re.compile(r"CLIENT_COMMAND|(mqclient\.py|raftnet) (-s|add|remove|members|trans)")
        found = set()
        for path, tree in trees().items():
            docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
            # A match in the declaration of a command counts for that help text alone.
            declared = {
                node: f"{path}:@{function.name}"
                for function in tree.body
                for decorator in getattr(function, "decorator_list", ())
                for node in ast.walk(decorator)
            }
            for node in set(ast.walk(tree)) - docstrings:
                text = (
                    str(node.value)
                    if isinstance(node, ast.Constant)
                    else getattr(node, "name" if isinstance(node, ast.alias) else "attr", "")
                )
                # The other actions of the command line only hint at commands for queues and keys.
                judges = not path.startswith("cli/") or path == "cli/commands/cluster.py"
                if spelled.search(text) or judges and client.search(text):
                    found.add(declared.get(node, path))
        for path in (PACKAGE / "web/dashboard/static").iterdir():
            text = path.read_text("utf-8")
            if spelled.search(text) or client.search(text):
                found.add(path.name)
        # `add` has a help text; unreachable.py says what `raftnet cluster` is for.
        self.assertEqual(
            found,
            {
                "client/values/advice.py",
                "client/core/unreachable.py",
                "cli/commands/cluster.py:@add",
            },
        )


if __name__ == "__main__":
    unittest.main()
