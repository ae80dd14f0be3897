"""RetryRule: which errors a consumer retries. Worker pools and consume() loops share it.

A request that has timed out may have been executed. It is *resumed*: sent again in the same
session, so that it is executed at most once. With a new request instead, the messages of the first
lease would be held by nobody, and lose an attempt. After any other transient error, nothing was
executed or the outcome is lost, so the caller sends a new request.

In a NoAnswerError, `known` says that the request was certainly not executed. `problem` is the cause
of a timeout, such as "no leader", and is empty for other errors.
"""

from collections.abc import Callable

from raftnet.client.calls.operation import OPERATION_AT
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.routes import Routes
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.wire.slots import slot_of, subjects_of

PAUSE_S_MIN = 0.5  # back-off after a refusal; it doubles
PAUSE_S_MAX = 30.0
_REPEAT_S = 10.0  # requests that fail together are reported once
_TRANSIENT_CODES = {
    ErrorCode.DISK_FULL,
    ErrorCode.FULL,
    ErrorCode.SESSION_LIMIT,
    ErrorCode.SESSION_EXPIRED,
    ErrorCode.BUSY,
    ErrorCode.NOT_READY,
    ErrorCode.NOT_LEADER,
    ErrorCode.LEADERSHIP_LOST,
    ErrorCode.OUT_OF_ORDER,
}
_TRANSIENT_LIMITS = {"leases_max", "waiters_max"}


def is_transient(error: NoAnswerError | RefusedError) -> bool:
    """Return whether the same request may succeed later: after an election, for example, or once an
    operator has freed disk space."""
    return (
        isinstance(error, NoAnswerError)
        or error.code in _TRANSIENT_CODES
        or error.limit in _TRANSIENT_LIMITS  # the name of the limit that the request has hit
    )


def may_heal(error: Exception) -> bool:
    """Return whether a failed request may succeed later."""
    return isinstance(error, NoAnswerError) or (
        isinstance(error, RefusedError) and is_transient(error)
    )


class RetryRule:
    """The retries of one pool or loop. `say` gets a line about each problem."""

    def __init__(self, routes: Routes, say: Callable[[str], None]) -> None:
        self._routes = routes
        self._say = say
        self._reported = ("", 0.0)  # the last reported line, and its time by `clock`

    def resumes(self, command: bytes, error: NoAnswerError, shard: Nodes) -> bool:
        """Return whether to keep asking this shard for the outcome of a command. If so, also report
        the outage.

        Returns False if a queue or key of the command now belongs to another shard, because the old
        shard may never answer again.
        """
        if error.known or not error.problem:  # certainly not executed, or not a timeout
            return False
        for subject in subjects_of(command[OPERATION_AT:]):
            if self._routes.owner_of(slot_of(subject)) is not shard:
                return False
        # This reports the outage. It does not sleep, and the pause that it returns is not needed.
        self.pause_after(error, last_pause_s=0.0)
        return True

    def pause_after(self, error: NoAnswerError | RefusedError, last_pause_s: float) -> float:
        """Report a transient error, and return how long to wait before the next request. The pause
        doubles with each refusal. After a NoAnswerError it is 0."""
        if isinstance(error, RefusedError):
            self.report(f"{error}; retrying")
            return min(max(2 * last_pause_s, PAUSE_S_MIN), PAUSE_S_MAX)
        # Report nothing if the token was refused or the cluster was replaced. The next request
        # raises that error anyway.
        if is_shut_out(error.__cause__):
            return 0.0
        if error.problem:
            self.report(f"cluster unavailable ({error.problem}); retrying")
        else:
            self.report(f"{error}; retrying")
        return 0.0

    def report(self, text: str) -> None:
        """Pass a line to `say`, unless it repeats the last line within _REPEAT_S."""
        last_text, reported_at = self._reported
        if text != last_text or clock() > reported_at + _REPEAT_S:
            self._reported = text, clock()
            self._say(text)
