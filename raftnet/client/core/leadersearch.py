"""The rules for finding the leader and for backing off, without I/O.

A link reports what happened, and learns whether to leave its node and how many seconds to pause.
Times are those of `clock` (clocks.py).

After a lost connection the link tries the next node at once. A follower is left for the leader that
it names, or else asked again at growing intervals, since it will hear who is elected. A pause is a
fraction of the outage so far. So it never makes an outage much longer, and thousands of clients
retry rarely in a long one.
"""

import math
import random
from collections import deque
from typing import NamedTuple

from raftnet.client.core.authentication import (
    ExpiredHereError,
    TokenTooNewError,
    mismatch,
)
from raftnet.client.core.exchange import Exchange
from raftnet.client.core.networkerrors import NO_ANSWER, describe_os_error
from raftnet.client.core.nodes import AVOID_S, Nodes
from raftnet.client.core.session import RETRY_ELSEWHERE, Refusal
from raftnet.client.core.shardsearch import Greeted, ShardSearch
from raftnet.errors import (
    ERROR_MEANING,
    ErrorCode,
    FrameError,
    NoAnswerError,
    PinError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire import requests
from raftnet.wire.requests import NO_CLUSTER

PAUSE_S_MIN = 0.002  # between two tries
PAUSE_S_MAX = 0.5
_PAUSE_PART = 4  # a pause is the length of the outage so far, divided by this
STAY_S = 0.25  # a node without a leader for this long may itself be cut off
DIALS_MAX = 10  # in DIAL_SPAN_S
DIAL_SPAN_S = 1.0
_ADVISING = (
    ErrorCode.UNAUTHENTICATED,
    ErrorCode.FORBIDDEN,
    ErrorCode.MOVED,  # in their texts
    ErrorCode.BAD_REQUEST,
)
_MEANING = {int(code): text for code, text in ERROR_MEANING.items()}


class _OtherShardError(FrameError):
    """The node is of another shard, which does not explain why this one fails."""


class Step(NamedTuple):
    """The reaction to a refusal."""

    leaves: bool  # whether to close the connection
    pause_s: float


class FailureState:
    """The failures since the last answer."""

    __slots__ = ("disk_full", "expiry", "leaderless", "mismatch", "problem", "since")

    def __init__(self) -> None:
        self.since: float | None = None  # when the first one happened
        self.problem = ""  # the newest, for the text of a NoAnswerError
        self.disk_full = False
        self.leaderless = ""  # the address of a running node that has no leader
        self.mismatch = ""  # about a node with another secret; it may be the leader
        self.expiry = ""  # about a follower by whose clock the token has expired

    def note(self, address: str, refusal: Refusal) -> None:
        """Record that the node at `address` refused a request."""
        name = requests.describe_error(refusal.code)
        self.problem = f"{address}: {name}" + (f": {refusal.text}" if refusal.text else "")
        self.disk_full = refusal.code == ErrorCode.DISK_FULL
        has_no_leader = refusal.code in RETRY_ELSEWHERE and not refusal.leader
        self.leaderless = address if has_no_leader else ""

    def usual_pause_s(self, now: float) -> float:
        """Return the back-off without jitter."""
        if self.since is None:
            self.since = now
        return min(PAUSE_S_MAX, max(PAUSE_S_MIN, (now - self.since) / _PAUSE_PART))

    def pause_s(self, now: float) -> float:
        """Return the back-off with jitter, so that clients do not all retry at once."""
        return self.usual_pause_s(now) * random.uniform(0.5, 1.0)

    def final(self, exchange: Exchange, refusal: Refusal) -> RaftnetError:
        """Return the error for a permanent refusal, which `note` has recorded."""
        text = self.problem
        if refusal.code not in _ADVISING:
            text += f" ({_MEANING.get(refusal.code, 'refused')})"
        return permanent_error(exchange, refusal.code, text, refusal.leader or None)

    def out_of_time(self, exchange: Exchange) -> RaftnetError:
        """Return the error for an exchange whose time limit is over."""
        last = f"; last error: {self.problem}" if self.problem else ""
        if self.leaderless and not self.problem.startswith(f"{self.leaderless}: "):
            last = f"; {self.leaderless} has no leader{last}"
        last += f"; {self.mismatch}" if self.mismatch else ""
        last += f"; {self.expiry}" if self.expiry not in last else ""
        if self.disk_full and exchange.known:
            return RefusedError(ErrorCode.DISK_FULL, f"the request was not executed{last}")
        problem = self.mismatch or ("no leader" if self.leaderless else self.problem or NO_ANSWER)
        if exchange.known:
            # "not executed" means nothing for a read
            surely = "" if exchange.resume is None else " and was not executed"
            return NoAnswerError(f"the request timed out{surely}{last}", True, problem=problem)
        return NoAnswerError(
            f"the request timed out and may have been executed (outcome unknown){last}",
            False,
            exchange.resume,
            problem,
        )


def permanent_error(exchange: Exchange, code: int, text: str, leader: str | None) -> RaftnetError:
    """Return the error for a refusal that a retry cannot fix."""
    if exchange.known:
        return RefusedError(code, text, leader)
    if code in (ErrorCode.SESSION_EXPIRED, ErrorCode.ALREADY_ACKNOWLEDGED):
        # the cluster has kept no reply, so resuming is pointless
        return NoAnswerError(
            f"the request may have been executed, but its outcome is no longer available: {text}",
            False,
        )
    error = NoAnswerError(
        f"the request may have been executed (outcome unknown): {text}", False, exchange.resume
    )
    error.__cause__ = RefusedError(code, text, leader)
    return error


class LeaderSearch:
    """One link's search for the leader."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.shards = ShardSearch(nodes)
        self.redirect = nodes.endpoint.redirect
        self.trouble = FailureState()
        self.is_healthy = True  # nothing went wrong since the last answer
        self.target: str | None = None  # the address from the last redirect
        self._dials: deque[float] = deque(maxlen=DIALS_MAX)  # times of the latest dials
        self._steps = 0  # failures and redirects since the last pause
        self._told = False  # `nobody` was called since the last answer
        self._arrived = 0.0  # when the connection was made
        self._failed_dials: dict[str, type[Exception]] = {}  # since a node last let us in

    def answered(self) -> None:
        """Reset the failure state after an answer."""
        self.trouble, self._told, self.is_healthy = FailureState(), False, True

    def reset_backoff(self) -> None:
        """Make the next attempt count as the first. The last problem is kept for error texts."""
        self.trouble.since = None
        self._steps = 0
        self._failed_dials.clear()

    def outage_s(self, now: float) -> float:
        """Return the time since the first failure after the last answer."""
        return 0.0 if self.trouble.since is None else now - self.trouble.since

    # --- dialling

    def next_address(self) -> str:
        """Return the target of the last redirect, or else the least recently left node."""
        target, self.target = self.target, None
        return self.nodes.least_recently_left() if target is None else target

    def dial_delay_s(self, now: float) -> float:
        """Return how long to wait to stay within DIALS_MAX dials per DIAL_SPAN_S."""
        dials = self._dials
        if len(dials) < DIALS_MAX:
            return 0.0
        return max(0.0, dials[0] + DIAL_SPAN_S - now)

    def dialling(self, now: float) -> None:
        """Record the start of a dial."""
        self._dials.append(now)

    def locked_out(self, address: str, error: Exception, dial_s: float) -> RefusedError | None:
        """Take the error of a failed dial. Returns the error to give up with if every known node
        has been tried in vain, and some node's secret does not match the client's. A link that
        may not go to the leader also gives up if the token has expired on all of its nodes."""
        failed, known = self._failed_dials, {*self.nodes.servers, *self.nodes.learned}
        failed[address] = type(error)
        if isinstance(error, PinError):
            self.trouble.mismatch = str(mismatch(address, error))
        elif isinstance(error, ExpiredHereError):
            self.trouble.expiry = f"{address}: {error}"
            if not self.redirect and all(failed.get(each) is ExpiredHereError for each in known):
                failed.clear()
                return error.refusal(address)
        mismatched = {each for each, kind in failed.items() if issubclass(kind, PinError)}
        if (
            not mismatched
            or not known <= failed.keys()
            or any(issubclass(kind, TokenTooNewError) for kind in failed.values())
        ):
            return None
        if 2 * len(mismatched & known) <= len(known):
            may_be_slow = TimeoutError in failed.values() and not self.nodes.timeouts.is_long(
                dial_s
            )
            if may_be_slow or self.nodes.was_reached:  # then the others are only down for now
                return None
        failed.clear()
        return RefusedError(ErrorCode.UNAUTHENTICATED, self.trouble.mismatch)

    def not_reached(
        self, address: str, error: Exception, dial_s: float, now: float, deadline: float
    ) -> float:
        """Record a failed dial, which had `dial_s` or until `deadline`. Returns the pause."""
        if isinstance(error, TokenTooNewError):
            way = self.nodes.way_to(error.leader) if self.redirect else ""
            if way and not self.nodes.is_avoided(way, now):
                self.target = way
            return self.failed(address, error, now, deadline, dialled=False)
        nobody = self.nodes.not_reached(address, describe_os_error(error))
        waited = now < deadline and self.nodes.timeouts.is_long(dial_s)
        if nobody and (waited or not isinstance(error, TimeoutError)):
            self._report_unreachable(now, deadline)
        return self.failed(address, error, now, deadline)

    def _report_unreachable(self, now: float, deadline: float) -> None:
        if self.nodes.nobody is not None and not self._told:
            self._told, self.is_healthy = True, False
            self.nodes.nobody(
                f"no node is reachable ({self.nodes.why_unreached()}); retrying for "
                f"up to {max(0.0, deadline - now):.0f} s"
            )

    def stranger(self, met: Greeted) -> FrameError | None:
        """Return an error if the node belongs to another cluster, else None. Raises RefusedError
        instead if that node is one of the given servers, and not of the same store."""
        theirs, nodes = met.cluster_id, self.nodes
        if theirs == NO_CLUSTER:
            return None
        pinned = nodes.pin(theirs)
        if theirs == pinned:
            return None
        if excuse := self.shards.excuse(met):
            return _OtherShardError(excuse)
        problem = (
            f"{met.address} belongs to cluster {theirs.hex()}, but this client was "
            f"connected to cluster {pinned.hex()}"
        )
        nodes.is_suspect = True
        if met.address not in nodes.servers:  # a former member's address
            return FrameError(problem)
        raise RefusedError(ErrorCode.WRONG_CLUSTER, f"{problem}: check the list of servers")

    def arrived(self, met: Greeted, now: float) -> None:
        """Record a new connection."""
        nodes = self.nodes
        nodes.timeouts.sampled(met.address, met.round_trip_s, now)
        nodes.timeouts.greeted(met.round_trip_s)
        nodes.reached(met.address, met.name)
        self._arrived = now
        self._failed_dials.clear()

    # --- reacting to failures

    def refused(self, address: str, refusal: Refusal) -> None:
        """Record that the node at `address` refused a request."""
        self.trouble.note(address, refusal)
        self.is_healthy = False

    def failed(
        self,
        address: str,
        error: Exception,
        now: float,
        deadline: float = math.inf,
        dialled: bool = True,
    ) -> float:
        """Record a failed dial, or (if not `dialled`) a connection that closed, sent damaged data
        or timed out. Returns the pause, which is 0.0 until all nodes have been tried."""
        text = describe_os_error(error)
        in_time = now < deadline  # otherwise the call's own time limit ended
        if in_time and not isinstance(error, _OtherShardError) or not self.trouble.problem:
            self.trouble.problem = text if address in text else f"{address}: {text}"
        if in_time and address == self.trouble.leaderless:
            self.trouble.leaderless = ""
        nodes = self.nodes
        nodes.left(address, now)
        if isinstance(error, TimeoutError):
            if in_time:  # otherwise the node did not get its full time
                nodes.timeouts.too_late(address)
            nodes.avoid(address, now + AVOID_S)
        elif dialled:  # other nodes may still name it as the leader
            nodes.avoid(address, now + self.trouble.usual_pause_s(now))
        return self._step(now)

    def not_leader(self, address: str, leader: str, now: float) -> Step:
        """Decide whether to go to the leader that a follower names, or to ask that node again."""
        nodes = self.nodes
        self.is_healthy = False
        if leader and self.redirect:
            way = nodes.way_to(leader)
            if way != address and nodes.is_avoided(way, now):
                if nodes.has_unidentified_server(now):  # the leader, behind a mapped port?
                    nodes.left(address, now)
                    return Step(True, self._step(now))
            elif way != address:
                nodes.left(address, now)
                if nodes.redirected is not None:
                    nodes.redirected(f"{address} is not the leader; redirecting to {way}")
                self.target = way
                return Step(True, self._step(now))  # two nodes may name each other
        pause_s = self.pause_s(now)
        if now - self._arrived > max(STAY_S, 2 * nodes.timeouts.round_trip_s(address)):
            nodes.left(address, now)
            return Step(True, pause_s)
        return Step(False, pause_s)

    def _step(self, now: float) -> float:
        self.is_healthy = False
        if self.trouble.since is None:
            self.trouble.since = now
        self._steps += 1
        nodes = self.nodes
        return self.pause_s(now) if self._steps > len(nodes.servers) + len(nodes.learned) else 0.0

    def pause_s(self, now: float) -> float:
        """Return the pause before the next attempt."""
        self._steps, self.is_healthy = 0, False
        return self.trouble.pause_s(now)
