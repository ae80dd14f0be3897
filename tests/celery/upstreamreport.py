"""Compares the results of Celery's integration tests on raftnet with those on Redis."""

import collections
import dataclasses
from collections.abc import Mapping

from tests.celery.upstreamresults import Outcome, Result

LEAST_PERCENT = 95

_BACKEND_TESTS = "test_tasks.py::test_task_redis_result_backend"

# fmt: off
# Tests that look into the Redis backend. They are skipped on raftnet, and do not count.
NEED_REDIS = {
    f"{_BACKEND_TESTS}::test_ignoring_result_no_subscriptions":
        "lists Redis's pub/sub channels; it would pass on any other backend without testing it",
    f"{_BACKEND_TESTS}::test_asyncresult_forget_cancels_subscription":
        "expects a pub/sub channel in Redis for the result",
    f"{_BACKEND_TESTS}::test_asyncresult_get_cancels_subscription":
        "expects a pub/sub channel in Redis for the result",
    "test_canvas.py::test_chord::test_redis_subscribed_channels_leak":
        "counts Redis's pub/sub channels",
    "test_canvas.py::test_chord::test_chord_on_error":
        "reads the header's results from the sorted set that the Redis backend keeps",
}

# Why a test fails on raftnet. A name without [parameters] covers all cases of the test.
EXPLAINED = {
    "test_inspect.py::test_Inspect::test_scheduled":
        "A task waits for its ETA in the cluster, so no worker lists it (switching/celery.md).",
    "test_canvas.py::test_chain::test_chord_header_id_duplicated_on_rabbitmq_msg_duplication":
        "The test publishes its duplicate with a Signal object among the message's properties. "
        "JSON cannot encode that, so no duplicate is sent. The test xfails itself on Redis.",
    "test_canvas.py::test_chord::test_error_propagates_from_chord":
        "Celery stores no results for a group at the end of a chain if an earlier task fails, so "
        "get() times out. Celery marks this test as an expected failure on Redis.",
}
# fmt: on

_FAILURES = (Outcome.FAILED, Outcome.NOT_RUN)


def look_up(table: Mapping[str, str], test: str) -> str | None:
    """Return the entry for this case of a test, or else the entry for all its cases."""
    without_parameters = test.partition("[")[0]
    return table.get(test) or table.get(without_parameters)


@dataclasses.dataclass(frozen=True)
class Comparison:
    """The results of the same tests on both systems, by the tests' names."""

    redis: Mapping[str, Result]
    raftnet: Mapping[str, Result]

    @property
    def passed_on_redis(self) -> list[str]:
        return [test for test in self.raftnet if self.redis[test].outcome == Outcome.PASSED]

    @property
    def counted(self) -> list[str]:
        """The tests that pass on Redis and do not need it."""
        return [test for test in self.passed_on_redis if not look_up(NEED_REDIS, test)]

    @property
    def passed(self) -> list[str]:
        """The counted tests that pass on raftnet."""
        return [test for test in self.counted if self.raftnet[test].outcome == Outcome.PASSED]

    @property
    def percent(self) -> float:
        if not self.counted:
            return 0
        return 100 * len(self.passed) / len(self.counted)

    @property
    def failures(self) -> list[str]:
        """The tests that fail on raftnet, and the counted tests that it skips or xfails."""
        missed = set(self.counted) - set(self.passed)
        return [
            test
            for test, result in self.raftnet.items()
            if test in missed or result.outcome in _FAILURES
        ]

    @property
    def problems(self) -> list[str]:
        """The reasons why the requirement is not met."""
        problems = []
        if self.percent < LEAST_PERCENT:
            problems.append(f"fewer than {LEAST_PERCENT} % of the tests pass on raftnet")
        unexplained = [test for test in self.failures if not look_up(EXPLAINED, test)]
        if unexplained:
            problems.append(f"failures without an entry in EXPLAINED: {len(unexplained)}")
        if any(self.redis[test].outcome == Outcome.NOT_RUN for test in self.raftnet):
            problems.append("the run on Redis is incomplete; repeat it")
        return problems


def print_system(system: str, results: Mapping[str, Result]) -> None:
    """Print one system's counts, skips, xfails and reruns."""
    counts = collections.Counter(result.outcome for result in results.values())
    summary = ", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome)
    print(f"\n{system}: {len(results)} tests: {summary}")
    for outcome in (Outcome.SKIPPED, Outcome.XFAILED):
        tests_by_reason = collections.defaultdict(list)
        for result in results.values():
            if result.outcome == outcome:
                tests_by_reason[result.reason].append(result.test)
        for reason, tests in tests_by_reason.items():
            print(f"  {len(tests)} {outcome}: {reason}")
            for test in tests:
                print(f"    {test}")
    for result in results.values():
        if result.outcome == Outcome.PASSED and result.earlier_errors:
            print(f"  passed only on rerun {len(result.earlier_errors)}: {result.test}")
            print(f"    {result.earlier_errors[0]}")


def print_redis(results: Mapping[str, Result]) -> None:
    """Print the results on Redis, with the failures, which need no explanation."""
    print_system("Redis", results)
    for result in results.values():
        if result.outcome == Outcome.FAILED:
            print(f"  failed: {result.test}")
            print(f"    {result.reason}")


def print_comparison(comparison: Comparison) -> None:
    """Print the whole report."""
    print_redis({test: comparison.redis[test] for test in comparison.raftnet})
    print_system("raftnet", comparison.raftnet)

    print("\nTests that need Redis as the broker or backend:")
    for test in comparison.raftnet:
        reason = look_up(NEED_REDIS, test)
        if reason:
            print(f"  {test} ({comparison.redis[test].outcome} on Redis)")
            print(f"    {reason}")

    print(f"\nFailures on raftnet: {len(comparison.failures)}")
    for test in comparison.failures:
        result = comparison.raftnet[test]
        print(f"  {test} ({result.outcome}; {comparison.redis[test].outcome} on Redis)")
        print(f"    {result.reason}")
        print(f"    explanation: {look_up(EXPLAINED, test) or 'MISSING'}")

    passed_on_redis = len(comparison.passed_on_redis)
    counted = len(comparison.counted)
    print(f"\nPassed on Redis:       {passed_on_redis}")
    print(f"Of those, need Redis:  {passed_on_redis - counted}")
    print(
        f"Passed on raftnet:     {len(comparison.passed)} of {counted}, {comparison.percent:.1f} %"
    )
    for problem in comparison.problems:
        print(f"FAILED: {problem}")
