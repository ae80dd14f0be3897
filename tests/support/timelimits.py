"""Limits on time and CPU. They depend on the machine, so only `.ci/measure` judges them.

A test reports such a figure with `at_most` or `at_least` instead of asserting it. Neither raises,
so one missed limit does not hide the next. `.ci/measure` names a file in RAFTNET_MEASURE; each
figure is appended to it next to its limit, and a line that starts with MISSED fails the script.
Without the variable, both functions do nothing.
"""

import os
import unittest

VARIABLE = "RAFTNET_MEASURE"

# For a test that checks nothing but a time.
only_measured = unittest.skipUnless(VARIABLE in os.environ, ".ci/measure runs it")


def at_most(name: str, figure: float, limit: float, unit: str = "") -> None:
    """Report a figure that must not exceed its limit."""
    _report(figure <= limit, f"{name}: {_text(figure, unit)} (at most {_text(limit, unit)})")


def at_least(name: str, figure: float, limit: float, unit: str = "") -> None:
    """Report a figure that must reach its limit."""
    _report(figure >= limit, f"{name}: {_text(figure, unit)} (at least {_text(limit, unit)})")


def _text(number: float, unit: str) -> str:
    digits = f"{number:,.0f}" if abs(number) >= 1000 else f"{number:.3g}"
    return f"{digits} {unit}".rstrip()


def _report(met: bool, text: str) -> None:
    if VARIABLE in os.environ:
        with open(os.environ[VARIABLE], "a", encoding="utf-8") as report:
            report.write(f"{'met' if met else 'MISSED':<7}{text}\n")
