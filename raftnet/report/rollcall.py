"""RollCall: asks all nodes for their status at once, and decides how long to wait for each.

A node normally gets the whole timeout. A node that is already known to be unreachable gets only a
little longer than the others needed. While a node keeps the roll call waiting, the others are asked
again, because a leader may have given that node up in the meantime.

A node's *answer* is its status, or a text that says why there is none. A leader has *given up* a
member that it reports as unreachable.
"""

import math
import queue
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.clocks import clock
from raftnet.raft.membership import quorum
from raftnet.wire.requests import UNKNOWN_AGE, MemberStatus, NodeStatus

NODES_ASKED_AT_ONCE = 32
_BRIEF_S = 0.05  # the wait for a node that is known to be unreachable
_ROUND_TRIPS = 6  # that wait is longer by this many round trips, as the leader measured them
_AGAIN_S = 0.5  # the time between two requests to a node that has answered
Answer = NodeStatus | str  # a text says why there is no status


class CutShort(str):
    """The reason why there is no status of a node that did not get the whole timeout."""


class _Reply(NamedTuple):
    address: str
    answer: Answer | Exception
    took_s: float


def hears_a_quorum(leader: NodeStatus) -> bool:
    """Return whether a leader reaches enough voters to serve."""
    voters = [member for member in leader.members if member.voter]
    reachable = [voter for voter in voters if voter.reachable]
    return len(reachable) >= quorum(len(voters), leader.quorum_rule)


def given_up(answers: Iterable[NodeStatus | str]) -> list[MemberStatus]:
    """Return the members that a leader reports as unreachable. Only leaders with a quorum count. A
    member is left out if such a leader reaches any member at the same address."""
    members: list[MemberStatus] = []
    for status in answers:
        if isinstance(status, NodeStatus) and status.role == "leader" and hears_a_quorum(status):
            members += status.members
    reached = {member.address for member in members if member.reachable}
    return [member for member in members if member.address not in reached]


class RollCall:
    """One roll call. `ask` takes an address and a timeout, and runs in a thread. `follow` takes an
    answer, and returns further addresses to ask. `earlier` has the answers of a roll call a moment
    ago, which take precedence over a leader's opinion of a node."""

    def __init__(
        self,
        ask: Callable[[str, float], Answer],
        follow: Callable[[Answer], list[str]],
        timeout_s: float,
        earlier: Mapping[str, Answer],
    ) -> None:
        self._ask = ask
        self._follow = follow
        self._timeout_s = timeout_s
        self._earlier = earlier
        self._wanted: dict[str, None] = {}  # all addresses, in the order of the result
        self._answers: dict[str, Answer] = {}
        self._in_flight_since: dict[str, float] = {}  # when each request was sent
        self._unreachable_since: dict[str, float] = {}  # when each node became known as unreachable
        self._slowest_s = 0.0  # the longest time that a node took for its first status
        self._replies: queue.SimpleQueue[_Reply] = queue.SimpleQueue()

    def run(self, addresses: Iterable[str]) -> dict[str, Answer]:
        """Ask the nodes, and return each one's answer by address. A request that is no longer
        waited for is not cancelled: its thread ends after its timeout."""
        self._wanted = dict.fromkeys(addresses)
        last_repeat_at = clock()
        while True:
            missing = [address for address in self._wanted if address not in self._answers]
            if not missing:
                break
            self._send(missing)
            ends_at = max(map(self._deadline, missing))
            # During a long wait, the requests to the nodes with a status are repeated. On a slow
            # network this happens less often.
            next_repeat_at = last_repeat_at + max(_AGAIN_S, 2 * self._slowest_s)
            wait_s = max(0.0, min(ends_at, next_repeat_at) - clock())
            try:
                self._record(self._replies.get(timeout=wait_s))
            except queue.Empty:
                if clock() >= ends_at:
                    break
                if clock() >= next_repeat_at:
                    last_repeat_at = clock()
                    answered_addresses = self._statuses_by_address.keys()
                    self._send(answered_addresses)
        return {
            address: self._answers.get(address) or self._substitute_answer(address)
            for address in self._wanted
        }

    @property
    def _statuses_by_address(self) -> dict[str, NodeStatus]:
        return {
            address: answer
            for address, answer in self._answers.items()
            if isinstance(answer, NodeStatus)
        }

    def _send(self, addresses: Iterable[str]) -> None:
        """Ask each node that has no request in flight, in a thread of its own. At most
        NODES_ASKED_AT_ONCE requests are in flight."""
        timeout_s = max(self._timeout_s, 2 * self._slowest_s)  # longer on a slow network
        for address in addresses:
            if (
                address not in self._in_flight_since
                and len(self._in_flight_since) < NODES_ASKED_AT_ONCE
            ):
                self._in_flight_since[address] = clock()
                start_thread(
                    threading.Thread(
                        target=self._ask_in_thread,
                        args=(address, timeout_s),
                        name="raftnet status",
                        daemon=True,
                    )
                )

    def _ask_in_thread(self, address: str, timeout_s: float) -> None:
        began = clock()
        answer: Answer | Exception
        try:
            answer = self._ask(address, timeout_s)
        except Exception as error:  # noqa: BLE001  # `_record` raises it
            answer = error
        self._replies.put(_Reply(address, answer, clock() - began))

    def _record(self, reply: _Reply) -> None:
        """Record a reply, and add the further addresses that it names. If a node is asked twice in
        this roll call, an error text does not replace its first answer."""
        address, answer, took_s = reply
        del self._in_flight_since[address]
        if isinstance(answer, Exception):  # `ask` has raised this in its thread
            raise answer
        if isinstance(answer, NodeStatus):
            if address not in self._answers:
                self._slowest_s = max(self._slowest_s, took_s)
            self._answers[address] = answer
        else:
            self._answers.setdefault(address, answer)
        self._wanted |= dict.fromkeys(self._follow(answer))
        # Note the current time only for the nodes that have just become known as unreachable.
        self._unreachable_since = {
            node: self._unreachable_since.get(node, clock()) for node in self._known_unreachable()
        }

    def _known_unreachable(self) -> set[str]:
        """Return the addresses that are known to be unreachable, and so get only a short wait.
        There are none until some node has answered, because that wait depends on the network's
        speed."""
        statuses = self._statuses_by_address
        if not statuses:
            return set()
        unreachable = {member.address for member in given_up(statuses.values())}

        # The server list may name nodes differently than the cluster does, such as by host name. An
        # unanswered address that is no member's may then be another name of an unreachable member.
        # Assume so, unless there are more such addresses than unreachable members.
        members: set[str] = set()
        for status in statuses.values():
            members.update(member.address for member in status.members)
        unknown = self._wanted.keys() - self._answers.keys() - members
        has_other_names = any(address != status.address for address, status in statuses.items())
        if has_other_names and len(unknown) <= len(unreachable):
            unreachable |= unknown

        # If the earlier roll call asked a node, its result overrides the leader's opinion.
        failed = {address for address, answer in self._earlier.items() if isinstance(answer, str)}
        return unreachable.difference(self._earlier) | failed

    def _deadline(self, address: str) -> float:
        """Return when to stop waiting for a node; infinity if its own timeout decides."""
        if address not in self._unreachable_since or address not in self._in_flight_since:
            return math.inf
        round_trip_ms = 0
        for status in self._statuses_by_address.values():
            for member in status.members:
                is_measured = member.rtt_ms != UNKNOWN_AGE  # the marker for any unknown duration
                if member.address == address and is_measured:
                    round_trip_ms = max(round_trip_ms, member.rtt_ms)
        # Wait briefly, but at least twice as long as the slowest node took to answer. A distant
        # node gets a few of its round trips on top.
        deadline = max(
            self._unreachable_since[address] + _BRIEF_S,
            self._in_flight_since[address] + 2 * self._slowest_s,
        )
        return deadline + _ROUND_TRIPS * round_trip_ms / 1000

    def _substitute_answer(self, address: str) -> Answer:
        """Return the answer to report for a node that is no longer waited for: its earlier answer,
        or else a text that says why there is no status."""
        if address in self._earlier:
            return self._earlier[address]
        waited_ms = 1000 * (clock() - self._in_flight_since[address])
        return CutShort(
            f"{address}: timed out after {waited_ms:,.0f} ms, and the leader cannot "
            f"reach it either (`status {address}` waits longer)"
        )
