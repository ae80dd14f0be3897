"""Chooses the tests that `python3 -m unittest` runs: those of a folder, or the short suite."""

import logging
import os
import sys
import unittest
from pathlib import Path

from raftnet.client.core.unreachable import CHECK_ADDRESSES
from tests.support.parallel import ParallelSuite, cases_of

ALL_VARIABLE = "RAFTNET_TESTS_ALL"
ROOT = Path(os.path.abspath(__file__)).parents[2]
_TEST_FILES = "test*.py"

# Async tests run in asyncio's debug mode, which reports each slow step of a busy machine.
logging.getLogger("asyncio").addFilter(
    lambda record: record.msg != "Executing %s took %.3f seconds"
)
# Many tests have a client without a cluster. This hides its warning only from stderr.
logging.lastResort.addFilter(lambda record: not record.getMessage().endswith(CHECK_ADDRESSES))


def load(package: str, loader: unittest.TestLoader, pattern: str | None) -> unittest.TestSuite:
    """Return a package's tests. Slow ones are left out only if the user has chosen no tests."""
    folder = ROOT.joinpath(*package.split("."))
    tests = list(cases_of(loader.discover(str(folder), pattern or _TEST_FILES, str(ROOT))))
    has_chosen = package != "tests" or pattern != _TEST_FILES or loader.testNamePatterns
    if has_chosen or os.environ.get(ALL_VARIABLE, "") not in ("", "0"):
        return ParallelSuite(tests)
    slow = slow_names()
    short = [test for test in tests if not _is_slow(test, slow)]
    print(
        f"Running {len(short)} of {len(tests)} tests. {ALL_VARIABLE}=1 adds the slow ones.",
        file=sys.stderr,
    )
    return ParallelSuite(short)


def slow_names() -> set[str]:
    """Return the full names of the modules and classes in slow.txt."""
    names = set()
    for line in (ROOT / "tests/slow.txt").read_text("utf-8").splitlines():
        if not line or line.startswith("#"):
            continue
        module, *classes = line.split()
        if classes:
            names.update(f"tests.{module}.{name}" for name in classes)
        else:
            names.add(f"tests.{module}")
    return names


def _is_slow(test: unittest.TestCase, slow: set[str]) -> bool:
    case = type(test)
    if case.__module__ in slow or f"{case.__module__}.{case.__name__}" in slow:
        return True
    method = getattr(case, test._testMethodName, None)
    return hasattr(case, "is_thorough") or hasattr(method, "is_thorough")
