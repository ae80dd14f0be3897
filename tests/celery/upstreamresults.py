"""The file in which upstreamplugin.py hands the outcome of each test to long_upstream.py.

It has one line of JSON for each attempt, so the results survive a run that is killed.
"""

import dataclasses
import enum
import json
from pathlib import Path


class Outcome(enum.StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"
    XFAILED = "xfailed"
    NOT_RUN = "not run"


@dataclasses.dataclass(frozen=True)
class Result:
    test: str  # such as test_canvas.py::test_chord::test_generator[3]
    outcome: Outcome
    reason: str = ""  # one line: the error, or the reason for a skip or an xfail
    earlier_errors: tuple[str, ...] = ()  # of the attempts before a rerun


def append(path: Path, result: Result) -> None:
    """Record one attempt."""
    fields = {"test": result.test, "outcome": result.outcome, "reason": result.reason}
    with path.open("a", encoding="utf-8") as file:
        file.write(json.dumps(fields) + "\n")


def read(path: Path) -> dict[str, Result]:
    """Return the last attempt of each test, by the test's name."""
    results: dict[str, Result] = {}
    for line in path.read_text("utf-8").splitlines():
        fields = json.loads(line)
        test = fields["test"]
        earlier = results.get(test)
        errors: tuple[str, ...] = ()
        if earlier is not None and earlier.outcome == Outcome.FAILED:
            errors = (*earlier.earlier_errors, earlier.reason)
        results[test] = Result(test, Outcome(fields["outcome"]), fields["reason"], errors)
    return results
