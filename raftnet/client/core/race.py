"""The rules of staggered dials, in the manner of RFC 8305, without I/O.

To *dial* is to open a connection to a node. A dial can hang: a machine that is lost sends no reset,
and the kernel of a frozen node still accepts connections. So each dial runs alone only for a short
*head start*, after which the next address is dialled as well. The first node that sends a byte
wins, and the other dials are closed. Until then a dial sends only the greeting, or the first record
of a TLS handshake: requests and tokens go to the winner alone.

A *race* is made for its `first` address, and the other addresses are its *rivals*. If the first
address fails before any node has answered, the race ends with its error, and the caller continues
as if no rival had been dialled. An *attempt* is a dial to one IP address, or the DNS look-up before
it, whose `info` is None.

blocking/dialling.py and aio/dialling.py run a race. Times are those of `clock`, and are passed in.
"""

import math
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from raftnet.client.core import silences
from raftnet.client.core.leadersearch import PAUSE_S_MAX, LeaderSearch
from raftnet.client.core.networkerrors import NO_ANSWER, describe_os_error
from raftnet.client.core.timeouts import ROUND_TRIPS, greeting_s
from raftnet.wire.address import format_address

HEAD_START_S_MIN = 0.05
RIVALS_MAX = 6  # further nodes in one race
RUNNING_MAX = 8  # attempts at once; a host name may have many IP addresses
REDIAL_S = 1.0  # the pause before a rival that has failed is dialled again
_OUTAGE_DIVISOR = 4  # a head start is at least the length of the outage, divided by this

AddressInfo = tuple[Any, ...]  # one result of socket.getaddrinfo


@dataclass(eq=False)
class Attempt:
    """A dial to one IP address of a node. Without `info`, it is the look-up of those addresses."""

    address: str
    info: AddressInfo | None = None
    not_before: float = -math.inf
    began: float = 0.0
    connecting_s: float = 0.0
    deadline: float = math.inf  # a look-up has only the limit of the system and of the call


class Race:
    """The attempts to open one connection: to each IP address of `first`, and then of each rival.

    A dial has `dial_s` to connect, and as long again for the node's first byte."""

    def __init__(
        self,
        first: str,
        dial_s: float,
        rivals: Sequence[str] = (),
        head_start_s: float = HEAD_START_S_MIN,
    ) -> None:
        self.first = first
        self.address = first  # the winner's, once there is one
        self.has_winner = False
        self.dial_s = dial_s
        # After its first byte, the winner must finish the TLS handshake, if there is one, and its
        # reply to the greeting. Each of these steps has this time limit.
        self.greeting_s = dial_s
        self.overtaken: list[str] = []  # the nodes that were still silent when another won
        self.resolved: dict[str, Sequence[AddressInfo]] = {}  # the results of look-ups, by address
        self._head_start_s = head_start_s
        self._waiting = [Attempt(address) for address in (first, *rivals)]
        self._running: list[Attempt] = []
        self._head_start_ends_at = -math.inf  # no further attempt starts until this time

    # --- what to do

    def take_due(self, now: float) -> Attempt | None:
        """Return the attempt to start now, or None. No further attempt is due until the caller
        reports that this one has begun, ended or failed."""
        if now < self._next_start():
            return None
        due = [waiting for waiting in self._waiting if now >= waiting.not_before]
        attempt = due[0]
        self._waiting.remove(attempt)
        self._running.append(attempt)
        self._head_start_ends_at = math.inf
        return attempt

    def overdue(self, now: float) -> list[Attempt]:
        """Return the attempts whose time is over. The caller reports them as failed."""
        return [attempt for attempt in self._running if now >= attempt.deadline]

    def wake_at(self) -> float:
        """Return when an attempt will be due or overdue."""
        deadlines = [attempt.deadline for attempt in self._running]
        return min([self._next_start(), *deadlines])

    def _next_start(self) -> float:
        """Return when the next attempt may start; math.inf if none waits or too many are
        running."""
        if not self._waiting or len(self._running) >= RUNNING_MAX:
            return math.inf
        return max(self._head_start_ends_at, min(attempt.not_before for attempt in self._waiting))

    # --- events

    def began(self, attempt: Attempt, now: float) -> None:
        """Note that the attempt has begun, and start its head start and its time limit.

        Both count from now, although the attempt was due earlier. This process may have needed time
        in between, for example to load `ssl`, and that is not the node's fault.
        """
        attempt.began = now
        if attempt.info is not None:
            attempt.deadline = now + self.dial_s
        self._head_start_ends_at = now + self._head_start_s

    def found(self, look_up: Attempt, infos: Sequence[AddressInfo]) -> None:
        """Add an attempt for each IP address that a look-up has found. The first is due at once.

        IP addresses that were of no use earlier go last.
        """
        self._running.remove(look_up)
        self.resolved[look_up.address] = infos
        ordered = sorted(infos, key=lambda info: self._useless_at(socket_address=info[-1]))
        self._waiting[:0] = [Attempt(look_up.address, info) for info in ordered]
        self._head_start_ends_at = -math.inf

    def _useless_at(self, socket_address: Hashable) -> float:
        """Return when an IP address last lost a race."""
        return silences.overtaken_at.get(socket_address, -math.inf)

    def connected(self, attempt: Attempt, now: float) -> None:
        """Note that a dial has connected and sent its first bytes, and set the deadline for the
        node's answer.

        Connecting took about one round trip, and so will the answer. So the head start lasts for at
        least twice that time from now.
        """
        attempt.connecting_s = now - attempt.began
        answer_limit_s = greeting_s(self.dial_s, attempt.connecting_s)  # longer on a slow network
        attempt.deadline = now + answer_limit_s
        self._head_start_ends_at = max(self._head_start_ends_at, now + 2 * attempt.connecting_s)

    def failed(self, attempt: Attempt, error: Exception, now: float) -> None:
        """Remove a failed attempt, and make the next one due at once.

        A node has failed once all attempts to it have. If the node is `first`, this raises the
        error, which ends the race. Any other node is dialled again after REDIAL_S.
        """
        self._running.remove(attempt)
        self._head_start_ends_at = -math.inf
        address = attempt.address
        if any(other.address == address for other in self._running + self._waiting):
            return
        if address == self.first:
            raise error
        self._waiting.append(Attempt(address, not_before=now + REDIAL_S))  # it may be restarting

    def won(self, winner: Attempt) -> None:
        """Record the first dial that a node has answered.

        Attempts that began earlier and still have no answer were *overtaken*. Later races try their
        IP addresses last.
        """
        self.address = winner.address
        self.has_winner = True
        # The time limit for the rest of the handshake. It is longer if connecting was slow.
        self.greeting_s = greeting_s(self.dial_s, winner.connecting_s)
        earlier = self._running[: self._running.index(winner)]
        self.overtaken = [
            attempt.address for attempt in earlier if attempt.address != winner.address
        ]
        for attempt in earlier:
            if attempt.info is not None:
                *_, socket_address = attempt.info  # a result of getaddrinfo
                times_by_address = silences.overtaken_at  # a table that the whole process shares
                silences.note(times_by_address, socket_address, winner.began)

    def end(self, now: float) -> None:
        """Note that the race is over: won, failed, or interrupted by the program."""


class LeaderRace(Race):
    """The next dial in a client's search for the leader, with the cluster's other nodes as rivals.

    A near follower would always win against a leader that is farther away. Three rules prevent
    that: a dial that follows a redirect has no rivals, a node that has just reported no leader or
    was passed over is no rival, and the head start grows during an outage.
    """

    def __init__(self, search: LeaderSearch, now: float) -> None:
        self.search = search
        search.socket_address = None
        nodes = search.nodes
        is_redirect = search.target is not None
        first = search.next_address()
        distinct_addresses = dict.fromkeys(nodes.servers + nodes.learned)
        others = [address for address in distinct_addresses if address != first]
        rivals = []
        if not is_redirect:
            useless = (search.trouble.leaderless, search.trouble.passed_over)
            rivals = [address for address in others if address not in useless]
            rivals = rivals[:RIVALS_MAX]
        head_start_s = max(
            HEAD_START_S_MIN,
            ROUND_TRIPS * nodes.timeouts.round_trip_s(first),
            min(PAUSE_S_MAX, search.outage_s(now) / _OUTAGE_DIVISOR),
        )
        # A patient race has a longer time limit. That suits a race that includes all nodes: they
        # may be far away, and there is no other node to try. But if the cluster is a shard, the
        # race should end early, so that the client can ask the other shards.
        has_only_one_address = nodes.only_one
        is_patient = has_only_one_address or (rivals == others and not nodes.shard)
        dial_s = nodes.timeouts.dial_s(first, is_patient)
        super().__init__(first, dial_s, rivals, head_start_s)

    def found(self, look_up: Attempt, infos: Sequence[AddressInfo]) -> None:
        """Add the attempts for a look-up's result.

        The user's list of servers may span several clusters of a sharded store. The server at the
        head of that list decides which of them is the client's own, whichever node wins the race.
        So that server's IP addresses are recorded, to find it in the map of shards later.
        """
        super().found(look_up, infos)
        nodes = self.search.nodes
        head_of_list = nodes.endpoint.address
        if look_up.address == head_of_list:
            hosts_and_ports = [socket_address[:2] for *_, socket_address in infos]
            nodes.first_resolved = [format_address(host, port) for host, port in hosts_and_ports]

    def failed(self, attempt: Attempt, error: Exception, now: float) -> None:
        """Remove a failed attempt, and record which rivals are unreachable, for the report that no
        node is reachable. If the first address timed out, all running attempts count as timed out.
        """
        nodes = self.search.nodes
        if attempt.address != self.first:
            nodes.not_reached(attempt.address, describe_os_error(error))
        elif isinstance(error, TimeoutError):
            for other in self._running:
                nodes.not_reached(other.address, NO_ANSWER)
        super().failed(attempt, error, now)

    def won(self, winner: Attempt) -> None:
        """Record the winner, and tell the search which of its IP addresses has answered."""
        super().won(winner)
        assert winner.info is not None
        self.search.socket_address = winner.info[-1]
        self.search.name_has_several_ips = len(self.resolved[winner.address]) > 1

    def _useless_at(self, socket_address: Hashable) -> float:
        """Return when an IP address last lost a race, or this client left its node. So the IP
        addresses of one host name take turns, as listed addresses do."""
        left_at = self.search.nodes.socket_left_at.get(socket_address, -math.inf)
        return max(left_at, super()._useless_at(socket_address))

    def end(self, now: float) -> None:
        """Make later races begin with other nodes than those that did not answer."""
        # `left` marks a node, so that the others are dialled first.
        for address in self.overtaken:  # dialled before the winner, but still without an answer
            self.search.nodes.left(address, now)
        if not self.has_winner:
            self.search.nodes.left(self.first, now)

    def retry_first(self) -> bool:
        """Make the next dial go to the first address again, if a rival had won. Returns whether it
        had.

        Call this after connecting has failed. A winner can still fail in the rest of its handshake.
        The first node may be slower, but the right one, so it is then dialled without rivals.
        """
        if self.address == self.first:  # the first address has won, or none has
            return False
        self.search.target = self.first
        return True
