"""The ending of an attempt, for each cause and policy."""

import unittest

from raftnet.client import ErrorCode, RefusedError, Reject, Retry, SoftTimeLimit
from raftnet.workers.attempts import Cause, Policy, ending_of

BACKOFF, AT_ONCE, DEAD, FREE = ("nack", None), ("nack", 0), ("reject", 0), ("release", 0)
# The cause, the exception, the ending, and the ending after the last retry if that differs.
TABLE = [
    (Cause.RETURNED, None, ("ack", 0), None),
    (Cause.RAISED, ValueError(), BACKOFF, DEAD),
    (Cause.RAISED, SystemExit(3), BACKOFF, DEAD),
    (Cause.RAISED, Retry(60), ("nack", 60), None),
    (Cause.RAISED, Reject(), DEAD, None),
    (Cause.RAISED, RefusedError(ErrorCode.FULL, "full"), ("release", 2), None),
    (Cause.UNABLE, LookupError(), BACKOFF, None),
    (Cause.UNABLE, Reject(), DEAD, None),
    (Cause.CRASHED, Exception(), BACKOFF, None),
    (Cause.TIME_LIMIT, Reject(), BACKOFF, None),
    (Cause.SHUTDOWN, None, AT_ONCE, None),
    (Cause.INTERRUPTED, None, AT_ONCE, None),
    (Cause.BYSTANDER, None, FREE, None),
    (Cause.BESIDE_CANCELLED, None, FREE, None),
    (Cause.CANCELLED, ValueError(), ("release", 60), None),
    (Cause.SOFT_LIMIT, SoftTimeLimit(), BACKOFF, DEAD),
    (Cause.LOST, None, AT_ONCE, None),
    (Cause.UNKNOWN_TASK, LookupError(), BACKOFF, None),
    (Cause.RELEASED_ITSELF, None, FREE, None),
    (Cause.NOT_STARTED, None, FREE, None),
]


class Endings(unittest.TestCase):
    def test_each_cause_with_each_policy(self):
        self.assertEqual({row[0] for row in TABLE}, set(Cause))
        for cause, error, usual, last in TABLE:
            with self.subTest(cause=cause, error=error):
                self.assertEqual(
                    [ending_of(cause, error, Policy(retries), 3)[:2] for retries in (None, 3, 2)],
                    [usual, usual, last or usual],
                )
