"""How long random and exhaustive tests go on: briefly in the suite, and long where this is run.

`python3 -m tests.thorough` runs the modules that call `runs`, and the tests marked `only_thorough`.
Its arguments are those of unittest.
`--only FOLDER...` and `--without FOLDER...` choose among the folders of tests/.
`--longest` runs only the modules that give `runs` a third number, and uses that number.
"""

import argparse
import os
import re
import sys
import unittest
from pathlib import Path

_VARIABLE = "RAFTNET_THOROUGH_TESTS"
_LONGEST = "longest"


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
        if hasattr(case, "is_thorough") or any(
                hasattr(sys.modules[each.__module__], "runs") for each in case.__mro__):
            return names
        return [name for name in names if hasattr(getattr(case, name), "is_thorough")]


def _modules(pattern: str = r"^from tests\.thorough import") -> list[str]:
    """Return the test modules whose source matches the pattern."""
    tests = Path(__file__).parent
    return [".".join(path.relative_to(tests.parent).with_suffix("").parts)
            for path in sorted(tests.rglob("test_*.py"))
            if re.search(pattern, path.read_text("utf-8"), re.MULTILINE)]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    for option in ("--only", "--without"):
        parser.add_argument(option, nargs="+", default=[],
                            choices=sorted({name.split(".")[1] for name in _modules()}))
    parser.add_argument("--longest", action="store_true")
    chosen, others = parser.parse_known_args()
    os.environ[_VARIABLE] = _LONGEST if chosen.longest else "1"
    modules = _modules(r"\bruns\(.*\blongest=") if chosen.longest else _modules()
    unittest.main(module=None, testLoader=_Loader(), argv=[sys.argv[0], *others, *(
        name for name in modules if (folder := name.split(".")[1]) not in chosen.without
        and (folder in chosen.only or not chosen.only))])
