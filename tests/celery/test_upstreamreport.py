"""The verdict on Celery's integration tests, from made-up results. Needs no Celery."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tests.celery import upstreamreport, upstreamresults
from tests.celery.upstreamreport import Comparison
from tests.celery.upstreamresults import Outcome, Result


class Verdict(unittest.TestCase):
    """Twenty tests pass on both systems, unless a test of this class changes that."""

    def setUp(self):
        self.explained = self.enterContext(mock.patch.dict(upstreamreport.EXPLAINED, clear=True))
        names = [f"add[{number}]" for number in range(20)]
        self.redis = {name: Result(name, Outcome.PASSED) for name in names}
        self.raftnet = dict(self.redis)
        self.comparison = Comparison(self.redis, self.raftnet)

    def record(self, test, on_redis, on_raftnet):
        self.redis[test] = Result(test, on_redis, "Redis's reason")
        self.raftnet[test] = Result(test, on_raftnet, "raftnet's reason")

    def test_a_failure_needs_an_explanation(self):
        self.record("add[0]", Outcome.PASSED, Outcome.FAILED)
        self.assertEqual(self.comparison.problems, ["failures without an entry in EXPLAINED: 1"])
        self.explained["add[0]"] = "known"
        self.assertEqual(self.comparison.percent, 95)
        self.assertEqual(self.comparison.problems, [])

    def test_explained_failures_count_against_the_limit(self):
        self.explained["add"] = "known"
        self.record("add[0]", Outcome.PASSED, Outcome.FAILED)
        self.record("add[1]", Outcome.PASSED, Outcome.FAILED)
        self.assertEqual(self.comparison.problems, ["fewer than 95 % of the tests pass on raftnet"])

    def test_a_test_that_raftnet_does_not_run_is_a_failure(self):
        for outcome in (Outcome.SKIPPED, Outcome.XFAILED, Outcome.NOT_RUN):
            with self.subTest(outcome):
                self.record("add[0]", Outcome.PASSED, outcome)
                self.assertEqual(self.comparison.failures, ["add[0]"])
                self.assertEqual(self.comparison.percent, 95)

    def test_a_test_that_needs_redis_does_not_count(self):
        self.record(next(iter(upstreamreport.NEED_REDIS)), Outcome.PASSED, Outcome.SKIPPED)
        self.assertEqual(self.comparison.percent, 100)
        self.assertEqual(self.comparison.failures, [])

    def test_a_failure_on_both_systems_is_listed_but_does_not_count(self):
        self.record("add[0]", Outcome.FAILED, Outcome.FAILED)
        self.assertEqual(self.comparison.percent, 100)
        self.assertEqual(self.comparison.failures, ["add[0]"])

    def test_an_incomplete_run_on_redis_is_no_baseline(self):
        self.record("add[0]", Outcome.NOT_RUN, Outcome.PASSED)
        self.assertEqual(self.comparison.problems, ["the run on Redis is incomplete; repeat it"])

    def test_the_report_names_skips_reruns_and_failures(self):
        self.record("add[0]", Outcome.PASSED, Outcome.FAILED)
        self.record("add[1]", Outcome.SKIPPED, Outcome.PASSED)
        self.raftnet["add[2]"] = Result("add[2]", Outcome.PASSED, earlier_errors=("too slow",))
        self.explained["add"] = "known"
        with contextlib.redirect_stdout(io.StringIO()) as output:
            upstreamreport.print_comparison(self.comparison)
        report = output.getvalue()
        self.assertIn("1 skipped: Redis's reason\n    add[1]\n", report)
        self.assertIn("passed only on rerun 1: add[2]\n    too slow\n", report)
        self.assertIn("raftnet's reason\n    explanation: known\n", report)
        self.assertIn("18 of 19, 94.7 %", report)


class ResultsFile(unittest.TestCase):
    def test_the_last_attempt_counts_and_keeps_the_earlier_errors(self):
        path = Path(self.enterContext(tempfile.TemporaryDirectory())) / "redis.jsonl"
        upstreamresults.append(path, Result("add", Outcome.NOT_RUN))
        upstreamresults.append(path, Result("add", Outcome.FAILED, "first"))
        upstreamresults.append(path, Result("add", Outcome.FAILED, "second"))
        upstreamresults.append(path, Result("add", Outcome.PASSED))
        expected = Result("add", Outcome.PASSED, earlier_errors=("first", "second"))
        self.assertEqual(upstreamresults.read(path), {"add": expected})
