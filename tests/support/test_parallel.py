"""Tests that run in forks are reported as if they had run in one process, and at once."""

import multiprocessing
import os
import sys
import unittest
from unittest import mock

from tests.support import forks
from tests.support.parallel import ParallelSuite

LIMIT_S = 60.0


def made_file(name, **methods):
    case = type("Case", (unittest.TestCase,), {"__module__": name, **methods})
    return unittest.TestLoader().loadTestsFromTestCase(case)


def fail_in_parts(test):
    with test.subTest(part=1):
        test.fail("in a part")
    with test.subTest(part=2):
        raise OSError("in another part")


def summary(result):
    """Return the name and the last line of each test in each of a result's lists."""
    lists = (result.failures, result.errors, result.skipped, result.expectedFailures)
    return [sorted((str(test), text.splitlines()[-1]) for test, text in rows) for rows in lists]


@unittest.skipUnless(sys.platform == "linux", "the suite forks on Linux only")
class ParallelTest(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.dict(os.environ, {forks.VARIABLE: "1"}))
        self.result = unittest.TestResult()

    def run_files(self, *files):
        ParallelSuite(files).run(self.result)

    def test_each_kind_of_outcome(self):
        def files():
            yield made_file(
                "a",
                test_success=lambda _: None,
                test_parts=fail_in_parts,
                test_failure=lambda test: test.fail("no"),
                test_error=lambda _: 1 / 0,
                test_skip=lambda test: test.skipTest("no tool"),
                test_expected=unittest.expectedFailure(lambda test: test.fail()),
                test_unexpected=unittest.expectedFailure(lambda _: None),
            )
            yield made_file("b", setUpClass=classmethod(lambda _: {}["key"]), test=lambda _: None)

        self.run_files(*files())
        serial = unittest.TestSuite(files()).run(unittest.TestResult())
        self.assertEqual(summary(self.result), summary(serial))
        self.assertEqual(list(map(len, summary(self.result))), [2, 3, 1, 1])
        self.assertEqual((self.result.testsRun, len(self.result.unexpectedSuccesses)), (7, 1))

    def test_a_process_that_dies_is_an_error_and_the_other_files_run(self):
        self.run_files(
            made_file("dying", test_a=lambda _: None, test_b=lambda _: os._exit(0)),
            made_file("other", test_a=lambda _: None, test_b=lambda test: test.fail()),
        )
        self.assertEqual([str(test) for test, _ in self.result.errors], ["dying"])
        self.assertEqual((self.result.testsRun, len(self.result.failures)), (3, 1))

    def test_a_test_is_reported_while_the_next_one_runs(self):
        reported = multiprocessing.get_context("fork").Event()
        self.result.addSuccess = lambda _: reported.set()
        self.run_files(
            made_file(
                "a",
                test_a=lambda _: None,
                test_b=lambda test: test.assertTrue(reported.wait(LIMIT_S)),
            )
        )
        self.assertEqual((self.result.testsRun, self.result.wasSuccessful()), (2, True))

    def test_a_file_runs_on_each_core(self):
        meeting = multiprocessing.get_context("fork").Barrier(6)

        def meet(_):
            meeting.wait(LIMIT_S)

        with mock.patch.object(os, "sched_getaffinity", return_value=range(6)):
            self.run_files(*(made_file(name, test=meet) for name in "abcdef"))
        self.assertEqual((self.result.testsRun, self.result.wasSuccessful()), (6, True))

    def test_failfast_stops_at_the_first_failure(self):
        self.result.failfast = True
        self.run_files(made_file("a", test_a=lambda test: test.fail(), test_b=lambda _: None))
        self.assertEqual((self.result.testsRun, len(self.result.failures)), (1, 1))
