"""The rules for finding the leader and for backing off, without I/O.

A *link* is a client's connection to the leader, which reconnects by itself. To *dial* is to open a
connection to a node. The link reports each event here, and learns whether to leave its node and how
many seconds to pause. Times are those of `clock` (clocks.py).

After a lost connection the link tries the next node at once. If a follower names the leader, the
link goes there. Otherwise it asks the follower again at growing intervals, since the follower will
hear who is elected. A pause is a fraction of the outage so far. So it never makes an outage much
longer, and thousands of clients retry rarely in a long one.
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
_PAUSE_DIVISOR = 4  # a pause is the length of the outage so far, divided by this
STAY_S = 0.25  # a node without a leader for this long may itself be cut off
DIALS_MAX = 10  # the most dials of one link within DIAL_SPAN_S
DIAL_SPAN_S = 1.0
# The node's text for these errors includes advice, so the code's general meaning is not appended.
_CODES_WITH_ADVICE = (
    ErrorCode.UNAUTHENTICATED,
    ErrorCode.FORBIDDEN,
    ErrorCode.MOVED,
    ErrorCode.BAD_REQUEST,
)
_MEANING = {int(code): text for code, text in ERROR_MEANING.items()}


class _OtherShardError(FrameError):
    """The node belongs to another shard. That is no reason for the outage of the link's own shard,
    so it does not replace an earlier problem in error texts."""


class Step(NamedTuple):
    """The reaction to a refusal."""

    leaves: bool  # whether to close the connection
    pause_s: float


class FailureState:
    """The failures since the last answer. They decide the back-off and the text of an error."""

    __slots__ = ("disk_full", "expiry", "leaderless", "mismatch", "problem", "since")

    def __init__(self) -> None:
        self.since: float | None = None  # when the first failure happened
        self.problem = ""  # describes the newest failure, for the text of a NoAnswerError
        self.disk_full = False  # whether the newest refusal was DISK_FULL
        self.leaderless = ""  # the address of a running node that has no leader
        self.mismatch = ""  # describes a node with another secret, which may be the leader
        self.expiry = ""  # describes a follower by whose clock the token has expired

    def note(self, address: str, refusal: Refusal) -> None:
        """Record that the node at `address` refused a request."""
        error_name = requests.describe_error(refusal.code)
        problem = f"{address}: {error_name}"
        if refusal.text:
            problem += f": {refusal.text}"
        self.problem = problem
        self.disk_full = refusal.code == ErrorCode.DISK_FULL
        if refusal.code in RETRY_ELSEWHERE and not refusal.leader:
            self.leaderless = address
        else:
            self.leaderless = ""

    def usual_pause_s(self, now: float) -> float:
        """Return the back-off without jitter: a fraction of the outage so far, within limits."""
        if self.since is None:
            self.since = now
        outage_s = now - self.since
        return min(PAUSE_S_MAX, max(PAUSE_S_MIN, outage_s / _PAUSE_DIVISOR))

    def pause_s(self, now: float) -> float:
        """Return the back-off with jitter, so that clients do not all retry at once."""
        return self.usual_pause_s(now) * random.uniform(0.5, 1.0)

    def final(self, exchange: Exchange, refusal: Refusal) -> RaftnetError:
        """Return the error for a permanent refusal, which `note` has recorded."""
        text = self.problem
        if refusal.code not in _CODES_WITH_ADVICE:
            text += f" ({_MEANING.get(refusal.code, 'refused')})"
        return permanent_error(exchange, refusal.code, text, refusal.leader or None)

    def out_of_time(self, exchange: Exchange) -> RaftnetError:
        """Return the error for an exchange whose time limit is over."""
        details = self._details()
        was_not_executed = exchange.known
        if self.disk_full and was_not_executed:
            return RefusedError(ErrorCode.DISK_FULL, f"the request was not executed{details}")

        if self.mismatch:
            problem = self.mismatch
        elif self.leaderless:
            problem = "no leader"
        else:
            problem = self.problem or NO_ANSWER

        if was_not_executed:
            outcome = ""
            if exchange.resume is not None:  # "not executed" means nothing for a read
                outcome = " and was not executed"
            return NoAnswerError(
                f"the request timed out{outcome}{details}", known=True, problem=problem
            )
        return NoAnswerError(
            f"the request timed out and may have been executed (outcome unknown){details}",
            known=False,
            resume=exchange.resume,
            problem=problem,
        )

    def _details(self) -> str:
        """Return the recorded failures as a suffix for an error's text, or "" if there are none."""
        details = ""
        if self.leaderless and not self.problem.startswith(f"{self.leaderless}: "):
            details += f"; {self.leaderless} has no leader"
        if self.problem:
            details += f"; last error: {self.problem}"
        if self.mismatch:
            details += f"; {self.mismatch}"
        if self.expiry and self.expiry not in details:
            details += f"; {self.expiry}"
        return details


def permanent_error(exchange: Exchange, code: int, text: str, leader: str | None) -> RaftnetError:
    """Return the error for a refusal that a retry cannot fix.

    That is a RefusedError if the request was certainly not executed. If an earlier attempt may have
    been executed, it is a NoAnswerError.
    """
    if exchange.known:
        return RefusedError(code, text, leader)
    if code in (ErrorCode.SESSION_EXPIRED, ErrorCode.ALREADY_ACKNOWLEDGED):
        # the cluster has kept no reply, so resuming is pointless
        return NoAnswerError(
            f"the request may have been executed, but its outcome is no longer available: {text}",
            known=False,
        )
    error = NoAnswerError(
        f"the request may have been executed (outcome unknown): {text}",
        known=False,
        resume=exchange.resume,
    )
    error.__cause__ = RefusedError(code, text, leader)
    return error


class LeaderSearch:
    """One link's search for the leader."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.shards = ShardSearch(nodes)
        self.redirect = nodes.endpoint.redirect  # whether the link may follow redirects
        self.trouble = FailureState()
        self.is_healthy = True  # nothing went wrong since the last answer
        self.target: str | None = None  # the address from the last redirect
        self._dials: deque[float] = deque(maxlen=DIALS_MAX)  # times of the latest dials
        self._steps = 0  # failures and redirects since the last pause
        self._has_reported_unreachable = False  # to `nodes.nobody`, since the last answer
        self._connected_at = 0.0  # when the connection was made
        # By address: the type of the last dial's error. A successful dial clears it.
        self._failed_dials: dict[str, type[Exception]] = {}

    def answered(self) -> None:
        """Reset the failure state after an answer."""
        self.trouble = FailureState()
        self._has_reported_unreachable = False
        self.is_healthy = True

    def reset_backoff(self) -> None:
        """Make the next attempt count as the first. The last problem is kept for error texts."""
        self.trouble.since = None
        self._steps = 0
        self._failed_dials.clear()

    def outage_s(self, now: float) -> float:
        """Return the time since the first failure after the last answer."""
        if self.trouble.since is None:
            return 0.0
        return now - self.trouble.since

    # --- dialling

    def next_address(self) -> str:
        """Return the address to dial next: the target of the last redirect, which is used only
        once, or else the least recently left node."""
        target, self.target = self.target, None
        if target is None:
            return self.nodes.least_recently_left()
        return target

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
        """Record the error of a failed dial, and decide whether the client's credential is useless.

        Returns the error to give up with, or None to keep trying. The link gives up if every known
        node has been tried in vain, and some node's secret does not match the client's. A link that
        may not follow redirects also gives up if the token has expired on all of its nodes.
        `dial_s` is the time limit that the dial had.
        """
        failures = self._failed_dials
        addresses = {*self.nodes.servers, *self.nodes.learned}
        failures[address] = type(error)
        if isinstance(error, PinError):
            self.trouble.mismatch = str(mismatch(address, error))
        elif isinstance(error, ExpiredHereError):
            self.trouble.expiry = f"{address}: {error}"
            is_expired_everywhere = all(
                failures.get(node) is ExpiredHereError for node in addresses
            )
            if is_expired_everywhere and not self.redirect:
                failures.clear()
                return error.refusal(address)
        if not self._is_secret_wrong(addresses, dial_s):
            return None
        failures.clear()
        return RefusedError(ErrorCode.UNAUTHENTICATED, self.trouble.mismatch)

    def _is_secret_wrong(self, addresses: set[str], dial_s: float) -> bool:
        """Return whether the failed dials show that none of these nodes will accept the client."""
        failures = self._failed_dials
        mismatched = {address for address, kind in failures.items() if issubclass(kind, PinError)}
        has_tried_all = addresses <= failures.keys()
        if not mismatched or not has_tried_all:
            return False
        if any(issubclass(kind, TokenTooNewError) for kind in failures.values()):
            return False  # that node has the right secret, and may learn the token soon
        is_majority = 2 * len(mismatched & addresses) > len(addresses)
        if is_majority:
            return True
        # The other nodes may have the right secret, and only be slow, or down for now.
        may_be_slow = TimeoutError in failures.values() and not self.nodes.timeouts.is_long(dial_s)
        return not may_be_slow and not self.nodes.was_reached

    def not_reached(
        self, address: str, error: Exception, dial_s: float, now: float, deadline: float
    ) -> float:
        """Record a failed dial, and return the seconds to pause before the next one.

        If no node is reachable any more, this is reported to `nodes.nobody`. `dial_s` is the time
        limit that the dial had, and `deadline` that of the whole call.
        """
        if isinstance(error, TokenTooNewError):  # the node is up, and may have named the leader
            if self.redirect:
                leader_address = self.nodes.way_to(error.leader)
                if leader_address and not self.nodes.is_avoided(leader_address, now):
                    self.target = leader_address
            return self.failed(address, error, now, deadline, dialled=False)

        are_all_unreachable = self.nodes.not_reached(address, describe_os_error(error))
        # A timeout shows that a node is unreachable only if the dial had plenty of time.
        had_enough_time = now < deadline and self.nodes.timeouts.is_long(dial_s)
        is_conclusive = had_enough_time or not isinstance(error, TimeoutError)
        if are_all_unreachable and is_conclusive:
            self._report_unreachable(now, deadline)
        return self.failed(address, error, now, deadline)

    def _report_unreachable(self, now: float, deadline: float) -> None:
        """Tell `nodes.nobody` that no node is reachable, once per outage."""
        if self.nodes.nobody is not None and not self._has_reported_unreachable:
            self._has_reported_unreachable = True
            self.is_healthy = False
            self.nodes.nobody(
                f"no node is reachable ({self.nodes.why_unreached()}); retrying for "
                f"up to {max(0.0, deadline - now):.0f} s"
            )

    def stranger(self, met: Greeted) -> FrameError | None:
        """Check that the node on the new connection `met` belongs to the client's cluster.

        Returns None if it does, or if it has no cluster yet. Otherwise returns an error, after
        which the link tries another node. Raises RefusedError instead if the node is one of the
        given servers, and is not another shard of the same store.
        """
        nodes = self.nodes
        cluster_id = met.cluster_id
        if cluster_id == NO_CLUSTER:
            return None
        expected_id = nodes.pin(cluster_id)
        if cluster_id == expected_id:
            return None
        if excuse := self.shards.excuse(met):
            return _OtherShardError(excuse)
        problem = (
            f"{met.address} belongs to cluster {cluster_id.hex()}, but this client was "
            f"connected to cluster {expected_id.hex()}"
        )
        nodes.is_suspect = True
        if met.address not in nodes.servers:  # a former member's address
            return FrameError(problem)
        raise RefusedError(ErrorCode.WRONG_CLUSTER, f"{problem}: check the list of servers")

    def arrived(self, met: Greeted, now: float) -> None:
        """Record that the connection `met` was opened, with its round trip and the node's name."""
        nodes = self.nodes
        nodes.timeouts.sampled(met.address, met.round_trip_s, now)
        nodes.timeouts.greeted(met.round_trip_s)
        nodes.reached(met.address, met.name)
        self._connected_at = now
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
        """Record a failure of the node at `address`, and return the seconds to pause.

        With `dialled`, a dial has failed. Without it, an open connection closed, sent damaged data
        or timed out. `deadline` is that of the whole call. The pause is 0.0 until all nodes have
        been tried.
        """
        text = describe_os_error(error)
        if address not in text:
            text = f"{address}: {text}"
        in_time = now < deadline  # otherwise the call's own time limit ended
        explains_outage = in_time and not isinstance(error, _OtherShardError)
        if explains_outage or not self.trouble.problem:
            self.trouble.problem = text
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
        """Decide what to do after the node at `address` said that it is not the leader.

        `leader` is the leader that the node named, or "". The link goes to that leader, tries
        another node, or stays and asks this node again after a pause.
        """
        nodes = self.nodes
        self.is_healthy = False
        if leader and self.redirect:
            leader_address = nodes.way_to(leader)
            if leader_address != address:
                if not nodes.is_avoided(leader_address, now):
                    nodes.left(address, now)
                    if nodes.redirected is not None:
                        nodes.redirected(
                            f"{address} is not the leader; redirecting to {leader_address}"
                        )
                    self.target = leader_address
                    # A redirect counts as a step, because two nodes may name each other.
                    return Step(leaves=True, pause_s=self._step(now))
                # The leader's address has just failed. But a server that has never greeted may be
                # that leader, behind a mapped port.
                if nodes.has_unidentified_server(now):
                    nodes.left(address, now)
                    return Step(leaves=True, pause_s=self._step(now))

        pause_s = self.pause_s(now)
        stay_s = max(STAY_S, 2 * nodes.timeouts.round_trip_s(address))
        if now - self._connected_at > stay_s:
            nodes.left(address, now)
            return Step(leaves=True, pause_s=pause_s)
        return Step(leaves=False, pause_s=pause_s)

    def _step(self, now: float) -> float:
        """Count a move to another node, and return the seconds to pause before it. The link pauses
        only after it has made more moves than there are known nodes."""
        self.is_healthy = False
        if self.trouble.since is None:
            self.trouble.since = now
        self._steps += 1
        node_count = len(self.nodes.servers) + len(self.nodes.learned)
        if self._steps > node_count:
            return self.pause_s(now)
        return 0.0

    def pause_s(self, now: float) -> float:
        """Return the seconds to pause before the next attempt, and begin a new round of the
        nodes."""
        self._steps = 0
        self.is_healthy = False
        return self.trouble.pause_s(now)
