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

A *look* has the nodes' answers to one poll, and a *finding* is one statement of the command `why`
about them. A finding is `wrong` if it is a problem, and not only a note. A report's `view` is the
cluster that the look shows, with its leader and members.
"""

from functools import cached_property
from typing import NamedTuple

from raftnet.report import why
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.jsonforms import Object
from raftnet.report.statusview import members_object, status_object
from raftnet.web.observer.counters import Counters
from raftnet.wire.statistics import Statistics

# These fields of a node are copied from the leader's list of members.
_OF_MEMBER = ("match_index", "rtt_ms", "rtt_slow_ms", "loss_permille")


class Moment(NamedTuple):
    """The time at which the nodes were asked."""

    at: float  # by clocks.clock
    time: float  # for people: seconds since 1970


class ClusterReport:
    """The state of the cluster. `earlier` is a look from at least a second before, if there is one.
    Only a comparison with it can tell stuck work from work in progress."""

    def __init__(
        self,
        moment: Moment,
        look: Look,
        earlier: Look | None,
        told: dict[str, Statistics],
        queues: Counters | None,
        answered: dict[str, float],
    ) -> None:
        self.moment = moment  # the time of the poll
        self.look = look
        self.told = told  # each node's statistics, by the address that was asked
        # The leader's counters of the fullest queues, and their sums over all queues. None if there
        # is no leader, or it has not delivered them.
        self.queues = queues
        self._earlier = earlier
        self._last_answer_at = answered  # when each node last answered this process, by address

    def time_of(self, at: float) -> float:
        """Convert a recent time of clocks.clock to seconds since 1970."""
        return self.moment.time - (self.moment.at - at)

    @cached_property
    def view(self) -> ClusterView:
        """Return the cluster as the nodes' statuses show it."""
        return ClusterView(self.look)

    @property
    def leader(self) -> Statistics | None:
        """Return the leader's statistics. Return None if no leader has a quorum, or if the leader
        did not return its statistics."""
        leader = self.view.leader  # its status; None unless it has a quorum
        if leader is None:
            return None
        for address, statistics in self.told.items():
            status = self.look.answered[address]
            if status.node_id == leader.node_id:
                return statistics
        return None

    @cached_property
    def findings(self) -> list[Finding]:
        """Return the findings of `why`. `has_run` tells it that some node has answered before, so
        that it does not advise creating a new cluster."""
        return why.explain(self.look, self._earlier, has_run=bool(self._last_answer_at))

    @property
    def is_sure(self) -> bool:
        """Return whether the findings are final, so that no second poll is needed. A second poll
        serves only to tell stuck work from work in progress."""
        return (
            self._earlier is not None  # this already is the second poll
            or not self.look.answered  # no node has answered, so there is no work to compare
            or not any(finding.wrong for finding in self.findings)  # nothing seems stuck
        )

    @cached_property
    def confirmed_findings(self) -> list[Finding]:
        """Return the findings that are certain. Findings about stuck work are left out until an
        earlier look confirms them, because the work may be in progress."""
        if self.is_sure:  # there is an earlier look, or nothing to confirm
            return self.findings
        has_run = bool(self._last_answer_at)  # the cluster exists, because a node has once answered
        # Pass an empty look as the earlier one: compared with that, everything has made progress.
        return why.explain(self.look, Look(servers=[], found={}), has_run=has_run)

    @cached_property
    def status(self) -> Object:
        """Return the report as a JSON object, without the queues."""
        answers = self.look.found  # each node's status or error text, by address
        error = self.view.split_text  # None unless the servers belong to different clusters
        status = status_object(answers, error)
        members = {}  # by node id
        next_indexes = {}  # by node id
        leader = self.view.leader
        if leader is not None:
            members = {member["node_id"]: member for member in members_object(leader.members)}
            next_indexes = self._next_indexes(leader.last_index)

        nodes = []
        for node in status["nodes"]:
            member = members.get(node["node_id"], {})
            from_leader = {name: member.get(name) for name in _OF_MEMBER}
            from_leader["next_index"] = next_indexes.get(node["node_id"])
            nodes.append(node | from_leader | self._own_fields(node["address"]))
        header = {
            "time": round(self.moment.time, 3),
            "findings": [finding.as_object() for finding in self.findings],
        }
        return header | status | {"nodes": nodes}

    def _next_indexes(self, last_index: int) -> dict[str, int]:
        """Return the index of the log entry that the leader sends to each peer next, by node id.
        `last_index` is the end of the leader's log according to its status."""
        leader_statistics = self.leader
        if leader_statistics is None:
            return {}
        # The statistics were fetched after the status, so they may include newer entries. Cap each
        # index, so that the two agree.
        return {
            f"{peer.node_id:016x}": min(peer.next_index, last_index + 1)
            for peer in leader_statistics.peers
            if peer.next_index  # None if the leader does not know it
        }

    def _own_fields(self, address: str) -> Object:
        """Return the fields of a node that come from its own answers."""
        answered_at = self._last_answer_at.get(address)
        if answered_at is not None:
            answered_at = round(answered_at, 3)
        numbers: Object = {}
        limits = {}
        statistics = self.told.get(address)
        if statistics is not None:
            numbers = dict(statistics.numbers)
            for limit in statistics.limits:
                limits[limit.name] = {"used": limit.used, "maximum": limit.maximum}
        if numbers.get("voted_for"):  # a node id, or 0 if the node has not voted
            numbers["voted_for"] = f"{numbers['voted_for']:016x}"
        elif "voted_for" in numbers:
            numbers["voted_for"] = None
        return {"answered": answered_at, "numbers": numbers, "limits": limits}
