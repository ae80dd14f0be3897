"""No import exists only for its side effect, because a lazy import that is not used never runs."""

import ast
import re
import unittest
from pathlib import Path

from tests.project.architecture.test_checkers import exempt_files
from tests.support import checkout
from tools.processes import ROOT

# ruff finds all other unused imports. It takes any use of `a` as a use of `import a.b`.
ESCAPES_RUFF = re.compile(r"F401|^ *import \w+\.", re.MULTILINE)


def eager_or_idle(tree):
    """Return the import statements that laziness cannot affect: those in `try`, which may probe for
    a module, and those under TYPE_CHECKING."""
    blocks = []
    for node in ast.walk(tree):
        is_for_types = isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
        if is_for_types or isinstance(node, ast.Try):
            blocks += node.body
    return set(blocks)


def used_names(nodes):
    """Return the dotted names that the code reads, and the words of `__all__` and of quoted
    annotations."""
    names = set()
    quoting = []
    for node in nodes:
        if isinstance(node, ast.Name):
            names.add(node.id)
        elif isinstance(node, ast.Attribute):
            names.add(dotted(node))
        elif isinstance(node, ast.Assign) and dotted(node.targets[0]) == "__all__":
            quoting.append(node.value)
        elif isinstance(node, ast.arg | ast.AnnAssign):
            quoting.append(node.annotation)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            quoting.append(node.returns)
    for expression in filter(None, quoting):
        names.update(re.findall(r"\w+", ast.unparse(expression)))
    return names


def dotted(node):
    if isinstance(node, ast.Attribute):
        return f"{dotted(node.value)}.{node.attr}"
    return getattr(node, "id", "")


def unused_imports(text):
    """Return the names that a module imports and does not use."""
    tree = ast.parse(text)
    nodes = list(ast.walk(tree))
    exempt = eager_or_idle(tree)
    imported = {
        alias.asname or alias.name
        for node in nodes
        if isinstance(node, ast.Import | ast.ImportFrom) and node not in exempt
        for alias in node.names
    }
    return imported - used_names(nodes)


class SideEffects(unittest.TestCase):
    def test_each_import_is_used(self):
        paths = checkout.files("*.py", "raftnet/**/*.py")
        exempt = {Path(ROOT, name) for name in exempt_files()}
        unused = []
        for path in paths:
            text = path.read_text("utf-8")
            if path in exempt or ESCAPES_RUFF.search(text):
                unused += [f"{path}: {name}" for name in unused_imports(text)]
        self.assertEqual(unused, [])

    def test_the_rule_finds_what_it_is_for(self):
        for text, unused in {
            "from raftnet.celery import figures  # it connects to a signal": {"figures"},
            "import raftnet.celeryplugin\nprint(raftnet.VERSION)": {"raftnet.celeryplugin"},
            "if found:\n    import pathlib as _pathlib": {"_pathlib"},
            "import os.path\nos.path.join('a')": set(),
            "from shop import App\n__all__ = ['App']": set(),
            "from shop import App\ndef run(app: 'App | None'): ...": set(),
            "if TYPE_CHECKING:\n    import shop": set(),
        }.items():
            with self.subTest(text):
                self.assertEqual(unused_imports(text), unused)
