"""How long random and exhaustive tests go on: briefly in the suite, and long where this is run.

`python3 -m tests.thorough` runs the tests that call `runs`, and those marked `only_thorough`.
A call at import, in setUp or in a helper class selects all tests of its module. Call `runs` in the
module of the test or of a base class; a call elsewhere does not select the test.
Its arguments are those of unittest.
`--only FOLDER...` and `--without FOLDER...` choose folders of tests/, such as `web.api`.
`--longest` runs only the modules that give `runs` a third number, and uses that number.
"""

import argparse
import ast
import functools
import inspect
import os
import re
import sys
import unittest
from collections.abc import Iterator
from pathlib import Path

_VARIABLE = "RAFTNET_THOROUGH_TESTS"
_LONGEST = "longest"
_EVERY_TEST = "*"
_CALLED_BY_UNITTEST = re.compile(r"(async)?(setUp|tearDown)|(run|load_tests|__\w+)$", re.IGNORECASE)


def runs(in_suite: int, thorough: int, *, longest: int | None = None) -> int:
    """How many seeds, steps or rounds: in the suite, in .ci/run, and in .ci/measure."""
    if longest is not None and os.environ.get(_VARIABLE) == _LONGEST:
        return longest
    return thorough if _VARIABLE in os.environ else in_suite


def only_thorough(test):
    """Mark a test or a class that takes seconds. The suite skips it, to stay short."""
    test.is_thorough = True
    return unittest.skipUnless(_VARIABLE in os.environ, "python3 -m tests.thorough runs it")(test)


class _Loader(unittest.TestLoader):
    """A loader that leaves out the tests that the suite already runs in full."""

    def getTestCaseNames(self, case):
        names = super().getTestCaseNames(case)
        modules = [
            sys.modules[each.__module__]
            for each in case.__mro__
            if each not in unittest.IsolatedAsyncioTestCase.__mro__
        ]
        longer = (
            _depending_on_runs(frozenset(map(inspect.getsource, modules)))
            if any(hasattr(module, "runs") for module in modules)
            else set()
        )
        if hasattr(case, "is_thorough") or longer is None:
            return names
        return [
            name for name in names if name in longer or hasattr(getattr(case, name), "is_thorough")
        ]


@functools.cache
def _depending_on_runs(sources: frozenset[str]) -> set[str] | None:
    """Return the names of the functions in these modules that call `runs`, directly or through
    others. Return None if any test may depend on it, as when it is called at import or in setUp."""
    mentions = [
        (
            owner,
            {getattr(node, "id", None) or getattr(node, "attr", None) for node in ast.walk(part)},
        )
        for source in sources
        for owner, part in _parts(ast.parse(source))
    ]
    found = {"runs"}
    while more := {owner for owner, names in mentions if names & found} - found:
        found |= more
    return None if _EVERY_TEST in found else found


def _parts(scope: ast.Module | ast.ClassDef) -> Iterator[tuple[str, ast.AST]]:
    """Yield the parts of a module or class, each with the name that is needed to run it."""
    for part in ast.iter_child_nodes(scope):
        if isinstance(part, ast.ClassDef) and any(
            getattr(member, "name", "").startswith("test") for member in part.body
        ):
            yield from _parts(part)
        elif isinstance(
            part, ast.FunctionDef | ast.AsyncFunctionDef
        ) and not _CALLED_BY_UNITTEST.match(part.name):
            yield part.name, part
        else:
            yield _EVERY_TEST, part


def _modules(pattern: str = r"^from tests\.thorough import") -> list[str]:
    """Return the test modules whose source matches the pattern."""
    tests = Path(__file__).parent
    return [
        ".".join(path.relative_to(tests.parent).with_suffix("").parts)
        for path in sorted(tests.rglob("test_*.py"))
        if re.search(pattern, path.read_text("utf-8"), re.MULTILINE)
    ]


def _folders_of(module: str) -> set[str]:
    """Return the folders below tests/ that contain a module, such as `web` and `web.api`."""
    names = module.split(".")[1:-1]
    return {".".join(names[: depth + 1]) for depth in range(len(names))}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    for option in ("--only", "--without"):
        parser.add_argument(
            option,
            nargs="+",
            default=[],
            choices=sorted({folder for name in _modules() for folder in _folders_of(name)}),
        )
    parser.add_argument("--longest", action="store_true")
    chosen, others = parser.parse_known_args()
    os.environ[_VARIABLE] = _LONGEST if chosen.longest else "1"
    modules = _modules(r"\bruns\(.*\blongest=") if chosen.longest else _modules()
    unittest.main(
        module=None,
        testLoader=_Loader(),
        argv=[
            sys.argv[0],
            *others,
            *(
                name
                for name in modules
                if _folders_of(name).isdisjoint(chosen.without)
                and (_folders_of(name).intersection(chosen.only) or not chosen.only)
            ),
        ],
    )
