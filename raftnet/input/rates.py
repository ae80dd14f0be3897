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
    """Return a rate as messages per day, where 0 means unlimited.

    `rate` is a text such as "100/m", or a number of messages per second.

    Raise MalformedError for an invalid rate, including a positive one below one message per day.
    """
    count = rate
    period_s = 1.0
    if isinstance(rate, str):
        count, period_s = _count_and_period(rate)
    text = shown(rate)[:_TEXT_MAX]
    # `not count >= 0` also refuses nan.
    if isinstance(count, bool) or not isinstance(count, (int, float)) or not count >= 0:
        raise MalformedError(
            f"{text} is not a rate: use a form such as {RATE_FORMS}, or a number per second"
        )
    is_too_high = count > RATE_MAX * period_s
    # The minimum is one message per day. The factor 0.999 accepts that rate if it was rounded down.
    is_too_low = 0 < count * DAY_S < 0.999 * period_s
    if is_too_high or is_too_low:
        raise MalformedError(
            f"the rate {text} is out of range: use 1/d to {RATE_MAX}/s, or 0 for no limit"
        )
    return round(count * DAY_S / period_s)


def _count_and_period(text: str) -> tuple[float | None, float]:
    """Split a rate into its count and its period in seconds: "100/m" becomes (100.0, 60.0).

    The count is None if the text is not a rate.
    """
    if len(text) > _TEXT_MAX:
        return None, 1.0
    match = re.fullmatch(_RATE, text.strip())
    if match is None:
        return None, 1.0
    count, unit = match.groups(default="s")
    try:
        return float(count), read_time(f"1{unit}")
    except MalformedError:
        return None, 1.0
