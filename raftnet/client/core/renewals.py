"""The rule that all renewals of locks and leases share: a failed one is retried soon."""

_RETRIES_PER_INTERVAL = 10


def retry_pause_s(interval_s: float) -> float:
    """Return the pause after a failed renewal, given the interval between successful ones."""
    return interval_s / _RETRIES_PER_INTERVAL
