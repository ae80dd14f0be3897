"""Where to look for the leader, and when again: the rules, without I/O.

A link of any kind tells what happened, and is told whether to leave its node and how many seconds
to pause. Times are those of the clock (clocks.py).

Finding the new leader after a failure: a connection that ended is left for the next node at once; a
node that does not lead is left for the leader that it names, or asked again, soon and then more
rarely, as it will hear who is elected. A pause is a part of the time that the trouble lasts
already, so it never makes an outage much longer, and thousands of clients ask rarely in a long one.
"""

import math
import random
from collections import deque
from typing import NamedTuple, Protocol

from raftnet.client.core.exchange import Exchange
from raftnet.client.core.networkerrors import describe_os_error
from raftnet.client.core.nodes import AVOID_S, Nodes
from raftnet.client.core.session import Refusal
from raftnet.errors import (
    ERROR_MEANING,
    ErrorCode,
    FrameError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire import requests
from raftnet.wire.requests import NO_CLUSTER

PAUSE_S_MIN = 0.002         # between two tries
PAUSE_S_MAX = 0.5
_PAUSE_PART = 4             # a pause is this part of the time that the trouble lasts
STAY_S = 0.25               # a node that knows no leader for so long may be the one that is cut off
DIALS_MAX = 10              # in DIAL_SPAN_S
DIAL_SPAN_S = 1.0
_MEANING = {int(code): text for code, text in ERROR_MEANING.items()}


class Greeted(Protocol):
    """A connection that is greeted."""

    address: str
    name: str
    cluster_id: bytes
    round_trip_s: float


class Step(NamedTuple):
    """What follows a refusal."""

    leaves: bool            # the connection is given up
    pause_s: float


class FailureState:
    """What has gone wrong since the last answer."""

    __slots__ = ("disk_full", "problem", "since")

    def __init__(self) -> None:
        self.since: float | None = None     # the first failure
        self.problem = ""                   # the newest, for the text of a NoAnswerError
        self.disk_full = False

    def note(self, address: str, refusal: Refusal) -> None:
        """The node there refused a request."""
        name = requests.describe_error(refusal.code)
        self.problem = f"{address}: {name}" + (f": {refusal.text}" if refusal.text else "")
        self.disk_full = refusal.code == ErrorCode.DISK_FULL

    def usual_pause_s(self, now: float) -> float:
        """For all who have this trouble."""
        if self.since is None:
            self.since = now
        return min(PAUSE_S_MAX, max(PAUSE_S_MIN, (now - self.since) / _PAUSE_PART))

    def pause_s(self, now: float) -> float:
        """For one of them: not all at once."""
        return self.usual_pause_s(now) * random.uniform(0.5, 1.0)

    def final(self, exchange: Exchange, refusal: Refusal) -> RaftnetError:
        """The error for a refusal that no retry can heal, noted before."""
        meaning = _MEANING.get(refusal.code, "refused")
        return permanent_error(exchange, refusal.code, f"{self.problem} ({meaning})",
                               refusal.leader or None)

    def out_of_time(self, exchange: Exchange) -> RaftnetError:
        """The error at the end of its time."""
        last = f"; last: {self.problem}" if self.problem else ""
        if self.disk_full and exchange.known:
            return RefusedError(ErrorCode.DISK_FULL, f"not executed{last}")
        if exchange.known:
            # what changes nothing is neither executed nor not
            surely = "" if exchange.resume is None else "; not executed"
            return NoAnswerError(f"no answer in time{surely}{last}", True)
        return NoAnswerError(f"no answer in time; it is unknown whether it was executed{last}",
                             False, exchange.resume)


def permanent_error(exchange: Exchange, code: int, text: str, leader: str | None) -> RaftnetError:
    """The error for what no retry can heal."""
    if exchange.known:
        return RefusedError(code, text, leader)
    if code in (ErrorCode.SESSION_EXPIRED, ErrorCode.ALREADY_ACKNOWLEDGED):
        # nothing is kept there that could be asked for
        return NoAnswerError(f"the outcome is lost: {text}", False)
    return NoAnswerError(f"it is unknown whether it was executed: {text}", False, exchange.resume)


class LeaderSearch:
    """One link's search for the leader."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.redirect = nodes.endpoint.redirect
        self.trouble = FailureState()
        self.is_healthy = True                 # nothing went wrong since the last answer
        self.target: str | None = None      # where a redirect sends us, else the one left longest
        self._dials: deque[float] = deque(maxlen=DIALS_MAX)     # when, the newest
        self._steps = 0                     # failures and redirects since the last pause
        self._told = False                  # since the last answer: that nobody can be reached
        self._arrived = 0.0                 # when the connection was made

    def answered(self) -> None:
        """All is well again."""
        self.trouble, self._told, self.is_healthy = FailureState(), False, True

    def reset_backoff(self) -> None:
        """The next try is as the first one. What went wrong is remembered for people."""
        self.trouble.since = None
        self._steps = 0

    # --- dialling

    def next_address(self) -> str:
        """Where a redirect sends us, else the one that was left longest ago, or never."""
        target, self.target = self.target, None
        return self.nodes.least_recently_left() if target is None else target

    def dial_delay_s(self, now: float) -> float:
        """How long to wait, where too many connections were begun within the last second."""
        dials = self._dials
        if len(dials) < DIALS_MAX:
            return 0.0
        return max(0.0, dials[0] + DIAL_SPAN_S - now)

    def dialling(self, now: float) -> None:
        """A connection is begun."""
        self._dials.append(now)

    def not_reached(self, address: str, error: Exception, dial_s: float, now: float,
                    deadline: float) -> float:
        """Dialling it failed; it had `dial_s`, or up to the `deadline`. Gives a pause."""
        nobody = self.nodes.not_reached(address, describe_os_error(error))
        waited = now < deadline and self.nodes.timeouts.is_long(dial_s)
        if nobody and (waited or not isinstance(error, TimeoutError)):
            self._report_unreachable(now, deadline)
        return self.failed(address, error, now, deadline)

    def _report_unreachable(self, now: float, deadline: float) -> None:
        if self.nodes.nobody is not None and not self._told:
            self._told, self.is_healthy = True, False
            self.nodes.nobody(f"no node can be reached ({self.nodes.why_unreached()}); trying for "
                              f"{max(0.0, deadline - now):.0f} s")

    def stranger(self, met: Greeted) -> FrameError | None:
        """What is wrong with a node of another cluster; None for one of ours. Raises RefusedError
        where it is one of the given servers."""
        theirs, nodes = met.cluster_id, self.nodes
        if theirs == NO_CLUSTER:
            return None
        pinned = nodes.pin(theirs)
        if theirs == pinned:
            return None
        problem = (f"{met.address} belongs to cluster {theirs.hex()}, this client has "
                   f"spoken to cluster {pinned.hex()}")
        if met.address not in nodes.servers:        # a member's address of earlier times
            return FrameError(problem)
        raise RefusedError(ErrorCode.WRONG_CLUSTER, f"{problem}: check the list of servers")

    def arrived(self, met: Greeted, now: float) -> None:
        """There is a connection now."""
        nodes = self.nodes
        nodes.timeouts.measured(met.address, met.round_trip_s)
        nodes.timeouts.greeted(met.round_trip_s)
        nodes.reached(met.address, met.name)
        self._arrived = now

    # --- what follows a failure

    def refused(self, address: str, refusal: Refusal) -> None:
        """The node there refused a request."""
        self.trouble.note(address, refusal)
        self.is_healthy = False

    def failed(self, address: str, error: Exception, now: float, deadline: float = math.inf,
               dialled: bool = True) -> float:
        """It was not reached, or (not `dialled`) the connection ended, brought damage, or was
        silent for too long. Gives a pause, after a round of all nodes; 0.0: go on at once."""
        text = describe_os_error(error)
        in_time = now < deadline            # else it is our time that is up
        if in_time or not self.trouble.problem:
            self.trouble.problem = text if address in text else f"{address}: {text}"
        nodes = self.nodes
        nodes.left(address, now)
        if isinstance(error, TimeoutError):
            if in_time:                     # else it had less time than it should have
                nodes.timeouts.too_late(address)
            nodes.avoid(address, now + AVOID_S)
        elif dialled:                       # others may name it until they have noticed too
            nodes.avoid(address, now + self.trouble.usual_pause_s(now))
        return self._step(now)

    def not_leader(self, address: str, leader: str, now: float) -> Step:
        """The node that was asked does not lead: go to the one it names, or ask it again."""
        nodes = self.nodes
        self.is_healthy = False
        if leader and self.redirect:
            way = nodes.way_to(leader)
            if way != address and nodes.is_avoided(way, now):
                way = nodes.unidentified_server(now)    # may be the leader, behind a mapped port
            if way and way != address:
                nodes.left(address, now)
                if nodes.redirected is not None:
                    nodes.redirected(f"{address} does not lead: going to {way}")
                self.target = way
                return Step(True, self._step(now))      # two that name each other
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
        return (self.pause_s(now) if self._steps > len(nodes.servers) + len(nodes.learned) else 0.0)

    def pause_s(self, now: float) -> float:
        """Before the next try."""
        self._steps, self.is_healthy = 0, False
        return self.trouble.pause_s(now)
