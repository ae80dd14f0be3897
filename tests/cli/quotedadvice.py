"""The client commands that `why` quotes in its advice, found in the source.

A *template* is such a command with {} for each computed part. A *site* is `path:function`.
"""

import ast
import functools
import re
from collections import defaultdict
from pathlib import Path

from raftnet.cli.commands import catalog
from tests.support import checkout
from tools.processes import ROOT

PACKAGE = Path(ROOT, "raftnet")
# The modules whose texts become findings.
SOURCES = ("report/**/*.py", "wire/stuckschedules.py", "wire/text/limits.py")
_NAME = "|".join(sorted({name.split()[0] for name in catalog.NAMES}))
# A command is in backticks. Without them, a command's name with an option counts too.
_COMMAND = re.compile(
    rf"`((?:raftnet|{_NAME}|\{{\}})(?: [^`]*)?)`|`[^`]*`|(?<![(\w-])((?:{_NAME}) --[a-z-]+)"
)


def commands_in(text: str) -> list[str]:
    """Return the commands in a text, in their order."""
    return [quoted or bare for quoted, bare in _COMMAND.findall(text) if quoted or bare]


def fits(command: str, template: str) -> bool:
    return bool(re.fullmatch(".+".join(map(re.escape, template.split("{}"))), command))


@functools.cache
def templates() -> dict[str, set[str]]:
    """Return the templates, by site."""
    found = defaultdict(set)

    def visit(node: ast.AST, path: str, function: str) -> None:
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            return  # a docstring
        if isinstance(node, ast.JoinedStr | ast.Constant):
            parts = node.values if isinstance(node, ast.JoinedStr) else [node]
            text = "".join(
                str(part.value) if isinstance(part, ast.Constant) else "{}" for part in parts
            )
            assert text.count("`") % 2 == 0, f"{path}:{node.lineno}: keep a command in one string"
            for command in commands_in(text):
                found[f"{path}:{function}"].add(command)
            return
        for child in ast.iter_child_nodes(node):
            visit(child, path, node.name if isinstance(node, ast.FunctionDef) else function)

    for pattern in SOURCES:
        for path in checkout.files(f"raftnet/{pattern}"):
            tree = ast.parse(path.read_text("utf-8"))
            visit(tree, path.relative_to(PACKAGE).as_posix(), "<module>")
    return dict(found)
