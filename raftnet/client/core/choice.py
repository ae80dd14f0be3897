"""ClusterChoice: which cluster a new client uses, if its addresses may lead to several. No I/O.

A client is *bound* to one cluster for its whole life. A node that is started without `--cluster` or
`--join` creates a cluster of its own, in which it is *lone*. It is *unused* until its first write.
Such a node can answer in place of the intended cluster: while it waits for `raftnet add`, after it
has lost its disk, or by mistake.

A node's greeting shows whether it is lone or unused. Before a client binds to such a node, it
greets all its other addresses. It then passes over the unused nodes, and refuses to choose between
two clusters. Any other cluster is used at once, so the usual client greets only one node.
"""

import math
from collections.abc import Sequence

from raftnet.client.core.race import AddressInfo, Attempt, LeaderRace, Race
from raftnet.client.core.shardsearch import Greeted
from raftnet.errors import ErrorCode, FrameError, RefusedError
from raftnet.wire.greeting import Sharding
from raftnet.wire.requests import NO_CLUSTER

CHOICE_S = 1.0  # the time that the other addresses have to answer
_STEP_S = 0.1  # of a longer gap, only this much counts: this process may have been paused
_MAY_BE_LONE = (Sharding.LONE, Sharding.UNUSED, Sharding.UNKNOWN)


def needs_choice(race: LeaderRace, met: Greeted) -> bool:
    """Return whether the client must greet its other addresses before it uses `met`, the connection
    to the winner of `race`."""
    if met.sharding not in _MAY_BE_LONE or met.cluster_id == NO_CLUSTER:
        return False
    search = race.search
    is_bound = search.nodes.cluster_id != NO_CLUSTER
    return not is_bound and search.has_alternative


class ClusterChoice(Race):
    """The dials to all other listed addresses, and to every IP address of a host name.

    They all start at once, none is repeated, and every node that answers counts as a winner. `met`
    is the connection to the winner of `race`. The call has `time_left_s` until its deadline.
    """

    def __init__(self, race: LeaderRace, met: Greeted, now: float, time_left_s: float) -> None:
        super().__init__(met.address, dial_s=math.inf, head_start_s=0.0)
        self._search = race.search
        self._met = met
        self._greeted = [met]
        self._dialled = {race.search.socket_address}
        self._counted_until = now
        self._left_s = CHOICE_S
        if met.sharding != Sharding.UNUSED:  # the node has data, so a short call may use it sooner
            self._left_s = min(CHOICE_S, time_left_s / 2)
        self._waiting = []
        for address in dict.fromkeys(race.search.nodes.servers):
            if address in race.resolved:
                self._add_dials(address, race.resolved[address])
            else:
                self._waiting.append(Attempt(address))

    # --- greeting the other addresses

    def next_wait_s(self, now: float) -> float:
        """Count the time since the last call, and return how long to wait for the attempts next."""
        self._left_s -= min(now - self._counted_until, _STEP_S)
        self._counted_until = now
        return max(0.0, min(self._left_s, _STEP_S, self.wake_at() - now))

    @property
    def is_over(self) -> bool:
        """Whether all addresses have answered or failed, the time is up, or a cluster has answered
        that the client would have used at once."""
        if self._left_s <= 0 or not (self._running or self._waiting):
            return True
        names_by_cluster: dict[bytes, set[str]] = {}
        for node in self._greeted:
            if node.cluster_id != NO_CLUSTER:
                names = names_by_cluster.setdefault(node.cluster_id, set())
                names.add(node.name)
                if node.sharding not in _MAY_BE_LONE or len(names) > 1:
                    return True
        return False

    def found(self, look_up: Attempt, infos: Sequence[AddressInfo]) -> None:
        """Add an attempt for each IP address that a look-up has found."""
        self._finish(look_up)
        self._add_dials(look_up.address, infos)

    def connected(self, attempt: Attempt, now: float) -> None:
        """Do nothing: no dial has a head start, or a deadline of its own."""

    def failed(self, attempt: Attempt, error: Exception, now: float) -> None:
        """Remove a failed attempt."""
        self._finish(attempt)

    def won(self, winner: Attempt) -> None:
        """Remove a dial that a node has answered. The caller finishes the greeting within
        `greeting_s`, and passes the connection to `greeted`."""
        self._finish(winner)
        self.address = winner.address
        self.greeting_s = max(self._left_s, _STEP_S)

    def greeted(self, node: Greeted) -> None:
        """Record the greeting of another node."""
        if node.cluster_id != NO_CLUSTER or node.sharding == Sharding.UNUSED:
            self._greeted.append(node)

    def _finish(self, attempt: Attempt) -> None:
        self._running.remove(attempt)
        self._head_start_ends_at = -math.inf

    def _add_dials(self, address: str, infos: Sequence[AddressInfo]) -> None:
        for info in infos:
            *_, socket_address = info
            if socket_address not in self._dialled:
                self._dialled.add(socket_address)
                self._waiting.append(Attempt(address, info))

    # --- deciding

    def decide(self) -> FrameError | None:
        """Bind the client to a cluster, if the greetings allow that.

        Returns None if the link may use its connection, or an error if it must dial again. Raises
        RefusedError if the addresses lead to several clusters that are not shards of one store.
        """
        met = self._met
        if not self.is_over:  # the call's deadline came first
            return FrameError(f"{met.address} is empty, and another server has not answered yet")
        chosen = self._choose()
        if chosen is None:
            return FrameError(f"{met.address} is still starting, and so is another cluster")
        if chosen.cluster_id != NO_CLUSTER:
            self._search.nodes.pin(chosen.cluster_id)
        if chosen.cluster_id == met.cluster_id:
            return None
        self._search.target = chosen.address
        return FrameError(f"{met.address} does not belong to the cluster of {chosen.address}")

    def _choose(self) -> Greeted | None:
        """Return a node of the cluster to use, or None if it is too early to tell. Raises
        RefusedError."""
        nodes = self._search.nodes
        places = {address: place for place, address in enumerate(dict.fromkeys(nodes.servers))}
        greeted = sorted(self._greeted, key=lambda node: places.get(node.address, math.inf))
        used = [node for node in greeted if node.sharding != Sharding.UNUSED]
        by_cluster: dict[bytes | str, Greeted] = {}
        for node in used or greeted:
            if node.cluster_id == NO_CLUSTER:  # it is about to create its own
                by_cluster.setdefault(node.name, node)
            else:
                by_cluster.setdefault(node.cluster_id, node)
        candidates = list(by_cluster.values())
        kinds = {node.sharding for node in candidates}
        if len(candidates) == 1 or nodes.takes_first_cluster:
            return candidates[0]
        if kinds == {Sharding.UNKNOWN}:  # they may turn out to be shards of one store
            return None
        if kinds <= {Sharding.SHARD, Sharding.UNKNOWN}:
            return candidates[0]
        raise RefusedError(
            ErrorCode.WRONG_CLUSTER,
            f"the servers belong to different clusters: {', '.join(map(_describe, candidates))}; "
            "list only the nodes of one cluster, or run `raftnet why` to see how to join them",
        )


def _describe(node: Greeted) -> str:
    """Return a node's address, and the start of its cluster's id as `why` shows it."""
    where = node.address
    if node.name not in ("", node.address):  # a host name may stand for several nodes
        where = f"{node.name} at {node.address}"
    if node.cluster_id == NO_CLUSTER:
        return f"{where} (a new cluster)"
    return f"{where} (cluster {node.cluster_id.hex()[:8]})"
