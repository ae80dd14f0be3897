"""ClusterReport: the answers of all nodes at one moment.

`ClusterReport.status` is a JSON object with the field names of `mqclient --json`:

    time            the moment that all numbers refer to, in seconds since 1970
    findings        the findings of `why`: a list of {kind, wrong, text, advice, address}, the most
                    important first. If none is `wrong`, the first says that all is well
    leader, term, membership_index, change_under_way, target, error     as in `mqclient status`
    nodes           a list; each node has the fields of `status` (address, role, state, reachable,
                    error, commit_index, applied_index, last_index, lag, disk_full, ...), and:
        answered        the time of its last answer; null if it never answered this process
        match_index, next_index, rtt_ms, rtt_slow_ms, loss_permille     as the leader knows it
        numbers         as in `stats`, by name (peers.md, Node statistics): voted_for,
                        disk_free_bytes, ...; {} if the node reports none
        limits          as in `stats`: {name: {used, maximum}}

Unknown values are null.
"""

from functools import cached_property
from typing import NamedTuple

from raftnet.report import why
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.jsonforms import Object
from raftnet.report.statusview import members_object, status_object
from raftnet.web.observer.counters import Counters
from raftnet.wire.statistics import Statistics

_OF_MEMBER = ("match_index", "rtt_ms", "rtt_slow_ms", "loss_permille")


class Moment(NamedTuple):
    """The time at which the nodes were asked."""

    at: float  # by clocks.clock
    time: float  # for people: seconds since 1970


class ClusterReport:
    """The state of the cluster. `earlier` is a look from at least a second before; without it, work
    in progress seems stuck. `told` has each node's statistics and `answered` the time of its last
    answer, both by the address that was asked."""

    def __init__(
        self,
        moment: Moment,
        look: Look,
        earlier: Look | None,
        told: dict[str, Statistics],
        queues: Counters | None,
        answered: dict[str, float],
    ) -> None:
        self.moment = moment
        self.look = look
        self.told = told
        self.queues = queues  # as the leader counts them
        self._earlier = earlier
        self._answered = answered

    def time_of(self, at: float) -> float:
        """Return a recent time of clocks.clock in seconds since 1970."""
        return self.moment.time - (self.moment.at - at)

    @cached_property
    def view(self) -> ClusterView:
        """Return the cluster as the nodes' statuses show it."""
        return ClusterView(self.look)

    @property
    def leader(self) -> Statistics | None:
        """Return the statistics of the leader that has a quorum, or None if there are none."""
        leader = self.view.leader
        return (
            None
            if leader is None
            else next(
                (
                    told
                    for address, told in self.told.items()
                    if self.look.answered[address].node_id == leader.node_id
                ),
                None,
            )
        )

    @cached_property
    def findings(self) -> list[Finding]:
        """Return the findings of `why`."""
        return why.explain(self.look, self._earlier, bool(self._answered))

    @property
    def is_sure(self) -> bool:
        """Return whether the findings need no confirmation by another look a second later."""
        return (
            self._earlier is not None
            or not self.look.answered
            or not any(finding.wrong for finding in self.findings)
        )

    @cached_property
    def confirmed_findings(self) -> list[Finding]:
        """Return the findings without those that work in progress would cause too."""
        if self.is_sure:
            return self.findings
        # Compared with a look at which no node answered, nothing has stood still.
        return why.explain(self.look, Look([], {}), bool(self._answered))

    @cached_property
    def status(self) -> Object:
        """Return the report as a JSON object, without the queues."""
        found = status_object(self.look.found, self.view.split_text)
        leader = self.view.leader
        members = {
            member["node_id"]: member for member in members_object(leader.members if leader else [])
        }
        # The statistics were fetched after the status, and may include newer entries.
        next_indexes = {
            f"{peer.node_id:016x}": min(peer.next_index, leader.last_index + 1)
            for peer in (self.leader.peers if self.leader else ())
            if leader and peer.next_index
        }
        nodes = [
            node
            | {name: members.get(node["node_id"], {}).get(name) for name in _OF_MEMBER}
            | {"next_index": next_indexes.get(node["node_id"])}
            | self._told_by(node["address"])
            for node in found["nodes"]
        ]
        return (
            {
                "time": round(self.moment.time, 3),
                "findings": [finding.as_object() for finding in self.findings],
            }
            | found
            | {"nodes": nodes}
        )

    def _told_by(self, address: str) -> Object:
        """Return the fields that only this node reports."""
        told, answered = self.told.get(address), self._answered.get(address)
        numbers: Object = dict(told.numbers) if told else {}
        if "voted_for" in numbers:
            numbers["voted_for"] = f"{numbers['voted_for']:016x}" if numbers["voted_for"] else None
        return {
            "answered": None if answered is None else round(answered, 3),
            "numbers": numbers,
            "limits": {
                limit.name: {"used": limit.used, "maximum": limit.maximum}
                for limit in (told.limits if told else ())
            },
        }
