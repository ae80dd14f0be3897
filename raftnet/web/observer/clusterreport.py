"""ClusterReport: what all nodes told at one moment, as one object that json can write.

The members of `status` have the names that `mqclient --json` has:

    time            when it was, in seconds since 1970. All numbers are of that moment
    findings        what `why` finds: a list of {kind, wrong, text, advice, address}, the most
                    important first. Where none is `wrong`, the first says that all is well
    leader, term, membership_index, change_under_way, target, error     as `status` has them
    nodes           a list, with all that `status` has of each (address, role, state, reachable,
                    error, commit_index, applied_index, last_index, lag, disk_full, ...), and:
        answered        when it answered last, as `time`; null: never, while somebody looked
        match_index, next_index, rtt_ms, rtt_slow_ms, loss_permille     as the leader knows it
        numbers         as `stats` has them, by name (peers.md, Numbers of a node): voted_for,
                        disk_free_bytes, ...; {}: it tells none
        limits          the same: {name: {used, maximum}}

What is not known is null.
"""

from functools import cached_property
from typing import NamedTuple

from raftnet.report import why
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.jsonforms import Object
from raftnet.report.statusview import members_object, status_object
from raftnet.web.observer.past import Counted
from raftnet.wire.statistics import Statistics

_OF_MEMBER = ("match_index", "rtt_ms", "rtt_slow_ms", "loss_permille")


class Moment(NamedTuple):
    """When something was asked."""

    at: float               # by clocks.clock
    time: float             # for people: seconds since 1970


class ClusterReport:
    """`earlier` is a look a second before or more: without it, what is only on its way seems to
    stand still. `told` has the numbers of each node, by the address asked. `answered`: when each
    node did last, by the same."""

    def __init__(self, moment: Moment, look: Look, earlier: Look | None,
                 told: dict[str, Statistics], queues: Counted | None,
                 answered: dict[str, float]) -> None:
        self.moment = moment
        self.look = look
        self.told = told
        self.queues = queues            # of the leader
        self._earlier = earlier
        self._answered = answered

    @cached_property
    def view(self) -> ClusterView:
        """The cluster that they show."""
        return ClusterView(self.look)

    @property
    def leader(self) -> Statistics | None:
        """The numbers of the node that leads and hears a quorum; None: it tells none."""
        leader = self.view.leader
        return None if leader is None else next(
            (told for address, told in self.told.items()
             if self.look.answered[address].node_id == leader.node_id), None)

    @cached_property
    def findings(self) -> list[Finding]:
        """What `why` says."""
        return why.explain(self.look, self._earlier, bool(self._answered))

    @property
    def is_sure(self) -> bool:
        """Whether another look a second later would find the same."""
        return (self._earlier is not None or not self.look.answered
                or not any(finding.wrong for finding in self.findings))

    @cached_property
    def status(self) -> Object:
        """All but the queues."""
        found = status_object(self.look.found, self.view.split_text)
        leader = self.view.leader
        members = {member["node_id"]: member
                   for member in members_object(leader.members if leader else [])}
        # its numbers were asked for behind its status, and may know more entries
        next_indexes = {f"{peer.node_id:016x}": min(peer.next_index, leader.last_index + 1)
                        for peer in (self.leader.peers if self.leader else ())
                        if leader and peer.next_index}
        nodes = [node | {name: members.get(node["node_id"], {}).get(name) for name in _OF_MEMBER}
                 | {"next_index": next_indexes.get(node["node_id"])}
                 | self._told_by(node["address"]) for node in found["nodes"]]
        return {"time": round(self.moment.time, 3),
                "findings": [finding.as_object() for finding in self.findings]} | found | {
                    "nodes": nodes}

    def _told_by(self, address: str) -> Object:
        """What only that node says."""
        told, answered = self.told.get(address), self._answered.get(address)
        numbers: Object = dict(told.numbers) if told else {}
        if "voted_for" in numbers:
            numbers["voted_for"] = f"{numbers['voted_for']:016x}" if numbers["voted_for"] else None
        return {"answered": None if answered is None else round(answered, 3), "numbers": numbers,
                "limits": {limit.name: {"used": limit.used, "maximum": limit.maximum}
                           for limit in (told.limits if told else ())}}
