"""What runs on the second core is told as it ended."""

import os
import sys
import unittest
from unittest import mock

from tests import secondcore
from tests.support import forks


def _case(folder: str, **methods: object) -> unittest.TestSuite:
    made = type("Case", (unittest.TestCase,), {"__module__": f"tests.{folder}.made", **methods})
    return unittest.TestLoader().loadTestsFromTestCase(made)


def _fails_in_part(test: unittest.TestCase) -> None:
    with test.subTest(part=1):
        test.fail("in a part")


@unittest.skipUnless(sys.platform == "linux", "the suite forks on Linux only")
class OutcomesTest(unittest.TestCase):
    """Of tests that are made here."""

    def told(self, *suites: unittest.TestSuite) -> tuple[int, dict[str, str], list[str]]:
        """How many ran, what failed by name, and why some were skipped."""
        result = unittest.TestResult()
        with mock.patch.dict(os.environ, {forks.VARIABLE: "1"}):
            secondcore.OnTwoCores(suites).run(result)
        failed = {test.id().rpartition(".")[2]: text
                  for test, text in result.failures + result.errors}
        return result.testsRun, failed, [text for _, text in result.skipped]

    def test_each_kind_of_outcome(self) -> None:
        pid = os.getpid()
        ran, failed, skipped = self.told(
            _case("tools", test_here=lambda test: test.assertEqual(os.getpid(), pid)),
            _case("raft", test_beside=lambda test: test.assertNotEqual(os.getpid(), pid),
                  test_failure=lambda test: test.fail("as it is"), test_error=lambda _: 1 / 0,
                  test_part=_fails_in_part, test_skip=lambda test: test.skipTest("no tool")),
            _case("raft", setUpClass=classmethod(lambda _: {}["key"]), test_class=lambda _: None))
        self.assertEqual((ran, skipped), (7, ["no tool"]))
        expected = {"test_failure": "as it is", "test_error": "ZeroDivisionError",
                    "test_part": "(part=1)", "test_class": "KeyError"}
        self.assertEqual(failed.keys(), expected.keys())
        for name, text in expected.items():
            self.assertIn(text, failed[name])

    def test_what_never_ran_has_failed(self) -> None:
        ran, failed, _ = self.told(_case("raft", test_first=lambda _: None),
                                   _case("raft", test_dies=lambda _: os._exit(0)),
                                   _case("raft", test_later=lambda _: None))
        self.assertEqual((ran, set(failed)), (3, {"test_dies", "test_later"}))

    def test_one_fork_outlives_the_other(self) -> None:
        ran, failed, _ = self.told(_case("raft", test_dies=lambda _: os._exit(0)),
                                   _case("web", test_passes=lambda _: None,
                                         test_fails=lambda test: test.fail()))
        self.assertEqual((ran, set(failed)), (3, {"test_dies", "test_fails"}))
