"""The number from which ids, deliveries and versions continue if their last values are unknown.

The counters jump to this number after a restore, or after the loss of a shard (storage.md, Counters
after a restore). The number grows with the wall clock, at a rate that clusters are assumed to stay
below on average. Changing the rate or the epoch could put a later jump below an earlier one.
"""

_NUMBERS_PER_SECOND = 250_000
_EPOCH_S = 1_735_689_600  # the start of 2025, UTC
_END_S = 2_808_604_800  # the end of 2058; the clock reaches the limit in 2060

NUMBER_LIMIT = 2**48
NUMBERS_PER_DAY = 86_400 * _NUMBERS_PER_SECOND  # the jump if counters are ahead of the clock
DATES = "a date from 2025 to 2058"


def number_at(now_s: float) -> int | None:
    """Return the number from which the counters continue if they jump at this Unix time.

    Return None if the time is not in the years 2025 to 2058, because the clock must then be wrong.
    """
    if _EPOCH_S <= now_s < _END_S:
        return int((now_s - _EPOCH_S) * _NUMBERS_PER_SECOND)
    return None
