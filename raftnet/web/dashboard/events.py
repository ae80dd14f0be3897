"""Events: a timeline of the changes in the cluster that this process has observed.

A new leader is reported together with the time that the cluster had no leader. That time comes from
the new leader, which knows when it was elected and when it last heard the old leader.

A *report* is the result of one poll of the nodes, and `report.view` the cluster that it shows. An
event is a dict with a Unix `time` and a `text`. Events are stored in the plots file (`Rings`), so
the timeline includes those of earlier web processes.
"""

from typing import Any

from raftnet.report.clusterview import ClusterView
from raftnet.report.statusview import duration
from raftnet.web.dashboard.rings import Rings
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.wire.requests import MemberStatus, NodeStatus

_KEPT = 300  # events
_NEWS_S = 60.0  # how long the dashboard announces a new leader
Event = dict[str, Any]  # time and text; for a new leader also term
_DOWN = " became unreachable"
_DOWN_STORED = " fell silent"  # the wording in a plots file of 0.4.0 or earlier


class Events:
    """The timeline. Call `look` with each report, in order. `all` has the events, the newest first.
    `silent` has the members that are down, each with the start of its outage if that is known."""

    def __init__(self, rings: Rings) -> None:
        self._rings = rings
        self.all: list[Event] = [
            event | {"text": event["text"].replace(_DOWN_STORED, _DOWN)}
            for event in rings.read_events()
        ]
        self.number = 0  # increases whenever events are added
        self.silent: dict[str, float | None] = {}  # start of the outage if known, by address
        self._leader: tuple[str, int] | None = None  # address and term of the newest leader
        # The address of the last leader that failed, and the time of its failure.
        self._failed_leader: tuple[str, float] | None = None
        self._members: dict[int, MemberStatus] = {}
        self._seen_running: set[int] = set()  # ids of the members that this process saw running

    def look(self, report: ClusterReport) -> None:
        """Record the changes since the previous report."""
        cluster = report.view
        now = report.moment.time
        has_member_answered = cluster.view is not None
        if has_member_answered:
            # Store the cluster's id in the plots file. A file with another id is erased first.
            was_erased = self._rings.begin(cluster.cluster_id)
            if was_erased:
                self.all = []
        new_events: list[Event] = []
        if cluster.leader is not None:
            leader = cluster.leader.address, cluster.leader.term
            if leader != self._leader:
                new_events.append(self._new_leader_event(report, *leader))
                self._leader = leader
            new_events += self._membership_events(cluster, now)
        new_events += self._outage_events(report)
        # An election that the timeline already has comes with an empty text.
        new_events = [event for event in new_events if event["text"]]
        if new_events:
            self.all = sorted(new_events + self.all, key=lambda event: -event["time"])[:_KEPT]
            self.number += 1  # tells the dashboards that the timeline has changed
            self._rings.write_events(self.all)

    def _new_leader_event(self, report: ClusterReport, address: str, term: int) -> Event:
        """Return the event of a leader's election. Its text is empty if the timeline already has
        the event, because an earlier process recorded it. If the old leader has failed, also note
        the time of that failure, at which its outage begins in the timeline."""
        now = report.moment.time
        leading_ms = 0
        if report.leader:
            leading_ms = report.leader.numbers.get("leader_known_ms", 0)
        elected_at = now - leading_ms / 1000
        last_election = self._last_election()
        if last_election is not None and last_election["term"] == term:
            return {"time": elected_at, "text": ""}

        text = f"{address} became leader in term {term}"
        old_leader = None
        if self._leader is not None:
            old_address, _ = self._leader
            old_leader = report.view.member_at(old_address)
        if old_leader is not None:
            silent_ms = report.view.silent_ms(old_leader)  # since the new leader last heard it
            answer_to_poll = report.look.found.get(old_leader.address)
            # If the old leader still runs, its silence does not show when it stopped leading.
            is_still_running = isinstance(answer_to_poll, NodeStatus)
            if silent_ms is not None and not is_still_running:
                text += f" after {duration(max(0, silent_ms - leading_ms))} without a leader"
                self._failed_leader = old_leader.address, now - silent_ms / 1000
        return {"time": round(elected_at, 3), "text": text, "term": term}

    def _last_election(self) -> Event | None:
        """Return the newest event about a new leader, or None if there is none."""
        return next((event for event in self.all if event.get("term") is not None), None)

    def _membership_events(self, view: ClusterView, now: float) -> list[Event]:
        """Return events for changes of the membership."""
        before = self._members
        self._members = {member.node_id: member for member in view.members}
        if not before:  # there is nothing to compare with
            return []
        texts = []
        for node_id, member in self._members.items():
            old = before.get(node_id)
            if old is None:
                texts.append(f"{member.address} joined")
            elif member.voter and not old.voter:
                texts.append(f"{member.address} became a voter")
            elif old.address != member.address:
                texts.append(f"{old.address} moved to {member.address}")
        for node_id, old in before.items():
            if node_id not in self._members:
                texts.append(f"{old.address} was removed")
        return [{"time": round(now, 3), "text": text} for text in texts]

    def _outage_events(self, report: ClusterReport) -> list[Event]:
        """Update `silent`, and return events for the members that stopped running or came back. A
        member that this process never saw running gets no event for its outage."""
        view = report.view
        now = report.moment.time
        answered_at = {node["address"]: node["answered"] or 0.0 for node in report.status["nodes"]}
        for member in view.members:
            # A new leader counts every member as reachable before it has heard any. Only a
            # `match_index` proves that the member has replied.
            was_heard_by_leader = member.reachable and member.match_index
            if member.node_id in view.nodes or was_heard_by_leader:
                self._seen_running.add(member.node_id)
        members = view.members or self._members.values()  # last known, if no node answers
        down = {member.address: member for member in members if not view.runs(member)}

        events = []
        for address, member in down.items():
            if address in self.silent:
                continue
            # The outage began when the member was last heard, which is 0 if unknown. Without a
            # leader, nodes rarely hear from each other, so an answer to this process counts too.
            heard_at = max(self._heard_by_nodes_at(report, member), answered_at.get(address, 0.0))
            heard_at = round(heard_at, 3)
            if member.node_id in self._seen_running:
                self.silent[address] = heard_at or round(now, 3)
                events.append({"time": self.silent[address], "text": address + _DOWN})
            else:
                self.silent[address] = heard_at or None

        no_longer_down = [address for address in self.silent if address not in down]
        for address in no_longer_down:
            del self.silent[address]
            since = self._outage_began(address)
            if since is not None and view.member_at(address) is not None:
                away = duration(int(1000 * (now - since)))
                events.append({"time": round(now, 3), "text": f"{address} is back after {away}"})
        return events

    def _heard_by_nodes_at(self, report: ClusterReport, member: MemberStatus) -> float:
        """Return when the other nodes last heard from a member, or 0 if that is unknown."""
        if self._failed_leader is not None:
            address, failed_at = self._failed_leader
            if address == member.address:
                # This member failed while it was the leader, and `failed_at` is the time of that
                # failure. Prefer it, because the successor counts silence only from its own
                # election.
                return failed_at
        silent_ms = report.view.silent_ms(member)
        if silent_ms is None:
            return 0.0
        return report.moment.time - silent_ms / 1000

    def _outage_began(self, address: str) -> float | None:
        """Return when the timeline says that the node became unreachable, or None if it does not,
        or if it also says that the node is back."""
        for event in self.all:
            if event["text"] == address + _DOWN:
                return event["time"]
            if event["text"].startswith(f"{address} is back"):
                break
        return None

    def news(self, now: float) -> Event | None:
        """Return the event of a recently elected leader, or None."""
        event = self._last_election()
        if event is not None and now - event["time"] < _NEWS_S:
            return event
        return None
