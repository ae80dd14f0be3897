"""Events: a timeline of the changes in the cluster that this process has observed.

A new leader is reported together with the time that the cluster had no leader. That time comes from
the new leader, which knows when it was elected and when it last heard the old leader.
"""

from typing import Any

from raftnet.report.clusterview import ClusterView
from raftnet.report.statusview import duration
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.page.rings import Rings
from raftnet.wire.requests import MemberStatus, NodeStatus

_KEPT = 300
_NEWS_S = 60.0  # how long the dashboard announces a new leader
Event = dict[str, Any]  # time and text; for a new leader also term
# Every release finds open outages in the plots file by the stored wording, so that must not change.
_DOWN, _DOWN_STORED = " became unreachable", " fell silent"


def _reworded(events: list[Event], old: str, new: str) -> list[Event]:
    return [event | {"text": event["text"].replace(old, new)} for event in events]


class Events:
    """The timeline. Call `look` with each report, in order."""

    def __init__(self, rings: Rings) -> None:
        self._rings = rings
        self.all: list[Event] = _reworded(rings.read_events(), _DOWN_STORED, _DOWN)  # newest first
        self.number = 0  # increases whenever events are added
        self.silent: dict[str, float | None] = {}  # start of the outage if known, by address
        self._led: tuple[str, int] | None = None  # address and term of the newest leader
        self._lost: tuple[str, float] | None = None  # the last leader that failed, and when
        self._members: dict[int, MemberStatus] = {}
        self._seen: set[int] = set()  # ids of the members that this process saw running

    def look(self, report: ClusterReport) -> None:
        """Record the changes since the previous report."""
        view, now = report.view, report.moment.time
        if view.view is not None and self._rings.begin(view.cluster_id):
            self.all = []
        found: list[Event] = []
        if view.leader is not None:
            led = view.leader.address, view.leader.term
            if led != self._led:
                found.append(self._new_leader(report, *led))
                self._led = led
            found += self._changes(view, now)
        found += self._silent(report)
        found = [event for event in found if event["text"]]
        if found:
            self.all = sorted(found + self.all, key=lambda event: -event["time"])[:_KEPT]
            self.number += 1
            self._rings.write_events(_reworded(self.all, _DOWN, _DOWN_STORED))

    def _new_leader(self, report: ClusterReport, address: str, term: int) -> Event:
        now = report.moment.time
        since_ms = report.leader.numbers.get("leader_known_ms", 0) if report.leader else 0
        at = now - since_ms / 1000
        known = next((event for event in self.all if event.get("term") is not None), None)
        if known is not None and known["term"] == term:
            return {"time": at, "text": ""}  # recorded before this process started
        text = f"{address} became leader in term {term}"
        old = report.view.member_at(self._led[0]) if self._led is not None else None
        silent_ms = report.view.silent_ms(old) if old is not None else None
        if (
            old is not None
            and silent_ms is not None
            and not isinstance(report.look.found.get(old.address), NodeStatus)
        ):
            text += f" after {duration(max(0, silent_ms - since_ms))} without a leader"
            self._lost = old.address, now - silent_ms / 1000
        return {"time": round(at, 3), "text": text, "term": term}

    def _changes(self, view: ClusterView, now: float) -> list[Event]:
        """Return events for changes of the membership."""
        before, self._members = self._members, {member.node_id: member for member in view.members}
        texts = []
        for node_id, member in self._members.items() if before else ():
            old = before.get(node_id)
            if old is None:
                texts.append(f"{member.address} joined")
            elif member.voter and not old.voter:
                texts.append(f"{member.address} became a voter")
            elif old.address != member.address:
                texts.append(f"{old.address} moved to {member.address}")
        texts += [
            f"{old.address} was removed"
            for node_id, old in before.items()
            if node_id not in self._members
        ]
        return [{"time": round(now, 3), "text": text} for text in texts]

    def _silent(self, report: ClusterReport) -> list[Event]:
        """Report members that stopped running or came back. A member never seen has no outage."""
        found, view, now = [], report.view, report.moment.time
        answered = {node["address"]: node["answered"] or 0.0 for node in report.status["nodes"]}
        members = view.members or self._members.values()  # last known, if no node answers
        # A new leader counts every member as reachable before it has heard any.
        self._seen |= {
            member.node_id
            for member in view.members
            if member.node_id in view.nodes or member.reachable and member.match_index
        }
        gone = {member.address: member for member in members if not view.runs(member)}
        for address, member in gone.items():
            if address not in self.silent:
                silent_ms = view.silent_ms(member)
                heard = 0.0 if silent_ms is None else now - silent_ms / 1000
                if self._lost is not None and self._lost[0] == address:
                    heard = self._lost[1]  # its successor counts from its own election
                # Without a leader, nodes rarely hear from each other.
                heard = round(max(heard, answered.get(address, 0.0)), 3)
                if member.node_id in self._seen:
                    self.silent[address] = heard or round(now, 3)
                    found.append({"time": self.silent[address], "text": address + _DOWN})
                else:
                    self.silent[address] = heard or None
        for address in [address for address in self.silent if address not in gone]:
            del self.silent[address]
            since = self._outage_began(address)
            if since is not None and view.member_at(address) is not None:
                away = duration(int(1000 * (now - since)))
                found.append({"time": round(now, 3), "text": f"{address} is back after {away}"})
        return found

    def _outage_began(self, address: str) -> float | None:
        """Return the start of the node's open outage, which an earlier process may have noted."""
        for event in self.all:
            if event["text"] == address + _DOWN:
                return event["time"]
            if event["text"].startswith(f"{address} is back"):
                break
        return None

    def news(self, now: float) -> Event | None:
        """Return the event of a recently elected leader, or None."""
        event = next((event for event in self.all if event.get("term") is not None), None)
        return event if event is not None and now - event["time"] < _NEWS_S else None
