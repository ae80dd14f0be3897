"""The suite on two cores: about two thirds of the tests run in two forks. Their outcomes are
reported at the end, as if they had run in the first process."""

import contextlib
import gc
import itertools
import os
import pickle
import sys
import traceback
import unittest
from collections.abc import Iterator
from typing import BinaryIO, NoReturn

from tests.support import forks

# The folders of tests/ that each fork runs. Many tests wait for nodes, so it takes three processes
# to keep two cores busy.
FORKS = (("architecture", "cli", "machine", "raft", "simulation", "workers"),
         ("client", "report", "security", "web"))


class OnTwoCores(unittest.TestSuite):
    """Any tests; those of FORKS run beside the others."""

    def run(self, result: unittest.TestResult, debug: bool = False) -> unittest.TestResult:
        if debug or sys.platform != "linux" or os.environ.get(forks.VARIABLE) == "0":
            return super().run(result, debug)
        here = unittest.TestSuite(test for test in _cases(self)
                                  if not any(_is_in(test, folders) for folders in FORKS))
        shares = [[test for test in _cases(self) if _is_in(test, folders)] for folders in FORKS]
        self._tests.clear()             # a suite lets go of each test that has run
        gc.freeze()                     # or each full collection would walk all imported modules
        with contextlib.ExitStack() as stack:
            pipes: list[BinaryIO] = []
            for tests in shares:
                reading, writing = os.pipe()
                pipes.append(stack.enter_context(open(reading, "rb")))
                pid = os.fork()
                if not pid:
                    _record(tests, pipes, writing)
                os.close(writing)
                os.waitpid(pid, 0)
            here.run(result)
            for tests, pipe in zip(shares, pipes, strict=True):
                for test in tests:
                    if not result.shouldStop:
                        _tell(test, pipe, result)
        return result


def _cases(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    for test in suite:
        yield from _cases(test) if isinstance(test, unittest.TestSuite) else [test]


def _is_in(test: unittest.TestCase, folders: tuple[str, ...]) -> bool:
    return type(test).__module__.startswith(tuple(f"tests.{folder}." for folder in folders))


def _record(tests: list[unittest.TestCase], pipes: list[BinaryIO], writing: int) -> NoReturn:
    """Run them, and write for each: what failed, and why it was skipped. It ends when nobody reads
    any more."""
    try:
        if os.fork():                   # some tests look at all children of the suite's process
            os._exit(0)
        for reading in pipes:
            reading.close()
        with contextlib.suppress(BrokenPipeError), open(writing, "wb") as pipe:
            for _, together in itertools.groupby(tests, type):
                cases, result = list(together), unittest.TestResult()
                unittest.TestSuite(cases).run(result)
                for test in cases:
                    pickle.dump(_outcome(test, result), pipe)
                pipe.flush()
    except Exception:       # noqa: BLE001  # this process must never return into the suite
        traceback.print_exc()
    finally:
        os._exit(0)


def _outcome(test: unittest.TestCase, result: unittest.TestResult) -> tuple[list[str], list[str]]:
    def its(told: list[tuple]) -> list[tuple]:
        """With those of its subtests, and of what sets up its class."""
        return [(case, text) for case, text in told
                if getattr(case, "test_case", case) is test
                or not isinstance(case, unittest.TestCase)]
    failed = result.failures + result.errors + [
        (case, "it should have failed") for case in result.unexpectedSuccesses]
    return [f"{case}\n{text}" for case, text in its(failed)], [
        text for _, text in its(result.skipped)]


def _tell(test: unittest.TestCase, pipe: BinaryIO, result: unittest.TestResult) -> None:
    try:
        failed, skipped = pickle.load(pipe)
    except (EOFError, pickle.UnpicklingError):
        failed, skipped = ["the process that was to run it has ended"], []
    result.startTest(test)
    if failed:
        result.addFailure(test, (AssertionError, AssertionError("\n".join(failed)), None))
    elif skipped:
        result.addSkip(test, skipped[0])
    else:
        result.addSuccess(test)
    result.stopTest(test)
