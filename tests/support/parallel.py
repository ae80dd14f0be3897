"""Runs test files side by side on all cores, and reports each test as soon as it ends.

Each file runs in a fork of its own, so its result does not depend on which files ran before it.
"""

import atexit
import gc
import itertools
import os
import sys
import traceback
import unittest
from collections import deque
from collections.abc import Iterable, Iterator
from multiprocessing.connection import Connection, Pipe, wait
from typing import NamedTuple, NoReturn

from tests.support import forks

PROCESSES_MAX = 16  # each may start several nodes


def cases_of(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    """Yield the tests of a suite and of the suites in it."""
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from cases_of(test)
        else:
            yield test


class ParallelSuite(unittest.TestSuite):
    """A suite that forks on Linux, and elsewhere runs its tests one at a time."""

    def run(self, result: unittest.TestResult, debug: bool = False) -> unittest.TestResult:
        if debug or sys.platform != "linux" or os.environ.get(forks.VARIABLE) == "0":
            return super().run(result, debug)
        by_file = itertools.groupby(cases_of(self), lambda test: type(test).__module__)
        waiting = deque(list(tests) for _, tests in by_file)
        # Many tests wait for nodes, so one process for each core would leave the cores idle.
        processes = min(len(os.sched_getaffinity(0)) + 1, PROCESSES_MAX)
        running: list[_Fork] = []
        gc.freeze()  # or each full collection would walk all imported modules
        try:
            while (waiting or running) and not result.shouldStop:
                while waiting and len(running) < processes:
                    running.append(_Fork(waiting.popleft(), result, running))
                for fork in wait(running):
                    if not fork.report_next():
                        running.remove(fork)
        finally:
            for fork in running:
                fork.pipe.close()  # it stops after its current test
            for fork in running:
                fork.reap()
        return result


class RemoteTraceback(Exception):
    """Carries the text of a traceback, which cannot be pickled itself."""


class _Subject:
    """Stands for a subtest, a fixture or a file in a report."""

    failureException = AssertionError

    def __init__(self, name: str) -> None:
        self._name = name

    def __str__(self) -> str:
        return self._name

    def id(self) -> str:
        return self._name

    def shortDescription(self) -> None:
        return None


class _Call(NamedTuple):
    """A call of a method of TestResult. `test` is the place of a test in its file, or a name."""

    method: str
    test: int | str
    arguments: tuple


class _Fork:
    """The process that runs the tests of one file."""

    def __init__(
        self, tests: list[unittest.TestCase], result: unittest.TestResult, others: Iterable[_Fork]
    ) -> None:
        self._tests = tests
        self._result = result
        self.pipe, writing = Pipe(duplex=False)
        sys.stdout.flush()
        self._pid = os.fork()
        if not self._pid:
            for fork in (self, *others):
                fork.pipe.close()
            _run_and_exit(tests, _Sender(tests, writing, result))
        writing.close()

    def fileno(self) -> int:
        return self.pipe.fileno()

    def report_next(self) -> bool:
        """Report one test or fixture. Return False instead if the process has ended."""
        try:
            calls = self.pipe.recv()
        except EOFError:
            status = self.reap()
            error = ChildProcessError(f"the tests' process ended early, with status {status}")
            file = _Subject(type(self._tests[0]).__module__)
            self._result.addError(file, (ChildProcessError, error, None))
            return False
        if calls is None:
            self.reap()
            return False
        for call in calls:
            test = self._tests[call.test] if isinstance(call.test, int) else _Subject(call.test)
            getattr(self._result, call.method)(test, *call.arguments)
        return True

    def reap(self) -> int:
        """Wait for the process, and return its exit status."""
        self.pipe.close()
        _, status = os.waitpid(self._pid, 0)
        return os.waitstatus_to_exitcode(status)


def _run_and_exit(tests: list[unittest.TestCase], sender: _Sender) -> NoReturn:
    try:
        atexit._clear()  # those functions belong to the parent
        unittest.TestSuite(tests).run(sender)
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sender.send(None)
    except BaseException:  # noqa: BLE001  # after Ctrl-C, this shows where a test hangs
        sys.__stderr__.write(traceback.format_exc())
    finally:
        os._exit(0)  # this process must never return into the suite


class _Sender(unittest.TestResult):
    """The result in a fork. It sends a test's calls together, so that reports do not interleave."""

    def __init__(
        self, tests: list[unittest.TestCase], pipe: Connection, options: unittest.TestResult
    ) -> None:
        super().__init__()
        self.buffer = options.buffer
        self.tb_locals = options.tb_locals
        self._places = {id(test): place for place, test in enumerate(tests)}
        self._pipe = pipe
        self._calls: list[_Call] = []
        self._is_in_test = False

    def send(self, calls: list[_Call] | None) -> None:
        """Send calls, or None after the last test."""
        try:
            self._pipe.send(calls)
        except BrokenPipeError:
            self.stop()

    def _add(self, method, test, *arguments):
        self._calls.append(_Call(method, self._places.get(id(test), str(test)), arguments))
        if not self._is_in_test:
            self.send(self._calls)
            self._calls = []

    def _add_traceback(self, method, test, error):
        text = self._exc_info_to_string(error, test).rstrip()
        self._add(method, test, (RemoteTraceback, RemoteTraceback(f"\n{text}"), None))

    def startTest(self, test):
        super().startTest(test)
        self._is_in_test = True
        self._add("startTest", test)

    def stopTest(self, test):
        super().stopTest(test)
        self._is_in_test = False
        self._add("stopTest", test)

    def addSuccess(self, test):
        self._add("addSuccess", test)

    def addSkip(self, test, reason):
        self._add("addSkip", test, reason)

    def addUnexpectedSuccess(self, test):
        self._add("addUnexpectedSuccess", test)

    def addDuration(self, test, elapsed):
        self._add("addDuration", test, elapsed)

    def addFailure(self, test, err):
        self._add_traceback("addFailure", test, err)

    def addError(self, test, err):
        self._add_traceback("addError", test, err)

    def addExpectedFailure(self, test, err):
        self._add_traceback("addExpectedFailure", test, err)

    def addSubTest(self, test, subtest, err):
        if err is None:
            return
        if issubclass(err[0], test.failureException):
            self.addFailure(subtest, err)
        else:
            self.addError(subtest, err)
