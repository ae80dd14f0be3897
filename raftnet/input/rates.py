"""Rates as people type them: `10`, `10/s`, `100/m`, `5/h`, `2/d`. A number alone is per second.

A queue stores its rate as a whole number of messages per day.
"""

import re

from raftnet.errors import MalformedError
from raftnet.input.quantities import read_time
from raftnet.input.quoting import shown

DAY_S = 86_400
RATE_FORMS = "10/s, 100/m, 5/h or 2/d"
RATE_MAX = 1_000_000_000  # per second
_RATE = r"(?ai)(\d+(?:\.\d*)?(?:e[+-]?\d\d?)?|\.\d+)(?: ?/ ?([a-z]+))?"
_TEXT_MAX = 40


def read_rate(rate: object) -> int:
    """Return the messages per day for a text, or for a number per second. 0 means unlimited.
    Raises MalformedError, also for a positive rate that would be rounded to 0."""
    count, period_s = _split(rate) if isinstance(rate, str) else (rate, 1.0)
    text = shown(rate)[:_TEXT_MAX]
    if isinstance(count, bool) or not isinstance(count, (int, float)) or not count >= 0:
        raise MalformedError(
            f"{text} is not a rate: use a form such as {RATE_FORMS}, or a number per second"
        )
    if count > RATE_MAX * period_s or 0 < count * DAY_S < 0.999 * period_s:
        raise MalformedError(
            f"the rate {text} is out of range: use 1/d to {RATE_MAX}/s, or 0 for no limit"
        )
    return round(count * DAY_S / period_s)


def _split(text: str) -> tuple[float | None, float]:
    """Return the count and the period in seconds. The count is None if the text is no rate."""
    found = re.fullmatch(_RATE, text.strip()) if len(text) <= _TEXT_MAX else None
    if found is None:
        return None, 1.0
    try:
        return float(found[1]), read_time(f"1{found[2] or 's'}")
    except MalformedError:
        return None, 1.0
