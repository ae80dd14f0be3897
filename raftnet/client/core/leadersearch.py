"""The rules for finding the leader and for backing off, without I/O.

A *link* is a client's connection to the leader, which reconnects by itself. To *dial* is to open a
connection to a node. The link reports each event here, and learns whether to *leave* its node for
another, and how many seconds to pause. Times are those of `clock` (clocks.py).

After a lost connection the link tries the next node at once. If a follower names the leader, the
link goes there. Otherwise it asks the follower again at growing intervals, since the follower will
hear who is elected. A pause is a fraction of the outage so far. So it never makes an outage much
longer, and thousands of clients retry rarely in a long one.

An *exchange* is a request in flight. Its outcome is `known` if it was certainly not executed. Its
`resume` token lets a caller ask for the outcome later, and is None for a read.
"""

import math
import random
from collections import deque
from collections.abc import Hashable
from typing import NamedTuple

from raftnet.client.core import silences
from raftnet.client.core.authentication import (
    EmptyNodeError,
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
from raftnet.wire.greeting import Sharding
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


class _BystanderError(FrameError):
    """The node belongs to another shard, or is empty. That is no reason for the outage of the
    link's own cluster, so it does not replace an earlier problem in error texts."""


class Step(NamedTuple):
    """The reaction to a refusal."""

    leaves: bool  # whether to close the connection
    pause_s: float


class FailureState:
    """The failures since the last answer. They decide the back-off and the text of an error."""

    __slots__ = ("disk_full", "expiry", "leaderless", "mismatch", "passed_over", "problem", "since")

    def __init__(self) -> None:
        self.since: float | None = None  # when the first failure happened
        self.problem = ""  # describes the newest failure, for the text of a NoAnswerError
        self.disk_full = False  # whether the newest refusal was DISK_FULL
        self.leaderless = ""  # the address of a running node that has no leader
        self.passed_over = ""  # the address of an empty node, which is not in the client's cluster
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
        # `leaderless` gets the address if this node is not the leader, and knows of none.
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
        """Return the error for a permanent refusal. The caller must first pass the refusal to
        `note`, which composes the text."""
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

        # `problem` is the short cause, which the error carries as an attribute. A node with another
        # secret comes first, because it may be the leader that the client cannot find.
        wrong_secret_text = self.mismatch
        if wrong_secret_text:
            problem = wrong_secret_text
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
        # Mention a node without a leader, unless the last error is about that node anyway.
        leaderless_address = self.leaderless
        if leaderless_address and not self.problem.startswith(f"{leaderless_address}: "):
            details += f"; {leaderless_address} has no leader"
        if self.problem:
            details += f"; last error: {self.problem}"
        if self.mismatch:  # a node has another secret than the client
            details += f"; {self.mismatch}"
        if self.expiry and self.expiry not in details:  # a follower found the token expired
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
    """One link's search for the leader.

    `nodes` has the addresses: the `servers` that the client was given, and further members that it
    has `learned` from replies. `trouble` has the failures since the last answer.
    """

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.shards = ShardSearch(nodes)  # the part of the search that deals with a sharded store
        self.redirect = nodes.endpoint.redirect  # a flag: whether the link follows redirects
        self.trouble = FailureState()
        self.is_healthy = True  # nothing went wrong since the last answer
        self.target: str | None = None  # the address to dial next, as after a redirect
        # About the winner of the latest race: its IP address and port, and whether its host name
        # has further IP addresses.
        self.socket_address: Hashable = None
        self.name_has_several_ips = False
        self._dials: deque[float] = deque(maxlen=DIALS_MAX)  # times of the latest dials
        self._nodes_tried_since_pause = 0  # failures and redirects since the last pause
        self._has_reported_unreachable = False  # whether the program was told of this outage
        self._connected_at = 0.0  # when the connection was made
        # By address: the type of the last dial's error. A successful dial clears it.
        self._failed_dials: dict[str, type[Exception]] = {}
        self._failed_winners: set[Hashable] = set()  # the socket addresses of those that answered

    def answered(self) -> None:
        """Reset the failure state after an answer."""
        self.trouble = FailureState()
        self._has_reported_unreachable = False
        self.is_healthy = True

    def reset_backoff(self) -> None:
        """Make the next attempt count as the first. The last problem is kept for error texts."""
        self.trouble.since = None
        self._nodes_tried_since_pause = 0
        self._forget_failed_dials()

    def _forget_failed_dials(self) -> None:
        self._failed_dials.clear()
        self._failed_winners.clear()

    def outage_s(self, now: float) -> float:
        """Return the time since the first failure after the last answer."""
        if self.trouble.since is None:
            return 0.0
        return now - self.trouble.since

    # --- dialling

    @property
    def has_alternative(self) -> bool:
        """Whether the link could dial something else than the winner of the latest race."""
        return self.redirect and (self.name_has_several_ips or not self.nodes.only_one)

    def next_address(self) -> str:
        """Return the address to dial next: the target of the last redirect, which is used only
        once, or else the least recently left node."""
        target, self.target = self.target, None
        if target is None:
            return self.nodes.least_recently_left()
        return target

    def dial_delay_s(self, now: float) -> float:
        """Return how long to wait, so that there are at most DIALS_MAX dials within DIAL_SPAN_S."""
        dials = self._dials
        if len(dials) < DIALS_MAX:
            return 0.0
        # `dials` has the start times of the last DIALS_MAX dials, the oldest first.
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
        has_tried_all = self._note_failed_dial(address, error)
        if isinstance(error, PinError):  # the node's secret does not match the client's
            self.trouble.mismatch = str(mismatch(address, error))
        elif isinstance(error, ExpiredHereError):  # by this follower's clock, the token has expired
            self.trouble.expiry = f"{address}: {error}"
            is_expired_everywhere = all(
                failures.get(node) is ExpiredHereError for node in addresses
            )
            if is_expired_everywhere and not self.redirect:
                self._forget_failed_dials()
                return error.refusal(address)
        if not has_tried_all or not self._is_secret_wrong(addresses, dial_s):
            return None
        self._forget_failed_dials()
        return RefusedError(ErrorCode.UNAUTHENTICATED, self.trouble.mismatch)

    def _note_failed_dial(self, address: str, error: Exception) -> bool:
        """Record the error of a dial, and return whether every known node has been tried in vain.

        The IP addresses of a host name take turns, so they have all been tried once one of them
        answers for the second time.
        """
        self._failed_dials[address] = type(error)
        winner = self.socket_address
        if winner is not None and self.name_has_several_ips and winner not in self._failed_winners:
            self._failed_winners.add(winner)
            return False
        return {*self.nodes.servers, *self.nodes.learned} <= self._failed_dials.keys()

    def _is_secret_wrong(self, addresses: set[str], dial_s: float) -> bool:
        """Return whether the failed dials show that the client has the wrong secret for these
        nodes.

        At least one node must have another secret (PinError). The result is False if some node has
        the right secret, but does not know the token yet. Otherwise it is True if most nodes have
        another secret.

        If only a minority has another secret, the client gives up only if no node has ever let it
        in, and no node may just have been slow. `dial_s` is the time limit that the dial had.
        """
        failures = self._failed_dials
        mismatched = {address for address, kind in failures.items() if issubclass(kind, PinError)}
        if not mismatched:
            return False
        if any(issubclass(kind, TokenTooNewError) for kind in failures.values()):
            return False  # that node has the right secret, and may learn the token soon
        is_majority = 2 * len(mismatched & addresses) > len(addresses)
        if is_majority:
            return True
        # The other nodes may have the right secret, and only be slow, or down for now. A time limit
        # `is_long` if it suffices even on a slow network that loses packets.
        may_be_slow = TimeoutError in failures.values() and not self.nodes.timeouts.is_long(dial_s)
        if may_be_slow:
            return False
        was_ever_let_in = self.nodes.was_reached
        return not was_ever_let_in

    def not_reached(
        self, address: str, error: Exception, dial_s: float, now: float, deadline: float
    ) -> float:
        """Record a failed dial, and return the seconds to pause before the next one.

        If no node is reachable any more, the program is told through a callback. `dial_s` is the
        time limit that the dial had, and `deadline` that of the whole call.
        """
        if isinstance(error, TokenTooNewError):
            # The node is up, but cannot accept the token yet. If it named the leader, dial that.
            follows_redirects = self.redirect
            if follows_redirects:
                leader_address = self.nodes.way_to(error.leader)
                if leader_address and not self.nodes.is_avoided(leader_address, now):
                    self.target = leader_address
            # With `dialled=False`, redirects to this node are still followed.
            return self.failed(address, error, now, deadline, dialled=False)

        are_all_unreachable = self.nodes.not_reached(address, describe_os_error(error))
        # A timeout shows that a node is unreachable only if the dial had a long time limit, and was
        # not cut short by the call's deadline.
        had_enough_time = now < deadline and self.nodes.timeouts.is_long(dial_s)
        is_conclusive = had_enough_time or not isinstance(error, TimeoutError)
        has_untried_ips = self.socket_address is not None and self.name_has_several_ips
        if are_all_unreachable and is_conclusive and not has_untried_ips:
            self._report_unreachable(now, deadline)
        return self.failed(address, error, now, deadline)

    def _report_unreachable(self, now: float, deadline: float) -> None:
        """Tell the program that no node is reachable, once per outage. `nodes.nobody` is its
        optional callback for that."""
        if self.nodes.nobody is not None and not self._has_reported_unreachable:
            self._has_reported_unreachable = True
            self.is_healthy = False
            self.nodes.nobody(
                f"no node is reachable ({self.nodes.why_unreached()}); retrying for "
                f"up to {max(0.0, deadline - now):.0f} s"
            )

    def stranger(self, met: Greeted) -> FrameError | None:
        """Return an error if the node on the new connection `met` is not in the client's cluster.

        The link then tries another node. Returns None if the node is in the cluster, or waits to
        join one. Raises RefusedError if the user gave this address, and its node is in an unrelated
        cluster, as after a restore. An empty node is passed over instead (choice.py).
        """
        nodes = self.nodes
        cluster_id = met.cluster_id
        is_empty = met.sharding == Sharding.UNUSED
        if cluster_id == NO_CLUSTER:
            # By the time that a request arrives, this node may serve a cluster of its own.
            if is_empty and self.redirect:
                return self._pass_over(met.address, "is about to create a new cluster")
            return None
        expected_id = nodes.pin(cluster_id)  # the first cluster that the client has met
        if cluster_id == expected_id:
            return None
        # The node may be in another shard of the same store, or still be starting. It is then of no
        # use to this link, but the list of servers is not wrong.
        if explanation := self.shards.excuse(met):
            return _BystanderError(explanation)
        if is_empty and self._may_be_elsewhere:
            return self._pass_over(met.address, "is an empty node outside this client's cluster")
        problem = (
            f"{met.address} belongs to cluster {cluster_id.hex()}, but this client was "
            f"connected to cluster {expected_id.hex()}"
        )
        # The link's own shard may have been removed, or restored from a backup. The flag makes
        # later calls look up their shard again.
        nodes.is_suspect = True
        if met.address not in nodes.servers:  # a former member's address
            return FrameError(problem)
        advice = "if the cluster was restored or created again, restart this program"
        if nodes.shard:
            advice = (
                f"if shard {nodes.shard} was restored, run `raftnet shards sync {met.address}` "
                "and restart this program"
            )
        raise RefusedError(
            ErrorCode.WRONG_CLUSTER, f"{problem}: {advice}; otherwise correct its servers"
        )

    def empty_node(self, address: str, refusal: RefusedError) -> FrameError | None:
        """Return an error if the node at `address` has refused the token only because it is empty,
        and the link should try another node. Returns None if the refusal is final."""
        if not isinstance(refusal, EmptyNodeError) or not self._may_be_elsewhere:
            return None
        has_tried_all = self._note_failed_dial(address, refusal)
        if has_tried_all and self.nodes.cluster_id == NO_CLUSTER:
            self._forget_failed_dials()
            return None
        return self._pass_over(address, "is an empty node that does not know the token")

    @property
    def _may_be_elsewhere(self) -> bool:
        """Whether the client's cluster may be at another address than the winner of the latest
        race. It is not if its only node was there."""
        return self.has_alternative and self.socket_address != self.nodes.lone_at

    def _pass_over(self, address: str, why: str) -> FrameError:
        """Return the error for an empty node, and keep that node out of the next races."""
        self.trouble.passed_over = address
        return _BystanderError(f"{address} {why}")

    def arrived(self, met: Greeted, now: float) -> None:
        """Record that the link has connected to a node. `met` is the new connection."""
        nodes = self.nodes
        # The round trip sets the time limits for this node, and the extra time for every call.
        nodes.timeouts.sampled(met.address, met.round_trip_s, now)
        nodes.timeouts.greeted(met.round_trip_s)
        nodes.reached(met.address, met.name)  # `name` is the address by which it calls itself
        if met.sharding in (Sharding.LONE, Sharding.UNUSED):
            nodes.lone_at = self.socket_address
        elif met.sharding != Sharding.UNKNOWN:
            nodes.lone_at = None
        self._connected_at = now
        self._forget_failed_dials()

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

        If `dialled` is true, a dial has failed. Otherwise an open connection closed, sent damaged
        data or timed out. `deadline` is that of the whole call. The pause is 0.0 until all nodes
        have been tried.
        """
        text = describe_os_error(error)
        if address not in text:
            text = f"{address}: {text}"
        # Keep the earlier problem if this error does not explain the outage. After the deadline,
        # the cause is the call's own time limit. And a bystander was just the wrong node.
        in_time = now < deadline
        explains_outage = in_time and not isinstance(error, _BystanderError)
        if explains_outage or not self.trouble.problem:
            self.trouble.problem = text
        # A node that has failed is no longer reported as running without a leader.
        leaderless_address = self.trouble.leaderless
        if in_time and address == leaderless_address:
            self.trouble.leaderless = ""
        nodes = self.nodes
        self._leave(address, now)
        # Other nodes may still name it as the leader. `avoid` ignores such redirects for a while.
        if isinstance(error, TimeoutError):
            if in_time:
                nodes.timeouts.too_late(address)  # doubles the time limits
            nodes.avoid(address, now + AVOID_S)
        elif dialled:
            nodes.avoid(address, now + self.trouble.usual_pause_s(now))
        return self._pause_before_next_node(now)

    def not_leader(self, address: str, leader: str, now: float) -> Step:
        """Decide what to do after the node at `address` said that it is not the leader.

        `leader` is the leader that the node named, or "". The link goes to that leader, tries
        another node, or stays and asks this node again after a pause.
        """
        nodes = self.nodes
        self.is_healthy = False
        follows_redirects = self.redirect
        if leader and follows_redirects:
            leader_address = nodes.way_to(leader)  # differs from `leader` behind a mapped port
            if leader_address != address:
                if not nodes.is_avoided(leader_address, now):
                    self._leave(address, now)
                    if nodes.redirected is not None:  # the program's callback, as for a log
                        nodes.redirected(
                            f"{address} is not the leader; redirecting to {leader_address}"
                        )
                    self.target = leader_address
                    # Two nodes may name each other, so many redirects lead to a pause too.
                    return Step(leaves=True, pause_s=self._pause_before_next_node(now))
                # The leader's address has just failed. But behind a mapped port, the leader may be
                # one of the given servers that has never been reached, so try those.
                if nodes.has_unidentified_server(now):
                    self._leave(address, now)
                    return Step(leaves=True, pause_s=self._pause_before_next_node(now))

        # No leader can be dialled. Wait here, but not for long: this node may itself be cut off.
        pause_s = self.pause_s(now)
        stay_s = max(STAY_S, 2 * nodes.timeouts.round_trip_s(address))
        if now - self._connected_at > stay_s:
            self._leave(address, now)
            return Step(leaves=True, pause_s=pause_s)
        return Step(leaves=False, pause_s=pause_s)

    def _leave(self, address: str, now: float) -> None:
        """Mark a node and its IP address, so that the others are dialled first."""
        self.nodes.left(address, now)
        if self.socket_address is not None and self.name_has_several_ips:
            silences.note(self.nodes.socket_left_at, self.socket_address, now)

    def _pause_before_next_node(self, now: float) -> float:
        """Count a switch to another node, and return the seconds to pause before it. That is 0.0
        until the link has made more switches than there are known nodes."""
        self.is_healthy = False
        if self.trouble.since is None:
            self.trouble.since = now
        self._nodes_tried_since_pause += 1
        node_count = len(self.nodes.servers) + len(self.nodes.learned)
        if self._nodes_tried_since_pause > node_count:
            return self.pause_s(now)
        return 0.0

    def pause_s(self, now: float) -> float:
        """Record that the link is backing off, and return the seconds to pause. After that pause,
        the link may again try every node without pausing."""
        self._nodes_tried_since_pause = 0
        self.is_healthy = False  # the link has a problem, until a request is answered again
        return self.trouble.pause_s(now)
